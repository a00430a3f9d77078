package leases

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/overlay/bridgeport"
	"nodenet/spec"
)

// A virtual machine on a segment takes its lease along when it moves. No hypervisor reports a move, so each node
// listens on the ports of its machines, and the first frame from a MAC whose lease is elsewhere begins a handover.
// This file finds those frames; handover.go decides.

// Ports are the ports of this node's bridges; see bridgeport.Kernel.
type Ports interface {
	List([]*spec.Network) ([]bridgeport.Port, error)
	Listen(bridgeport.Port) (bridgeport.Listener, error)
	Answers(context.Context, bridgeport.Port, net.HardwareAddr, []netip.Addr, bridgeport.Patience) (bool, error)
	Learn(bridgeport.Port, net.HardwareAddr) error
	Announce(bridgeport.Port, net.HardwareAddr) error
	Greet(p bridgeport.Port, gateways []netip.Addr) error
}

// MoveOptions configure Moves.
type MoveOptions struct {
	controller.Env
	Ports Ports
	// Admitted returns once the bridge lets the leases of a revision send packets.
	Admitted func(ctx context.Context, rev uint64) error
	Record   func(api.Event)
}

// Moves keeps the leases of virtual machines with the nodes that they run on. It is safe for concurrent use.
type Moves struct {
	MoveOptions
	relinked chan struct{}
	work     sync.WaitGroup // listeners and handovers

	mu     sync.Mutex
	listed bool          // ports and outer are known
	ports  map[int]*port // of machines, by index
	outer  []bridgeport.Port
	err    error // of the last look at the ports
}

// port is one with machines behind it.
type port struct {
	bridgeport.Port
	listener bridgeport.Listener // nil: it has failed
	ignored  []string            // what the listener does not report
	senders  map[string]*sender  // by MAC
}

// sender is a MAC that was seen behind a port.
type sender struct {
	mac      net.HardwareAddr
	holds    bool      // it has the lease of that MAC
	former   bool      // it had the lease, which has moved away since
	lost     time.Time // when the lease left; zero: it has no right to take it back
	yields   bool      // the machine before it takes the lease back, so that it gets no such right
	doubted  bool      // it was seen while the machine answered elsewhere
	busy     bool      // a handover is under way, or has just failed
	refusal  refusal
	reported time.Time // when refusal was found last
}

const (
	maxSenders = 64 // of one port; nested machines have their own MACs
	// lookPause bounds how often the ports are compared with the tables, and how fast a port with too many MACs is read.
	lookPause = 20 * time.Millisecond
	// lookAgain is when a port that an attachment is about to make is looked for again.
	lookAgain = 100 * time.Millisecond
)

// NewMoves returns a Moves that does nothing before Run.
func NewMoves(o MoveOptions) *Moves {
	return &Moves{MoveOptions: o, relinked: make(chan struct{}, 1), ports: map[int]*port{}}
}

// Relinked makes it look at the ports soon. It never blocks.
func (m *Moves) Relinked() { reconcile.Wake(m.relinked) }

// Run follows the machines until ctx ends.
func (m *Moves) Run(ctx context.Context) error {
	if !m.Begin(ctx) {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer m.work.Wait()
	defer func() { _ = m.relist(ctx, nil, errors.New("stopped")) }() // without ports it cannot fail
	defer cancel()
	feed := m.Store.Subscribe()
	defer feed.Close()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		list := true
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		case <-m.relinked:
		case <-feed.C():
			changed, all, _ := feed.Take()
			list = all || slices.ContainsFunc(changed, func(r state.Record) bool {
				return r.ID.Owner == m.Self && (r.ID.Kind == state.KindNetwork || r.ID.Kind == state.KindEndpoint)
			})
		}
		if list {
			timer.Reset(m.list(ctx))
		}
		m.review(ctx)
		backoff.Sleep(ctx, lookPause)
	}
}

// list looks at the ports, and returns when to do so again.
func (m *Moves) list(ctx context.Context) (again time.Duration) {
	v := m.Store.Snapshot().View()
	var networks []*spec.Network
	leasing := map[string]bool{} // by the port of each attachment
	for i := range v.Networks {
		if n := &v.Networks[i]; n.DHCP && n.Segment() && !n.OnCard() {
			networks = append(networks, &n.Network)
		}
	}
	if len(networks) == 0 {
		_ = m.relist(ctx, nil, nil)
		return reconcile.Until(reconcile.Resync)
	}
	for e := range v.EndpointsOf(m.Self) {
		if e.HostIf != "" && slices.ContainsFunc(networks, func(n *spec.Network) bool { return n.Name == e.Network }) {
			leasing[e.HostIf] = e.Leases()
		}
	}
	ports, err := m.Ports.List(networks)
	if err != nil {
		m.Log.Warn("ports of virtual machines not listed", "err", err)
		return time.Second
	}
	ports = slices.DeleteFunc(ports, func(p bridgeport.Port) bool {
		leases, attached := leasing[p.Name]
		delete(leasing, p.Name)
		return attached && !leases
	})
	if m.relist(ctx, ports, nil) != nil {
		return time.Second
	}
	if slices.Contains(slices.Collect(maps.Values(leasing)), true) {
		return lookAgain
	}
	return reconcile.Until(reconcile.Resync)
}

