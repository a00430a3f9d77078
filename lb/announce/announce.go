// Package announce gives a service's external address a place on the LAN: one
// of the nodes on that LAN is chosen, and answers ARP and neighbour discovery
// for the address as if it had it.
//
//	state.View ─► Elect ─► Plan ─► Speaker ─► announcer, one an address ─► frames
//	                                  ▲           ▲
//	               links, carrier ────┘           └── packets of other hosts
//
// No node has the address on an interface: no kernel answers for it (unless
// proxy_arp is on) or uses it as a source, and all nodes translate what arrives
// for it alike. Only the answer to "who has it?" moves, which disturbs no flow on
// the old node.
package announce

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/internal/base/fdstore"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
	"nodenet/internal/paths/neighbor"
	"nodenet/internal/paths/standby"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// System is what a Speaker needs of the host: the real one is Host.
type System interface {
	// Links lists the Ethernet interfaces that are not ours, and these bridges.
	Links(bridges ...string) ([]neighbor.Link, error)
	// Watch sends when links or addresses may have changed, until ctx ends.
	Watch(ctx context.Context) (<-chan struct{}, error)
	// Open calls receive with each frame of another host on a link, or with the
	// error after which there are no more.
	Open(l neighbor.Link, receive func(neighbor.Frame, error)) (Conn, error)
	// Responder makes the kernel answer.
	Responder() (Responder, error)
}

// Responder has the kernel answer for addresses, so that it goes on while the
// daemon is restarted: see Rules.
type Responder interface {
	// Addrs lists the addresses that the kernel answers for now.
	Addrs() ([]netip.Addr, error)
	// Set answers for exactly these addresses, for holdTime from now.
	Set([]LinkAddrs) error
	Close() error
}

// LinkAddrs are the addresses to answer for on a link.
type LinkAddrs struct {
	Link  neighbor.Link
	Addrs []netip.Addr // sorted
}

// Conn is the ARP and neighbour discovery traffic of a link.
type Conn interface {
	Send(neighbor.Frame) error
	// Join receives solicitations for these addresses. Those for IPv6 go to
	// multicast groups, which the interface has to be a member of.
	Join([]netip.Addr) error
	Close()
}

// Options configure a Speaker. The zero value works in the process's network
// namespace, with CAP_NET_RAW and CAP_NET_ADMIN.
type Options struct {
	System  System           // nil: Host
	Sockets *fdstore.Sockets // for Host; nil: memberships of groups end with the process
	Standby *standby.Watcher // nil: no holder is probed, and failover waits for gossip
	Budget  *neighbor.Budget // of packets; nil: no bound
	// Ready reports whether this node serves a role as of a revision or a later one; nil: always. It takes no address
	// before it serves the view that chose it: older rules may refuse the clients. It must not block.
	Ready func(rev uint64, role state.Role) bool
	// Changed gets the links, first at the start and then whenever one
	// changed; nil: nothing does. It must not block.
	Changed func([]neighbor.Link)
	// TookIngress is called when this node takes an ingress address, which Addresses then shows; nil: nothing is. It
	// must not block, nor call the Speaker.
	TookIngress func()

	Logger   *slog.Logger
	Registry prometheus.Registerer // nil: no metrics
	Part     *supervise.Part       // begins again after a panic; nil: none does
}

// Speaker answers for the addresses for which the newest view chooses this node.
// All methods are safe for concurrent use.
type Speaker struct {
	opt      Options
	log      *slog.Logger
	m        *metrics
	loop     *reconcile.Loop[*state.View]
	relinked atomic.Bool // links or their addresses may have changed

	mu         sync.Mutex
	plan       *Plan
	links      []neighbor.Link
	listed     time.Time     // when they last were
	linksErr   error         // why links are not known
	ports      map[int]*port // by interface index
	announcers map[netip.Addr]*announcer
	absences   map[state.NodeID]absence // of the nodes whose addresses wait to be taken
	upAt       map[int]time.Time        // by interface index: when a link that is up got its carrier, or the daemon started
	departed   map[neighbor.MAC]departure
	due        time.Time // of the next pass; zero: none is
	kernel     kernel
	status     []AddressStatus
}

// port is a link with its open connection.
type port struct {
	link    neighbor.Link
	conn    Conn
	addrs   []netip.Addr // chosen ones on it
	listens bool         // for the announcements of addresses that this node may take
	probes  probePace
	checkAt time.Time // when any of addrs may be checked again
	doubted time.Time // see doubtAll
}

func (p *port) close() {
	_ = p.conn.Join(nil) // at worst the link stays in a group until the daemon stops
	p.conn.Close()
}

