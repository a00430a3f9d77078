// Package dnsproxy gives cluster names to the Docker containers that have joined a network, without a change to Docker.
// It listens inside each one's network namespace, its sandbox, in front of Docker's embedded resolver:
//
//	program ──► 127.0.0.11:53 ──► dnsredirect ──► proxy ─┬─► the node's DNS server ─┐ in place of the host's upstreams
//	                                                     └─► Docker's resolver ◄────┘
//
// docs/internals/decisions/0014-container-dns.md has the reasons.
package dnsproxy

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/fdstore"
	"nodenet/internal/base/supervise"
)

// Node is what the proxies need of the daemon.
type Node struct {
	// Query asks the node's DNS server; see dns.Server.QueryFor.
	Query func(ctx context.Context, q *wire.Msg, from netip.AddrPort, tcp bool, own *plugin.ClientResolver) (*wire.Msg, error)
	// Fallback returns the resolver's address, if other nodes serve it while this daemon is down.
	Fallback func() netip.Addr
	// SetUp reports whether Docker forwards to the node's resolver by itself. Further containers then get no proxy.
	SetUp func() bool
	// Restarts reports whether another process follows this one, which is ending.
	Restarts func() bool
	// Keeper holds the sockets for that process; may be nil.
	Keeper *fdstore.Sockets
}

// Containers describes Docker's containers by the IDs of their sandboxes.
type Containers interface {
	// Address returns the one by which the cluster knows a container; invalid: it has left all networks.
	Address(sandbox string) netip.Addr
	// Facts returns nil while they are unknown. The channel is closed when they may have changed.
	Facts(sandbox string) (*Facts, <-chan struct{})
}

// Facts say what Docker's resolver does for one container. Names are lower-case and fully qualified. Immutable.
type Facts struct {
	OwnServers bool              // it has --dns
	Names      []map[string]bool // that Docker resolves by itself
	Incomplete bool              // Docker also has names of other hosts, as on a network of Swarm
	Restarting bool              // dockerd is away, or still restores its names
	Foreign    []string          // those of Names that programs use and the cluster does not have
}

// has reports whether a query is for one of Names. f may be nil.
func (f *Facts) has(q *wire.Msg) bool {
	if f == nil || len(q.Question) == 0 {
		return false
	}
	name := plugin.Canonical(q.Question[0].Name)
	return slices.ContainsFunc(f.Names, func(names map[string]bool) bool { return names[name] })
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
	if ps.find(sandbox) == nil && ps.SetUp() && !isRedirected(path) {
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
		p.recheck()
	}
}

// Close responds to the pending queries. Further ones wait for the next process, or else go to the fallback.
func (ps *Proxies) Close() {
	ps.mu.Lock()
	all := slices.Collect(maps.Values(ps.all))
	first := !ps.closed
	ps.closed = true
	ps.mu.Unlock()
	if first {
		ps.handOver = len(all) > 0 && ps.Keeper != nil && ps.Restarts()
		close(ps.ending)
	}
	for _, p := range all {
		<-p.done
	}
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