// relist listens on the given ports, and on no others. With a reason why, the ports are unknown from now on.
func (m *Moves) relist(ctx context.Context, ports []bridgeport.Port, why error) (err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.ports
	m.ports, m.outer, m.listed = map[int]*port{}, nil, why == nil
	for _, x := range ports {
		if x.Outer {
			m.outer = append(m.outer, x)
			continue
		}
		p := before[x.Index]
		if p != nil && p.Port == x {
			delete(before, x.Index)
		} else {
			p = &port{Port: x, senders: map[string]*sender{}}
		}
		m.ports[x.Index] = p
		if p.listener != nil {
			continue
		}
		l, failed := m.Ports.Listen(x)
		if err = cmp.Or(err, failed); failed == nil {
			p.listener, p.ignored = l, nil
			m.start(func() { m.listen(ctx, p, l) })
		}
	}
	for _, p := range before {
		p.close()
	}
	m.err = err
	return err
}

func (m *Moves) start(f func()) { m.work.Go(func() { m.Part.Do(f) }) }

func (p *port) close() {
	if p.listener != nil {
		p.listener.Close()
		p.listener = nil
	}
}

// listen reads until the port is down or gone.
func (m *Moves) listen(ctx context.Context, p *port, l bridgeport.Listener) {
	for {
		mac, err := l.Next()
		if err != nil {
			break
		}
		if !m.heard(ctx, p, mac) {
			backoff.Sleep(ctx, lookPause)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if p.listener == l {
		p.close()
		m.Relinked()
	}
}

// heard handles a frame. False: the port has too many MACs to remember this one.
func (m *Moves) heard(ctx context.Context, p *port, mac net.HardwareAddr) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	sn := m.Store.Snapshot()
	s := p.senders[mac.String()]
	if s == nil {
		if len(p.senders) >= maxSenders {
			return false
		}
		s = &sender{mac: mac}
		p.senders[mac.String()] = s
	}
	m.filter(ctx, sn, p) // the lease may have left a moment ago
	if at := m.locate(sn, p.Network, mac); !s.busy && !at.settled && m.ports[p.Index] == p {
		s.busy = true
		c := claim{port: p, sender: s, place: at, senior: time.Since(s.lost) < seniorTime,
			doubted: s.doubted || len(p.senders) > 1}
		m.start(func() { m.claim(ctx, c) })
		m.filter(ctx, sn, p)
	}
	return true
}

// review compares the senders of all ports with the leases.
func (m *Moves) review(ctx context.Context) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.ports {
		m.filter(ctx, m.Store.Snapshot(), p)
	}
}

// filter notes which senders of a port hold a lease, and listens for those that may ask for one. The caller holds m.mu.
func (m *Moves) filter(ctx context.Context, sn *state.Snapshot, p *port) {
	var ignored []string
	var macs []net.HardwareAddr
	for _, text := range slices.Sorted(maps.Keys(p.senders)) {
		s := p.senders[text]
		at := m.locate(sn, p.Network, s.mac)
		switch {
		case s.busy || at.physical:
		case at.node == m.Self && !s.holds && !s.former:
			s.holds = m.holder(p.Network, text) == nil && (at.attachment == nil || at.attachment.HostIf == p.Name)
		case at.node != m.Self && s.holds:
			yields := s.yields
			s.holds, s.yields, s.former = false, false, len(at.leases) > 0
			if s.former && !yields {
				// The machine may have been too slow for the question. Its answer would begin a handover back.
				s.lost = time.Now()
				m.start(func() { _, _ = m.Ports.Answers(ctx, p.Port, s.mac, at.addrs(), always(seniorTime)) })
			}
		}
		if at.settled || s.busy {
			ignored, macs = append(ignored, text), append(macs, s.mac)
		}
	}
	if p.listener == nil || slices.Equal(ignored, p.ignored) {
		return
	}
	if err := p.listener.Ignore(macs); err != nil {
		m.Log.Warn("port of a virtual machine not watched", "port", p.Name, "err", err)
		p.close()
		m.Relinked()
	}
	p.ignored = ignored
}

// holder returns the port of the machine that has the leases of a MAC; nil: not known. The caller holds m.mu.
func (m *Moves) holder(network, mac string) *port {
	for _, p := range m.ports {
		if s := p.senders[mac]; s != nil && s.holds && p.Network == network {
			return p
		}
	}
	return nil
}

// refusalTime is how long status shows a refusal after the sender's last frame.
const refusalTime = time.Minute

var (
	moveFailed  = health.Failure("vm-move-failed")
	moveRefused = health.Warning("vm-move-refused")
)

// Status names the machines that were refused. There is no line without one.
func (m *Moves) Status() (r health.Report) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.err != nil {
		r.Add(moveFailed, "", m.err.Error(), "run nodenet with CAP_NET_RAW, and with enough open files")
	}
	for _, index := range slices.Sorted(maps.Keys(m.ports)) {
		p := m.ports[index]
		for _, mac := range slices.Sorted(maps.Keys(p.senders)) {
			switch s := p.senders[mac]; {
			case s.refusal.text == "" || time.Since(s.reported) > refusalTime:
			case s.refusal.fix == "":
				r.Add(moveRefused, "", s.refusal.text, "")
			default:
				r.Add(moveFailed, "", s.refusal.text, s.refusal.fix)
			}
		}
	}
	return r
}
