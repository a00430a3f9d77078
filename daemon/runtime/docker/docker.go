// Package docker makes the networks of the cluster usable with Docker's own commands.
//
//	dockerd ── network and IPAM driver ──► plugin ──► attach
//	dockerd ◄── networks, events, inspect ── client ◄── networks, containers
//
// As a driver it gives containers their addresses and interfaces. A driver does not learn
// the names, labels and health of containers, so these come from Docker's API.
//
// Facts about Docker that the code depends on:
//
//   - dockerd moves and configures the interface itself. So attach leaves the container's end in the node's
//     namespace (Interface.Peer).
//   - Before version 28, a container that starts has no network namespace yet at Join.
//   - A range is requested before its network exists, and a network is made without its name. The name comes
//     with Docker's list of networks.
//   - Never ask Docker's API from within a call of the driver. dockerd may hold a lock until the call returns.
//   - dockerd has no way to learn which host port a driver chose for -p 80: it shows ports only from drivers of
//     its own (getEndpointPortMapInfo wants a Go type that JSON does not become).
//   - Before version 28, Docker gives the default route to a network with both IP versions, and among equals to
//     the first by name. A running container would lose its open connections, so Join answers without a gateway
//     while Adopt connects it. After its next start it is like any other.
//   - dockerd repeats a call for up to 30 seconds when nobody answers. So containers start after nodenet does,
//     whichever began first. After a longer outage the daemon starts them (restart.go).
//   - While nodenet does not run, docker network rm of one of its networks takes more than a minute, and
//     without its package it fails. So nodectl cleanup, which the removal of the package calls, removes them
//     (cleanup.go).
//   - A daemon with another control socket than the default, as in a lab, looks for Docker at docker.sock next
//     to its own socket.
package docker

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/runtime/crash"
	"nodenet/daemon/runtime/docker/dnsproxy"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Driver is the name of the network driver and of the IPAM driver.
const Driver = "nodenet"

// Options of Docker.
type Options struct {
	controller.Env
	Attachments Attachments
	Networks    Networks
	Crashes     *crash.Crashes
	Podman      *Podman // of the same node, whose containers may have networks that were made with Docker

	// Without these, stale endpoints are not recognised, an endpoint is taken for the gateway of both IP
	// versions, and ports are held a few seconds late.
	HasLink   func(name string) bool                   // in the node's own network namespace
	Gateways  func(netns string) ([]netip.Addr, error) // of the default routes there
	HoldPorts func()                                   // see publish.Ports.Hold

	DNS     *dnsproxy.Node // nil: containers get no DNS proxy
	Bridges *Bridges       // are kept current; may be nil
	Outside Outside        // DNS and Adopt require it

	Sockets Sockets // also for Podman; nil: containers on the host's network are not served
	Boot    string  // see attach.ThisBoot
	Sysctls Sysctls // nil: no container has disable_ipv6
	Started func()  // is called when any container may have started, and must not block; may be nil
	// CheckRoutes validates the routes in a container's own labels of nodenet, also for Podman; may be nil.
	CheckRoutes func(labels map[string]string) error
}

// Attachments are the workloads of this node; see attach.Attachments.
type Attachments interface {
	Reserve(ctx context.Context, kind string, i spec.Interface) (endpoint string, _ *spec.Interface, _ error)
	Attach(context.Context, api.AttachRequest) (*api.Attachment, error)
	Describe(ctx context.Context, id string, d api.Description) error
	Publish(ctx context.Context, endpoint string, ports []spec.Publish) error
	Detach(context.Context, api.DetachRequest) error
}

// Networks changes the networks of the whole cluster.
type Networks interface {
	Add(context.Context, spec.Network) (*spec.Network, error)
	Remove(ctx context.Context, name string) error
	// Check returns why Add would refuse a network, as far as this node knows.
	Check(spec.Network) error
	// Free returns a range for a new network that overlaps neither existing ones nor taken.
	Free(taken ...netip.Prefix) netip.Prefix
}

// Docker connects this node's Docker, if there is one. It is safe for concurrent use.
type Docker struct {
	Options
	client     *client
	networks   *reconcile.Loop[[]spec.Network]
	containers *containers
	following  atomic.Bool // Docker sends its events

	addresses addresses
	starts    starts

	proxies   *dnsproxy.Proxies
	inherited []string // sandboxes at the start

	mu        sync.Mutex
	endpoints map[string]endpoint      // by Docker's ID, between CreateEndpoint and Join
	asked     map[netip.Prefix]bool    // pools of networks that Docker is about to make
	made      map[string]*spec.Network // by Docker's ID: to become networks of the cluster
	removed   map[string]bool          // Docker's IDs of networks that we removed ourselves
	deleted   map[string]chan struct{} // by Docker's ID: removed by somebody else; closed once that is carried over
	had       map[string]dockerNetwork // by name: what this dockerd had after the last comparison
	sandboxes string                   // the directory with the network namespaces of containers
	noIPv6    map[string]string        // by Docker's short ID of an endpoint: its sandbox, until restoreSysctl
	adopted   map[string]bool          // attachments of running containers that Adopt connects
	offered   map[string]bool          // names of networks that the cluster and Docker have
	version   string                   // of Docker; empty: it does not run
	warnings  map[string]string        // by what they concern
	plugin    error                    // why the driver's socket is not open
}