// New returns a Speaker that does nothing until Run.
func New(o Options) (*Speaker, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.System == nil {
		o.System = Host{o.Sockets}
	}
	if o.Ready == nil {
		o.Ready = func(uint64, state.Role) bool { return true }
	}
	if o.Standby == nil {
		o.Standby = standby.New(standby.Options{})
	}
	s := &Speaker{opt: o, log: o.Logger, m: newMetrics(o.Registry), ports: map[int]*port{},
		announcers: map[netip.Addr]*announcer{}, absences: map[state.NodeID]absence{},
		departed: map[neighbor.MAC]departure{}}
	s.relinked.Store(true)
	s.loop = reconcile.New(reconcile.Options[*state.View]{
		Name: "external addresses", Logger: s.log, Part: o.Part, Apply: s.pass, Reset: s.reset, Same: unaffected,
	})
	return s, nil
}

// Set replaces the view that addresses are announced by. It never blocks.
func (s *Speaker) Set(v *state.View) { s.loop.Set(v.Rev, v) }

// readyEvery is how often an address waits for Ready.
const readyEvery = 50 * time.Millisecond

// Run announces until ctx ends. It takes nothing back then: a restart must not
// move an address, and other nodes replace one that does not return. Run may be
// called once.
func (s *Speaker) Run(ctx context.Context) error {
	defer s.opt.Standby.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer s.reset()
	changes, err := s.opt.System.Watch(ctx)
	if err != nil {
		return fmt.Errorf("watch links: %w", err)
	}
	go func() {
		for {
			select {
			case <-changes:
				s.relinked.Store(true)
				s.loop.Wake()
			case <-ctx.Done():
				return
			}
		}
	}()
	s.kernel.open(s)
	defer s.kernel.close()
	return s.loop.Run(ctx)
}

// reset forgets all addresses without a packet, and closes all links.
func (s *Speaker) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.ports {
		p.conn.Close()
	}
	s.opt.Standby.Stop()
	clear(s.ports)
	clear(s.announcers)
	s.links, s.plan = nil, nil
	s.relinked.Store(true)
}

// pass does what is due, and returns when it is to be called again.
func (s *Speaker) pass(ctx context.Context, v *state.View, why reconcile.Why) (again time.Duration, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if why == reconcile.Changed || s.plan == nil {
		was := s.plan
		s.plan = Elect(v)
		s.plan.Addrs = withoutRouted(v, s.plan.Addrs)
		s.plan.watches = placement.Watches(v, s.plan.Addrs)
		s.noteDepartures(was, time.Now())
		if was != nil && !slices.Equal(was.bridges, s.plan.bridges) {
			s.relinked.Store(true)
		}
	}
	if s.relinked.Swap(false) || why == reconcile.Tick && time.Since(s.listed) >= reconcile.Resync/2 {
		s.relink()
	}
	now := time.Now()
	s.noteLateness(now)
	ready := s.opt.Ready(0, state.RoleService)
	var next time.Time
	sooner := func(t time.Time) { next = earlier(next, t) }
	for _, p := range s.ports {
		p.addrs = nil
		p.listens = false
	}
	maps.DeleteFunc(s.announcers, func(addr netip.Addr, a *announcer) bool {
		gone := !slices.ContainsFunc(s.plan.Addrs, func(p placement.FloatingIP) bool { return p.Addr == addr })
		if gone {
			a.withdrawDNS()
			a.update(nil, false, false, now)
		}
		return gone
	})
	for i := range s.plan.Addrs {
		plan := &s.plan.Addrs[i]
		a := s.announcers[plan.Addr]
		if a == nil {
			a = &announcer{s: s, addr: plan.Addr}
			s.announcers[plan.Addr] = a
		}
		was := a.port
		a.port, a.why = nil, ""
		if plan.Owner == s.plan.Self {
			a.port, a.why = s.open(plan.Addr)
		} else if s.plan.maySucceed(plan) {
			s.listen(plan.Addr)
		}
		if a.phase == idle {
			a.chosen = v.Rev
		}
		// An address is kept when the node stops being ready: its rules are as they
		// were, and moving it would not help.
		serves := a.phase > waiting || a.port != nil && s.opt.Ready(a.chosen, plan.Role)
		if a.port != nil {
			a.port.addrs = append(a.port.addrs, plan.Addr)
			if !serves {
				ready = false
				a.why = "this node does not serve yet"
				sooner(now.Add(readyEvery))
			}
		}
		a.update(plan, a.port != nil && serves, s.kernel.answered(plan.Addr), now)
		if a.port != was && a.phase == announced {
			a.newMAC = true
			a.repeat(now, redirect) // another MAC, or the old one on a link that was gone
		}
	}
	sooner(s.transmit(now))
	for _, a := range s.announcers {
		sooner(a.advertiseDNS(now))
	}
	for index, p := range s.ports {
		if len(p.addrs) == 0 && !p.listens {
			p.close()
			delete(s.ports, index)
		} else if err := p.conn.Join(p.addrs); err != nil {
			s.log.Warn("solicitations for an address may not be received", "link", p.link.Name, "err", err)
		}
	}
	s.opt.Standby.Set(ctx, v, s.links, s.plan.watches)
	sooner(s.kernel.refresh(ready, now))
	if _, wait := s.opt.Sockets.Expire(now); wait > 0 {
		sooner(now.Add(wait))
	}
	s.publish(now)
	s.due = next
	if !next.IsZero() {
		again = max(time.Until(next), 1)
	}
	return again, nil
}

