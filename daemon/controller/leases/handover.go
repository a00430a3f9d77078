package leases

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"nodenet/api"
	"nodenet/internal/base/backoff"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/overlay"
	"nodenet/overlay/bridgeport"
)

// The handover of a lease:
//
//	new node: a frame ─► asks the old node ─► which probes the old port ─► silence
//	          writes the lease ─► its rules admit the machine ─► tells the switches and the machine
//
// A hypervisor leaves the paused machine on its old port for a while, so only silence tells a move from a forger.
// A short one will do only if the hypervisor does not read that port: a guest that is merely busy gets the long one.
// If the hypervisor was held up itself, the machine's late answer takes the lease back.

const methodAnswers = "leases.answers"

const (
	shortSilence = 15 * time.Millisecond // of a paused machine, if the new port has sent nothing else
	longSilence  = 3 * time.Second       // in all other cases; longer than the pause of a migration
	lanSilence   = time.Second           // of a machine that no node has seen behind a port
	callTime     = 2 * time.Second       // for a question, besides the silence
	// seniorTime is how long a machine gets its lease back although the new port answers too.
	seniorTime = 10 * time.Second
	retryPause = time.Second // after a refusal
)

// place is where the tables have a machine.
type place struct {
	leases     []*state.LeaseValue
	node       state.NodeID        // empty without leases
	attachment *state.EndpointView // that has the leases; nil: none
	// physical says that no node has seen the machine behind a port: node is only its DHCP server.
	physical bool
	settled  bool // a frame from it on this node changes nothing
}

func (m *Moves) locate(sn *state.Snapshot, network string, mac net.HardwareAddr) place {
	v := sn.View()
	at, nw := place{leases: sn.LeasesOf(network, mac.String()), settled: true}, v.Network(network)
	if len(at.leases) == 0 || nw == nil {
		return place{settled: true}
	}
	at.node, at.physical = at.leases[0].Server, nw.OnLAN()
	for _, l := range at.leases {
		at.settled = at.settled && l.Server == m.Self && (l.OnPort || !nw.OnLAN())
		if l.OnPort {
			at.node, at.physical = l.Server, false
		}
	}
	if e := v.Machine(network, mac.String()); e != nil && !e.Lease {
		at.node, at.attachment, at.physical = e.Owner, e, false
		at.settled = at.settled && e.Owner == m.Self
	}
	return at
}

func (p place) addrs() (out []netip.Addr) {
	for _, l := range p.leases {
		out = append(out, l.Addr)
	}
	return out
}

// name names the machine for people.
func (p place) name() string {
	l := p.leases[0]
	if p.attachment != nil {
		return fmt.Sprintf("%s (%s)", p.attachment.FullName(), l.Addr)
	}
	return fmt.Sprintf("%s (%s)", cmp.Or(l.Hostname, l.MAC), l.Addr)
}

// claim is a sender's wish for the leases of its MAC.
type claim struct {
	port   *port
	sender *sender
	place
	senior, doubted bool
}

// refusal is why a claim failed.
type refusal struct {
	text string
	fix  string // empty: this node works as it should
}

// claim carries out a handover, or notes why not.
func (m *Moves) claim(ctx context.Context, c claim) {
	answers, no := m.examine(ctx, c)
	var rev uint64
	m.mu.Lock()
	there := m.ports[c.port.Index] == c.port // it may have gone during a long silence
	m.mu.Unlock()
	if no.text == "" && there {
		var err error
		rev, err = m.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) { return m.take(sn, c) })
		if err != nil && !errors.Is(err, errOvertaken) {
			no = refusal{fmt.Sprintf("the lease of %s is not written: %v", c.name(), err), "see the line of the state"}
		}
	}
	if ctx.Err() != nil {
		return
	}
	moved := rev != 0 && c.node != m.Self && !c.physical
	m.mu.Lock()
	s := c.sender
	news := no.text != "" && (no != s.refusal || time.Since(s.reported) > refusalTime)
	s.refusal, s.reported, s.doubted = no, time.Now(), s.doubted || answers && no.text != ""
	if rev != 0 {
		if p := m.holder(c.port.Network, s.mac.String()); p != nil {
			p.senders[s.mac.String()].holds = false
		}
		s.holds, s.former, s.doubted, s.yields, s.lost = true, false, false, false, time.Time{}
	}
	m.mu.Unlock()
	if news {
		m.Log.Warn(no.text)
		m.Record(api.Event{Kind: api.EventWorkload, Subject: c.name(), Text: no.text, Failure: true})
	}
	if no.text != "" {
		backoff.Sleep(ctx, retryPause)
	}
	m.mu.Lock()
	s.busy = false
	m.filter(ctx, m.Store.Snapshot(), c.port)
	m.mu.Unlock()
	if moved {
		m.welcome(ctx, c, rev)
	}
}

