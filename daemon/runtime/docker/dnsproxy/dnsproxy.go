// Package dnsproxy gives cluster names to the Docker containers that have joined a network, without a change to Docker.
// It listens inside each one's network namespace, its sandbox, in front of Docker's embedded resolver:
//
//	program ──► 127.0.0.11:53 ──► dnsredirect ──► proxy ─┬─► the node's DNS server ─┐ in place of the host's upstreams
//	                                                     └─► Docker's resolver ◄────┘
//
// The table of precedence chooses between them. While the daemon is down, package dnsstandby runs the same proxy.
// docs/internals/decisions/0014-container-dns.md has the reasons.
package dnsproxy

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/precedence"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/fdstore"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
)

// Cluster has the cluster's names. See dns.Server for the methods.
type Cluster interface {
	ClientAt(netip.Addr) *precedence.Client
	Decide(context.Context, precedence.Query) precedence.Decision
	NoteFailure(precedence.Query)
	QueryFor(ctx context.Context, q *wire.Msg, from netip.AddrPort, tcp bool, own *plugin.ClientResolver) (*wire.Msg, error)
	Wait(ctx context.Context, rev uint64) error
	Changed() <-chan struct{}
	Flushes() uint64
}

// Node is what the proxies need of the daemon.
type Node struct {
	Cluster Cluster
	// SetUp reports whether Docker forwards to the node's resolver by itself.
	SetUp func() bool
	// HandsOver reports whether another process reads the sockets after this one, which is ending.
	HandsOver func() bool
	// Keeper holds the sockets for that process; may be nil.
	Keeper *fdstore.Sockets
	// Former are the Facts of the previous daemon, by sandbox. They count until Docker's API has been read.
	Former map[string]*Facts
	// Noted is called when Facts may have changed, and must not block.
	Noted func()
}

// Containers describes Docker's containers by the IDs of their sandboxes.
type Containers interface {
	// Address returns the one by which the cluster knows a container; invalid: it has left all networks.
	Address(sandbox string) netip.Addr
	// Policed returns those of its addresses that have an egress policy.
	Policed(sandbox string) []netip.Addr
	// Facts returns nil while they are unknown. The channel is closed when they may have changed.
	Facts(sandbox string) (*Facts, <-chan struct{})
	// HasReplicas reports whether Docker's resolver may give other addresses than the table of precedence, because
	// a container has a project or an alias. Otherwise a Docker that is set up needs no proxy.
	HasReplicas() bool
	// IsCurrent reports whether the cluster's records have all that Docker has reported.
	IsCurrent() bool
}

// Facts say what Docker's resolver does for one container. Immutable.
type Facts struct {
	Servers    []netip.Addr // that it forwards to
	OwnServers bool         // they are those of --dns
	ViaNode    bool         // the first is the node's resolver, after `runtime setup`
	Addrs      []netip.Addr // of the container, on all its networks
	// Unlisted are its networks on which Docker has more names than the cluster's records: those of Swarm, and all of
	// Docker's own while the daemon is down.
	Unlisted []string
	// Names are those that Docker resolves by itself, such as reverse names. They have no final dot. Nil: unknown.
	Names []map[string]bool
	// Rev is the revision of the cluster state that has the claims to those names.
	Rev uint64
}

// has reports whether Docker may have a name. f may be nil.
func (f *Facts) has(name string, c *precedence.Client) bool {
	if f == nil {
		return false
	}
	if f.Names != nil {
		return slices.ContainsFunc(f.Names, func(names map[string]bool) bool { return names[name] })
	}
	onNetwork := func(network string) bool { return strings.HasSuffix(name, "."+strings.ToLower(network)) }
	a, _ := plugin.ReverseAddr(name + ".")
	return a.IsPrivate() || slices.ContainsFunc(slices.Concat(c.Attached, c.Networks), onNetwork)
}

// Proxies are those of all containers. It is safe for concurrent use.
type Proxies struct {
	Node
	containers Containers
	part       *supervise.Part
	ending     chan struct{} // closed by Close
	handOver   bool          // set before that: the next process takes the sockets

	allForwarded atomic.Int32 // pending queries to Docker

	mu     sync.Mutex
	all    map[string]*proxy // by sandbox
	closed bool
}

// New returns proxies for no container.
func New(n Node, c Containers, part *supervise.Part) *Proxies {
	return &Proxies{Node: n, containers: c, part: part, ending: make(chan struct{}), all: map[string]*proxy{}}
}

// Run waits until ctx ends, and closes the proxies.
func (ps *Proxies) Run(ctx context.Context) error {
	for {
		_, again := ps.Keeper.Expire(time.Now())
		if again == 0 || !backoff.Sleep(ctx, again) {
			break
		}
	}
	<-ctx.Done()
	ps.Close()
	return nil
}

// Serve gives a sandbox its proxy, until the container has no address. If the namespace at path exists, the proxy
// gets the next query. Otherwise it starts when that appears.
func (ps *Proxies) Serve(sandbox, path string) {
	if ps.find(sandbox) == nil && ps.SetUp() && !ps.containers.HasReplicas() && !isRedirected(path) {
		return
	}
	for {
		p := ps.add(sandbox)
		if p == nil || p.enter(path) {
			return
		}
		<-p.done // the container has left, and is joining again
	}
}

func (ps *Proxies) find(sandbox string) *proxy {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.all[sandbox]
}

// add returns the proxy of a sandbox, a new one if necessary; nil after Close.
func (ps *Proxies) add(sandbox string) *proxy {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.closed {
		return nil
	}
	if ps.all[sandbox] == nil {
		ps.all[sandbox] = newProxy(ps, sandbox)
	}
	return ps.all[sandbox]
}

func (ps *Proxies) forget(sandbox string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	delete(ps.all, sandbox)
}

// Changed says that a container has left a network.
func (ps *Proxies) Changed(sandbox string) {
	if p := ps.find(sandbox); p != nil {
		reconcile.Wake(p.wake)
	}
}

// Close responds to the pending queries. Further ones go to the next process or the standby, or else to Docker.
func (ps *Proxies) Close() {
	ps.mu.Lock()
	all := slices.Collect(maps.Values(ps.all))
	first := !ps.closed
	ps.closed = true
	ps.mu.Unlock()
	if first {
		ps.handOver = len(all) > 0 && ps.HandsOver()
		close(ps.ending)
	}
	for _, p := range all {
		<-p.done
	}
}

// Sandboxes returns those that have a proxy.
func (ps *Proxies) Sandboxes() []string {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return slices.Collect(maps.Keys(ps.all))
}

// Failures returns why sandboxes have no working proxy.
func (ps *Proxies) Failures() map[string]error {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	out := map[string]error{}
	for sandbox, p := range ps.all {
		if err := p.failure.Load(); err != nil && *err != nil {
			out[sandbox] = *err
		}
	}
	return out
}