// open returns the open link for an address, or why there is none.
func (s *Speaker) open(addr netip.Addr) (p *port, why string) {
	link := neighbor.LinkFor(s.links, addr)
	if n := s.plan.dns[addr]; link == nil && n != nil {
		if i := slices.IndexFunc(s.links, func(l neighbor.Link) bool { return l.Name == n.DNSBridge() }); i >= 0 {
			link = &s.links[i]
		}
	}
	switch {
	case link == nil:
		return nil, "no interface of this node is on its LAN"
	case !link.Up:
		return nil, link.Name + " is down or has no carrier"
	case s.ports[link.Index] != nil:
		return s.ports[link.Index], ""
	}
	p = &port{link: *link}
	conn, err := s.opt.System.Open(*link, func(f neighbor.Frame, err error) { s.receive(p, &f, err) })
	if err != nil {
		return nil, fmt.Sprintf("listen on %s: %v", link.Name, err)
	}
	p.conn = conn
	s.ports[link.Index] = p
	return p, ""
}

// listen receives the owner's announcements of an address. Without them, this node probes it before it takes it.
func (s *Speaker) listen(addr netip.Addr) {
	if p, _ := s.open(addr); p != nil {
		p.listens = true
	}
}

// relink lists the links again, and closes those that are down or have another
// name or MAC now.
func (s *Speaker) relink() {
	links, err := s.opt.System.Links(s.plan.bridges...)
	if s.linksErr = err; err != nil {
		s.log.Warn("links not listed", "err", err)
		return
	}
	s.listed = time.Now()
	if slices.EqualFunc(links, s.links, neighbor.Link.Equal) {
		return
	}
	for index, p := range s.ports {
		i := slices.IndexFunc(links, func(l neighbor.Link) bool {
			return l.Index == index && l.Up && l.MAC == p.link.MAC && l.Name == p.link.Name
		})
		if i < 0 {
			p.close()
			delete(s.ports, index)
		} else {
			p.link = links[i]
		}
	}
	upAt := map[int]time.Time{}
	for _, l := range links {
		if l.Up {
			upAt[l.Index] = cmp.Or(s.upAt[l.Index], time.Now())
		}
	}
	s.upAt = upAt
	s.links = links
	if s.opt.Changed != nil {
		s.opt.Changed(links)
	}
}

// receive handles a frame, or the error that ends a connection.
func (s *Speaker) receive(p *port, f *neighbor.Frame, err error) {
	changed := true
	if !s.opt.Part.Do(func() { changed = s.handle(p, f, err, time.Now()) }) {
		s.reset()
	}
	if changed {
		s.loop.Wake()
	}
}

// handle answers requests for addresses that this node announces, and notes
// conflicts. It reports whether the next pass may have something to do.
func (s *Speaker) handle(p *port, f *neighbor.Frame, err error, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ports[p.link.Index] != p {
		return false // closed
	}
	if err != nil {
		s.log.Warn("link is opened again", "link", p.link.Name, "err", err)
		p.close()
		delete(s.ports, p.link.Index)
		return true
	}
	if solicitsRouter(f) {
		return s.solicited(p)
	}
	m, err := neighbor.Parse(f)
	if err != nil || m.MAC == p.link.MAC {
		return false // most of a LAN's packets
	}
	conflict := false
	if a := s.announcers[m.Sender]; a != nil {
		node := s.nodeAt(m.MAC, now)
		a.hear(node, now)
		conflict = a.port == p
		if conflict {
			a.conflict(m.MAC, node, now)
		}
	}
	a := s.announcers[m.Addr]
	if m.Sender == m.Addr || a == nil || a.phase != announced || a.port != p {
		return conflict
	}
	denied := a.noteDenied(&m, now)
	s.opt.Budget.Take(p.link.Index, neighbor.Spare) // a client waits, so it goes even without room
	if a.send("answer", neighbor.Answer(&m, p.link.MAC, p.link.Local)) {
		s.m.replies.Inc()
	}
	return conflict || denied
}