// examine decides about a claim. It also reports whether the machine answers at its old place.
func (m *Moves) examine(ctx context.Context, c claim) (answers bool, no refusal) {
	v := m.Store.Snapshot().View()
	mac, from := c.sender.mac.String(), v.NodeName(c.node)
	own := attachmentOf(v, c.port.Network, func(e *state.EndpointView) bool {
		return e.MAC == mac || e.HostIf == c.port.Name
	})
	if own != nil && (own.MAC != mac || own.HostIf != c.port.Name) {
		return false, refusal{text: fmt.Sprintf("%s sends with the MAC of %s, and is not its port", c.port.Name, c.name())}
	}
	answers, err := m.ask(ctx, v, c)
	switch old := v.NodeByID(c.node); {
	case err != nil:
		return false, refusal{fmt.Sprintf("%s is behind %s, but %s does not report whether it has left: %v", c.name(),
			c.port.Name, from, err), "see `nodectl peers`; the lease moves when that node responds or counts as dead"}
	case answers && (!c.senior || c.physical || old == nil || old.State != state.Alive):
		if c.physical {
			from = "the LAN"
		}
		return true, refusal{text: fmt.Sprintf("%s sends with the MAC of %s, which still answers on %s", c.port.Name,
			c.name(), from)}
	case c.attachment != nil && own == nil && old != nil && old.Serving(): // it would lose its labels and policies
		return false, refusal{fmt.Sprintf("%s has come from %s to %s, but is not attached here", c.name(), from, c.port.Name),
			fmt.Sprintf("give it the device that `nodectl attach --tap USER --network %s --mac %s` creates", c.port.Network, mac)}
	}
	return answers, refusal{}
}

// attachmentOf finds an attachment of this node that uses DHCP; nil: none.
func attachmentOf(v *state.View, network string, is func(*state.EndpointView) bool) *state.EndpointView {
	for e := range v.EndpointsOf(v.Self) {
		if e.Leases() && e.Network == network && is(e) {
			return e
		}
	}
	return nil
}

// question asks a node whether a machine answers behind one of its ports.
type question struct {
	Network string `cbor:"1,keyasint"`
	MAC     string `cbor:"2,keyasint"`
	Long    bool   `cbor:"3,keyasint,omitempty"` // wait for longSilence
	Senior  bool   `cbor:"4,keyasint,omitempty"` // the lease is taken back in any case
}

// ask reports whether the machine answers at its old place.
func (m *Moves) ask(ctx context.Context, v *state.View, c claim) (bool, error) {
	old := v.NodeByID(c.node)
	if c.node == m.Self && !c.physical {
		return false, nil
	}
	if !c.physical && old != nil && old.State != state.Dead {
		q := question{Network: c.port.Network, MAC: c.sender.mac.String(), Long: c.doubted && !c.senior, Senior: c.senior}
		answers, err := controller.Ask[bool](ctx, m.Peers, c.node, methodAnswers, q.patience().Running+callTime, q)
		if err == nil || old.State == state.Alive {
			return answers, err
		}
	}
	// Machines run on without the daemon of their node.
	m.mu.Lock()
	outer := slices.DeleteFunc(slices.Clone(m.outer), func(p bridgeport.Port) bool { return p.Network != c.port.Network })
	m.mu.Unlock()
	silence := longSilence // no daemon would take the lease back
	if c.physical && !c.doubted {
		silence = lanSilence
	}
	return m.probe(ctx, outer, c.sender.mac, c.addrs(), always(silence))
}

func (q question) patience() bridgeport.Patience {
	switch {
	case q.Senior:
		return always(shortSilence)
	case q.Long:
		return always(longSilence)
	}
	return bridgeport.Patience{Paused: shortSilence, Running: longSilence}
}

func always(d time.Duration) bridgeport.Patience { return bridgeport.Patience{Paused: d, Running: d} }

// Handlers answer the questions of other nodes.
func (m *Moves) Handlers() map[string]controller.Handler {
	return map[string]controller.Handler{methodAnswers: controller.Handle(m.answer)}
}

func (m *Moves) answer(ctx context.Context, _ state.NodeID, q question) (bool, error) {
	mac, err := net.ParseMAC(q.MAC)
	if err != nil || len(mac) != 6 {
		return false, api.Invalid("MAC %q: want six bytes", q.MAC)
	}
	at := m.locate(m.Store.Snapshot(), q.Network, mac)
	var ports []bridgeport.Port
	m.mu.Lock()
	listed, holder := m.listed, m.holder(q.Network, mac.String())
	for _, p := range m.ports {
		// A machine that has sent nothing since the daemon started is behind one of the silent ports.
		if p == holder || holder == nil && p.Network == q.Network && (len(p.senders) == 0 || p.senders[mac.String()] != nil) {
			ports = append(ports, p.Port)
		}
	}
	m.mu.Unlock()
	if !listed {
		return false, api.Errorf(api.CodeNotReady, "its daemon is starting or stopping")
	}
	answers, err := m.probe(ctx, ports, mac, at.addrs(), q.patience())
	if q.Senior && holder != nil {
		m.mu.Lock()
		defer m.mu.Unlock()
		s := holder.senders[mac.String()]
		s.yields, s.doubted = true, s.doubted || answers
	}
	return answers, err
}

