package dnsstandby

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/daemon/runtime/docker/dnsproxy"
	"nodenet/dns/plugin"
	"nodenet/dns/precedence"
	"nodenet/spec"
)

// lastView is what the daemon has sent. It implements precedence.Names, dnsproxy.Cluster and dnsproxy.Containers, and
// changes only while no query is being answered.
type lastView struct {
	Settings
	precedence.Index
	services map[string][]netip.Addr
	statics  map[string][]netip.Addr

	failures precedence.Failures
	peers    peers
	work     sync.WaitGroup // queries to peers that nobody waits for
}

func (v *lastView) take(m message) {
	if m.Settings != nil {
		v.Settings = *m.Settings
	}
	if m.Names != nil {
		v.apply(m.Names)
	}
}

func (v *lastView) apply(n *Names) {
	if n.Complete || v.services == nil {
		v.Index = precedence.Index{}
		v.services = map[string][]netip.Addr{}
	}
	v.Index = *v.With(n.Holders)
	for _, key := range n.Removed {
		delete(v.services, key)
	}
	maps.Copy(v.services, n.Services)
	if n.HasStatics {
		v.statics = n.Statics
	}
}

// Zone implements precedence.Names.
func (v *lastView) Zone() string { return v.Outline.Zone }

// Uncounted implements precedence.Names. The index has all workloads.
func (v *lastView) Uncounted(_, _ string) []*precedence.Holder { return nil }

// HasService implements precedence.Names.
func (v *lastView) HasService(namespace, name string) bool {
	_, has := v.services[name+"."+namespace]
	return has
}

// Has implements precedence.Names, for the tasks and SRV records of services.
func (v *lastView) Has(name string) bool {
	labels := strings.Split(name, ".")
	n := len(labels)
	isBelow := n >= 4 && labels[n-1] == "svc" && (strings.HasPrefix(name, plugin.Tasks) || name[0] == '_')
	return isBelow && v.HasService(labels[n-2], labels[n-3])
}

// static finds a static record or a private route, also by a wildcard.
func (v *lastView) static(name string) (addrs []netip.Addr, found bool) {
	addrs, found = v.statics[name]
	for rest := name; !found && strings.Contains(rest, "."); {
		_, rest, _ = strings.Cut(rest, ".")
		_, found = v.statics["*."+rest]
	}
	return addrs, found
}

// ClientAt implements dnsproxy.Cluster.
func (v *lastView) ClientAt(a netip.Addr) *precedence.Client {
	if c, known := v.Clients[a]; known {
		return &c.Client
	}
	if spec.Within(a, v.Bridges) {
		return &precedence.Client{Kind: precedence.Workload}
	}
	return new(precedence.Client)
}

// Decide implements dnsproxy.Cluster.
func (v *lastView) Decide(_ context.Context, q precedence.Query) precedence.Decision {
	return v.decide(v.ClientAt(q.From), q)
}

func (v *lastView) decide(client *precedence.Client, q precedence.Query) precedence.Decision {
	d := precedence.Decide(client, q.Name, v)
	if d.IsStopped() && d.Row != precedence.Host && d.Namespace != "" && d.AppliesTo(q.Name, q.Type) {
		d.Owner = nil // a replica may have started on another node: QueryFor asks a peer
	}
	return v.failures.Apply(client, q, d, time.Now())
}

// NoteFailure implements dnsproxy.Cluster.
func (v *lastView) NoteFailure(q precedence.Query) {
	v.failures.Note(v.ClientAt(q.From), q, time.Now())
}

// Wait implements dnsproxy.Cluster.
func (v *lastView) Wait(context.Context, uint64) error { return nil }

// Changed implements dnsproxy.Cluster.
func (v *lastView) Changed() <-chan struct{} { return nil }

// Flushes implements dnsproxy.Cluster.
func (v *lastView) Flushes() uint64 { return 0 }

// Address implements dnsproxy.Containers.
func (v *lastView) Address(sandbox string) netip.Addr { return v.Sandboxes[sandbox].Address }

// Policed implements dnsproxy.Containers.
func (v *lastView) Policed(sandbox string) []netip.Addr { return v.Sandboxes[sandbox].Policed }

// Facts implements dnsproxy.Containers.
func (v *lastView) Facts(sandbox string) (*dnsproxy.Facts, <-chan struct{}) {
	return v.Sandboxes[sandbox].Facts, nil
}

// HasReplicas implements dnsproxy.Containers. Only the daemon adds proxies.
func (v *lastView) HasReplicas() bool { return false }

// IsCurrent implements dnsproxy.Containers. Containers come and go on Docker's own networks without the daemon.
func (v *lastView) IsCurrent() bool { return false }

// serversOf returns the upstreams for a client of the resolver's address.
func (v *lastView) serversOf(client netip.Addr) []netip.Addr {
	if len(v.OfDocker) > 0 && (spec.Within(client, v.Bridges) || v.Clients[client].Kind == precedence.Docker) {
		return v.OfDocker
	}
	if client == v.Resolver { // it may be the host's own stub resolver, which would loop
		return slices.DeleteFunc(slices.Clone(v.Servers), netip.Addr.IsLoopback)
	}
	return v.Servers
}