// New returns the connection to this node's Docker.
func New(o Options) *Docker {
	d := &Docker{Options: o, client: newClient(apiSocket(o.Config.Node.Socket)),
		endpoints: map[string]endpoint{}, asked: map[netip.Prefix]bool{}, made: map[string]*spec.Network{},
		removed: map[string]bool{}, adopted: map[string]bool{}, offered: map[string]bool{}, warnings: map[string]string{},
		deleted: map[string]chan struct{}{}, noIPv6: map[string]string{}, sandboxes: defaultSandboxes}
	d.networks = reconcile.New(reconcile.Options[[]spec.Network]{
		Name: "docker", Logger: o.Log, Part: o.Part, Apply: d.applyNetworks, Same: sameNetworks,
	})
	d.containers = newContainers(o.Env, d.client, runtime{
		name: "Docker", kind: state.EndpointDocker, describe: d.describe, readAll: d.readAll, crashes: o.Crashes,
		attachment: func(c *container) string { return short(c.NetworkSettings.SandboxID) },
		listed:     d.readServers, claimsChanged: d.serveReplicas,
		fix: "let dockerd listen on " + d.client.socket,
	})
	if o.DNS != nil {
		d.openProxies()
	}
	runtimes := []*containers{d.containers}
	if o.Podman != nil {
		runtimes = append(runtimes, o.Podman.containers)
	}
	for _, cs := range runtimes {
		cs.traefik.check = o.CheckRoutes
		cs.hosts.sockets = o.Sockets
		cs.hosts.boot = o.Boot
		cs.hosts.detach = func(ctx context.Context, r api.DetachRequest) error { return d.Attachments.Detach(ctx, r) }
	}
	return d
}

// pluginSocket is the driver's socket, next to that of the control API. Docker finds it
// by packaging/docker/nodenet.spec.
func pluginSocket(control string) string {
	return filepath.Join(filepath.Dir(control), "docker-plugin.sock")
}

// apiSocket is where Docker's API is. A daemon with its own control socket, as in a lab,
// has nothing to do with the host's Docker: it looks for one next to that socket.
func apiSocket(control string) string {
	if control == config.DefaultSocket {
		return "/run/docker.sock"
	}
	return filepath.Join(filepath.Dir(control), "docker.sock")
}

// Run serves the driver, and follows Docker while it runs.
func (d *Docker) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return d.networks.Run(ctx) })
	for _, run := range []func(context.Context) error{d.serve, d.follow, d.containers.run, d.sweep, d.noteUses, d.runProxies,
		d.containers.runClaims, d.containers.runTraefik, d.containers.runHosts, restarter{Env: d.Env, client: d.client}.run} {
		g.Go(func() error { return d.Part.Loop(ctx, run) })
	}
	return g.Wait()
}

// Set gives the newest view.
func (d *Docker) Set(v *state.View) { d.networks.Set(v.Rev, networksOf(v)) }

var (
	labelsUnused   = health.Warning("labels-unused")
	networkDiffers = health.Warning("docker-network")
	pluginDown     = health.Failure("docker-plugin")
)

// Status reports how it goes. False: there is no Docker here.
func (d *Docker) Status() (s health.Report, ok bool) {
	s = d.networks.Status()
	s.AddEach(labelsUnused, d.containers.warnings(), "")
	d.containers.reportUnattached(&s)
	d.reportNames(&s)
	d.mu.Lock()
	defer d.mu.Unlock()
	s.Summary = fmt.Sprintf("version %s, networks: %s", d.version, strings.Join(slices.Sorted(maps.Keys(d.offered)), ", "))
	for _, about := range slices.Sorted(maps.Keys(d.warnings)) {
		s.Add(networkDiffers, about, d.warnings[about], "")
	}
	if d.version == "" {
		s.Summary = "not connected"
	}
	if d.plugin != nil {
		s.Add(pluginDown, "", d.plugin.Error(), "")
	}
	return s, d.version != "" || len(d.containers.attached()) > 0
}

// LabelsFollow reports whether a new attachment is Docker's, whose labels are read once it runs.
func (d *Docker) LabelsFollow(a *spec.Attachment) bool { return d.containers.labelsFollow(a) }

// LacksAPI reports whether a new attachment is Docker's, and Docker has no socket.
func (d *Docker) LacksAPI(a *spec.Attachment) bool { return d.containers.lacksAPI(a) }

// reservedFor is how long an address may wait for its container, which dockerd connects
// within seconds unless it ends in between.
const reservedFor = 10 * time.Minute

// sweep gives back addresses that dockerd forgot.
func (d *Docker) sweep(ctx context.Context) error {
	return d.Keep(ctx, controller.Task{Name: "addresses of Docker", Every: time.Minute,
		Only: func(*state.Record) bool { return false },
		Do: func(ctx context.Context) error {
			for e := range state.Of[state.Endpoint](d.Store.Snapshot(), d.Self) {
				if isReservation(e) && d.Now().Sub(time.Unix(e.Created, 0)).Abs() > reservedFor {
					if err := d.Attachments.Detach(ctx, api.DetachRequest{ID: e.ID}); err != nil {
						return err
					}
				}
			}
			return nil
		}})
}

// isReservation reports whether an endpoint is an address that waits for its container.
func isReservation(e *state.Endpoint) bool {
	return e.Kind == state.EndpointDocker && e.Mode == spec.ModeIPAM
}
