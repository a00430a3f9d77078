package docker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"path"
	"path/filepath"
	"slices"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/runtime/docker/dnsproxy"
	"nodenet/daemon/runtime/setup"
	"nodenet/dns/plugin/forward"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/lb/dnsredirect"
	"nodenet/spec"
)

// This file gives a DNS proxy to each container that has joined a network.

// defaultSandboxes is the directory with the network namespaces of containers, unless dockerd has --exec-root.
const defaultSandboxes = "/var/run/docker/netns"

// setupReason returns why a version of Docker needs setup.Command; empty: it does not.
func setupReason(version string) string {
	if n := major(version); n == 0 || n >= 28 {
		return ""
	}
	return "Docker " + version + " is older than 28, so a container's first query for a cluster name can fail"
}

// SetupReason returns why this Docker needs setup.Command; empty: it does not, or does not respond.
func (e *Engine) SetupReason(ctx context.Context) string {
	version, _ := e.client.version(ctx)
	return setupReason(version)
}

// joined implements dnsproxy.Containers.
type joined struct {
	*directory
	docker *Docker
}

// Joined describes the containers that have joined a network.
func (d *Docker) Joined() dnsproxy.Containers { return joined{&d.containers.directory, d} }

// Sandboxes returns those of the containers that have a DNS proxy.
func (d *Docker) Sandboxes() []string { return d.proxies.Sandboxes() }

// Facts implements dnsproxy.Containers.
func (j joined) Facts(sandbox string) (*dnsproxy.Facts, <-chan struct{}) {
	facts, changed := j.directory.Facts(sandbox)
	return cmp.Or(facts, j.docker.DNS.Former[sandbox]), changed
}

// HasReplicas implements dnsproxy.Containers.
func (j joined) HasReplicas() bool { return j.docker.containers.hasReplicas() }

// IsCurrent implements dnsproxy.Containers.
func (j joined) IsCurrent() bool { return j.docker.containers.unseen.Load() == 0 && j.isCurrent() }

// Policed implements dnsproxy.Containers.
func (j joined) Policed(sandbox string) (addrs []netip.Addr) {
	sn := j.docker.Store.Snapshot()
	for _, e := range j.docker.interfaces(sn, sandbox) {
		if isolation := sn.View().IsolationOf(e, spec.Egress); isolation.Any() {
			addrs = append(addrs, e.Addrs...)
		}
	}
	return addrs
}

// Address returns that of the interface with the route to the resolver.
func (j joined) Address(sandbox string) (a netip.Addr) {
	sn := j.docker.Store.Snapshot()
	list := j.docker.interfaces(sn, sandbox)
	slices.SortFunc(list, func(a, b *state.Endpoint) int { return cmp.Compare(a.IfName, b.IfName) })
	for _, e := range list {
		if !e.Gateway.IsValid() || len(e.Addrs) == 0 {
			continue
		}
		if nw, ok := j.docker.Network(sn, e.Network); !ok || !nw.Internal {
			return e.Addrs[0]
		}
		a = cmp.Or(a, e.Addrs[0])
	}
	return a
}

// openProxies notes the containers of the previous process now. One that has left since must lose its rules too.
func (d *Docker) openProxies() {
	d.proxies = dnsproxy.New(*d.DNS, d.Joined(), d.Part)
	d.containers.directory.noted = d.DNS.Noted
	for _, e := range d.containers.attached() {
		d.inherited = append(d.inherited, spec.AttachmentID(e.ID))
	}
}

// runProxies does not wait for Docker's API, because queries are waiting.
func (d *Docker) runProxies(ctx context.Context) error {
	if d.proxies == nil {
		return nil
	}
	for _, sandbox := range d.inherited {
		d.proxies.Serve(sandbox, path.Join(defaultSandboxes, sandbox))
	}
	return d.proxies.Run(ctx)
}

// serveNames starts the proxy of a container that has joined.
func (d *Docker) serveNames(sandbox, netns string) {
	if d.proxies != nil && (joined{docker: d}).Address(sandbox).IsValid() {
		d.proxies.Serve(sandbox, netns)
	}
}