// probe reports whether a machine answers behind any of some ports.
func (m *Moves) probe(ctx context.Context, ports []bridgeport.Port, mac net.HardwareAddr, addrs []netip.Addr,
	wait bridgeport.Patience,
) (bool, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var found atomic.Bool
	var g errgroup.Group
	for _, p := range ports {
		g.Go(func() error {
			answers, err := m.Ports.Answers(ctx, p, mac, addrs, wait)
			if answers {
				found.Store(true)
				cancel()
			}
			return err
		})
	}
	if err := g.Wait(); !found.Load() {
		return false, err
	}
	return true, nil
}

var errOvertaken = errors.New("the lease has ended or moved in the meantime")

// take returns the ops that bring a machine's leases to this node.
func (m *Moves) take(sn *state.Snapshot, c claim) (ops []state.Op, _ error) {
	at := m.locate(sn, c.port.Network, c.sender.mac)
	if len(at.leases) == 0 || at.node != c.node && !at.physical {
		return nil, errOvertaken
	}
	for _, l := range at.leases {
		here := *l
		here.Server, here.OnPort = m.Self, true
		ops = append(ops, state.Put(state.Lease, state.KindLease, here.Key(), here))
	}
	own := attachmentOf(sn.View(), c.port.Network, func(e *state.EndpointView) bool { return e.HostIf == c.port.Name })
	if at.attachment != nil && own != nil && at.node != m.Self {
		ops = append(ops, takeBackends(sn, at.attachment, own)...)
	}
	return ops, nil
}

// takeBackends returns the ops by which what commands have said about one attachment applies to another: that it
// is a backend, its weight, and that it is drained.
func takeBackends(sn *state.Snapshot, from, to *state.EndpointView) (ops []state.Op) {
	for r, b := range state.Find[state.Backend](sn, state.ByWorkload(from.ID)) {
		if b.Workload.Node == string(from.Owner) {
			moved := *b
			moved.Workload.Node, moved.Workload.ID = string(to.Owner), to.ID
			ops = append(ops, state.Put(state.Cluster, state.KindBackend, r.ID.Key, moved))
		}
	}
	for _, a := range state.Find[state.Admin](sn, state.ByWorkload(state.EndpointKey(from.Owner, from.ID))) {
		moved := *a
		moved.Backend = state.EndpointKey(to.Owner, to.ID)
		ops = append(ops, state.Del(state.Cluster, state.KindAdmin, a.Key()),
			state.Put(state.Cluster, state.KindAdmin, moved.Key(), moved))
	}
	return ops
}

// announcePauses are those after each announcement. Other nodes drop them until they have the lease's record.
var announcePauses = [...]time.Duration{5 * time.Millisecond, 20 * time.Millisecond, 100 * time.Millisecond,
	500 * time.Millisecond, 0}

// welcome repeats the announcements of the hypervisor, which were dropped, and gives the machine this node as its
// gateway. Its packets would otherwise go by the old node until its ARP entry is stale.
func (m *Moves) welcome(ctx context.Context, c claim, rev uint64) {
	wait, cancel := context.WithTimeout(ctx, seniorTime)
	defer cancel()
	_ = m.Admitted(wait, rev) // the balancer's status shows why not
	v := m.Store.Snapshot().View()
	text := fmt.Sprintf("%s has moved from %s to %s", c.name(), v.NodeName(c.node), v.NodeName(m.Self))
	m.Log.Info(text, "port", c.port.Name)
	m.Record(api.Event{Kind: api.EventWorkload, Subject: c.name(), Text: text})
	for _, pause := range announcePauses {
		sn := m.Store.Snapshot()
		nw := sn.View().Network(c.port.Network)
		if ctx.Err() != nil || m.locate(sn, c.port.Network, c.sender.mac).node != m.Self {
			return
		}
		gateways := overlay.Gateways(nw)
		if nw.ServesIPv6() && !nw.NoGateway {
			gateways = append(gateways, state.Router6)
		}
		errs := []error{m.Ports.Learn(c.port.Port, c.sender.mac)}
		m.mu.Lock()
		outer := m.outer
		m.mu.Unlock()
		for _, p := range outer {
			if p.Network == nw.Name {
				errs = append(errs, m.Ports.Announce(p, c.sender.mac))
			}
		}
		if err := errors.Join(append(errs, m.Ports.Greet(c.port.Port, gateways))...); err != nil {
			m.Log.Debug("move not announced", "mac", c.sender.mac.String(), "err", err)
		}
		backoff.Sleep(ctx, pause)
	}
}