// serveReplicas starts the proxies that a Docker which is set up has not needed so far.
func (d *Docker) serveReplicas() {
	if d.proxies == nil || !d.containers.hasReplicas() {
		return
	}
	d.mu.Lock()
	dir := d.sandboxes
	d.mu.Unlock()
	served := d.proxies.Sandboxes()
	for _, e := range d.containers.attached() {
		if sandbox := spec.AttachmentID(e.ID); e.Mode == spec.ModeBridge && !slices.Contains(served, sandbox) {
			d.serveNames(sandbox, path.Join(dir, sandbox))
		}
	}
}

// noteLeft ends the proxy of a container, unless it has another network.
func (d *Docker) noteLeft(sandbox string) {
	if d.proxies != nil {
		d.proxies.Changed(sandbox)
	}
}

// FinishQueries responds to the containers' pending queries, while the DNS server still runs.
func (d *Docker) FinishQueries() { d.proxies.Close() }

// readServers notes those to which Docker forwards the queries of containers without --dns.
func (d *Docker) readServers() {
	if d.proxies == nil {
		return
	}
	servers := setup.DockerDNS("/")
	if len(servers) == 0 {
		servers = forward.HostNameservers()
	}
	d.containers.directory.setServers(servers, d.Config.ServiceRange.DNS)
}

// NameScope says which containers resolve the cluster's names; empty: Docker does not run.
func (d *Docker) NameScope() api.DockerDNS {
	switch {
	case !d.client.listens():
		return ""
	case slices.Contains(setup.DockerDNS("/"), d.Config.ServiceRange.DNS):
		return api.DockerDNSAll
	}
	return api.DockerDNSJoined
}

var (
	namesFail = health.Failure("container-dns")
	namesLate = health.Warning("docker-needs-setup")
)

func (d *Docker) reportNames(r *health.Report) {
	if d.proxies == nil {
		return
	}
	failures := d.proxies.Failures()
	for _, sandbox := range slices.Sorted(maps.Keys(failures)) {
		if list := d.interfaces(d.Store.Snapshot(), sandbox); len(list) > 0 {
			text := fmt.Sprintf("container %s may not resolve cluster names: %v", list[0].Title(), failures[sandbox])
			r.Add(namesFail, list[0].Title(), text, "give it --dns "+d.Config.ServiceRange.DNS.String())
		}
	}
	d.reportHiddenServers(r)
	d.reportDeniedServers(r)
	d.mu.Lock()
	reason := setupReason(d.version)
	d.mu.Unlock()
	if reason != "" && len(d.containers.attached()) > 0 && !d.DNS.SetUp() {
		r.Add(namesLate, "", reason, "upgrade Docker, or run `"+setup.Command+"`")
	}
}

// ReleaseNames returns all containers to Docker's resolver. It does not need Docker's API.
func ReleaseNames() error {
	_, err := removeRedirects(sandboxPaths())
	return err
}

func sandboxPaths() []string {
	paths, _ := filepath.Glob(defaultSandboxes + "/*") // the pattern is valid
	return paths
}

// CleanupNames returns all containers to Docker's resolver, while the daemon with the control socket does not run.
func CleanupNames(ctx context.Context, control string) (done []string, _ error) {
	var paths []string
	if control == config.DefaultSocket { // with live-restore, containers run without Docker's API
		paths = sandboxPaths()
	}
	running, _ := NewEngine(control).Running(ctx) // Cleanup reports an API that fails
	for _, c := range running {
		paths = append(paths, fmt.Sprintf("/proc/%d/ns/net", c.PID))
	}
	return removeRedirects(paths)
}

func removeRedirects(paths []string) (done []string, _ error) {
	var errs []error
	for _, netns := range paths {
		removed, err := dnsproxy.Cleanup(netns)
		if removed {
			done = append(done, "table ip "+dnsredirect.TableName+" in "+netns)
		}
		errs = append(errs, err)
	}
	return done, errors.Join(errs...)
}
