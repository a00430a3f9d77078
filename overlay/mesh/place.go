package mesh

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"net/netip"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/base/backoff"
	"nodenet/internal/state"
	"nodenet/overlay/relay"
)

const (
	ownRelays = 2
	// relayPool is among how many members the nodes behind routers choose. A sender needs a connection to a relay of
	// each of its peers, so there must be few.
	relayPool = 8
	maxTries  = 4 // connections to relays that are attempted at once
	// A node behind a router takes one of these ports. With the same port, the router would map several nodes
	// unpredictably (netbirdio/netbird#2703). They lie below node ports and the kernel's own.
	firstHiddenPort, hiddenPorts = 20000, 10000
	// locateTime is enough to connect to a relay, and for its attempt to connect back.
	locateTime = 5 * time.Second
)

// place is where this node is in the network, as its relays see it.
type place struct {
	port      uint16 // that WireGuard should have; 0: not known yet
	listening uint16 // that it has
	session   uint64
	nat       bool
	reached   []netip.AddrPort // endpoints on routers to which relays could connect
	settled   bool             // a relay has checked that since the daemon started
	noUDP     bool             // relays answer by TCP alone
	local     []netip.Addr
	public    []netip.AddrPort // those of the Nodefile, and reached
	mapped    []netip.AddrPort // WireGuard's port, as relays see it

	ranked []*peer               // members that may be relays, the best first
	relays []state.NodeID        // that this node is connected to
	wanted map[state.NodeID]bool // relays, and those that are tried
}

// mayPunch reports whether the endpoints are known, and will stay.
func (p *place) mayPunch() bool {
	return !p.nat || p.settled && p.port == p.listening && len(p.mapped) > 0
}

// endpoints are those that a peer cannot know from the record.
func (p *place) endpoints() []netip.AddrPort {
	out := slices.Concat(p.mapped, p.public)
	for _, a := range p.local {
		if !p.nat || a.Is6() {
			out = append(out, netip.AddrPortFrom(a, p.listening))
		}
	}
	return out[:min(len(out), maxTold)]
}

// formerPlace is the place in this node's record, which counts until relays say otherwise.
func (m *Mesh) formerPlace(in *input) place {
	self := in.view.NodeByID(m.o.Self)
	if self == nil || self.WireGuard == nil {
		return place{port: m.o.SyncPort}
	}
	w := self.WireGuard
	p := place{port: m.o.SyncPort, session: w.Session, nat: w.NAT}
	if len(in.host.Endpoints)+len(in.host.Names) > 0 { // without a relay, nothing would ever remove a former one
		return p
	}
	if p.reached = w.Public; w.Hidden() {
		p.port = w.Port
	}
	return p
}

// listened takes the result of setting the port. A node behind a router tries the next one after a failure.
func (m *Mesh) listened(err error) {
	p := &m.place
	switch {
	case err != nil && p.port != m.o.SyncPort:
		p.port = firstHiddenPort + (p.port+1)%hiddenPorts
	case err == nil && p.listening != p.port:
		moved := p.listening != 0
		p.listening, p.mapped = p.port, nil
		for _, x := range m.peers {
			if moved && x.direct.IsValid() {
				x.abandon()
			}
			x.searchAgain()
		}
	}
}

// dialable returns where to connect to a relay.
func (m *Mesh) dialable(p *peer) []netip.AddrPort {
	return slices.DeleteFunc(m.withNames(p, p.rec.Dialable(p.sync)), func(e netip.AddrPort) bool { return !m.usable(e) })
}

// withNames adds the endpoints to which a peer's DNS names resolve here.
func (m *Mesh) withNames(p *peer, known []netip.AddrPort) []netip.AddrPort {
	for i := 0; m.o.Resolve != nil && i < len(p.rec.Names); i++ {
		for _, e := range m.o.Resolve(p.rec.Names[i]) {
			if !slices.Contains(known, e) {
				known = append(known, e)
			}
		}
	}
	return known
}

// isPublic reports whether nodes at any site may be able to connect to a peer.
func (p *peer) isPublic() bool {
	return len(p.rec.Public)+len(p.rec.Names) > 0 || !p.rec.NAT && slices.ContainsFunc(p.rec.Local, func(a netip.Addr) bool {
		return !a.IsPrivate() && !sharedSpace.Contains(a)
	})
}

// sharedSpace is for the inside of providers (RFC 6598), and Tailscale uses it.
var sharedSpace = netip.MustParsePrefix("100.64.0.0/10")

// rankRelays orders the members that may be relays: living before dead ones, public before private ones, drained
// ones last among those (see state.DrainedLast), and then differently on each node, which spreads the load.
func (m *Mesh) rankRelays() {
	class := func(p *peer) (n int) {
		if !p.living {
			n += 4
		}
		if !p.isPublic() {
			n += 2
		}
		if p.drained {
			n++
		}
		return n
	}
	better := func(a, b *peer) int { return cmp.Or(class(a)-class(b), cmp.Compare(b.drainAt, a.drainAt)) }
	var all []*peer
	for _, p := range m.peers {
		if !p.rec.Hidden() {
			all = append(all, p)
		}
	}
	slices.SortFunc(all, func(a, b *peer) int { return cmp.Or(better(a, b), cmp.Compare(a.id, b.id)) })
	mixed := all
	if m.place.nat {
		mixed = all[:min(len(all), relayPool)]
	}
	order := make(map[*peer]uint64, len(mixed))
	for _, p := range mixed {
		// A large cluster keeps its relays: each new node would otherwise make some others rewrite their records.
		if !m.large() || !slices.Contains(m.place.relays, p.id) {
			order[p] = m.spread(p.id)
		}
	}
	slices.SortStableFunc(mixed, func(a, b *peer) int { return cmp.Or(better(a, b), cmp.Compare(order[a], order[b])) })
	m.place.ranked = all
}

// spread is a number that is unrelated for each pair of nodes.
func (m *Mesh) spread(id state.NodeID) uint64 {
	sum := sha256.Sum256([]byte(m.o.Self + id))
	return binary.BigEndian.Uint64(sum[:])
}

// chooseRelays keeps connections to the best two members that answer.
func (m *Mesh) chooseRelays() {
	at := &m.place
	var relays []state.NodeID
	at.wanted = map[state.NodeID]bool{}
	tried, pending, public := 0, 0, false
	for _, p := range at.ranked {
		if len(relays) == ownRelays || public && !p.isPublic() { // other sites could not use it
			break
		}
		if p.drained && len(relays) > 0 { // it serves only until a better one is connected
			break
		}
		if _, connected := m.hub.Place(p.id); connected {
			relays, at.wanted[p.id], public = append(relays, p.id), true, public || p.isPublic()
		} else if tried < small && len(relays)+pending < ownRelays+min(tried, maxTries-ownRelays) {
			tried, at.wanted[p.id] = tried+1, true
			if !m.hub.Connect(m.ctx, p.id, m.dialable(p)) {
				pending++
			}
		}
	}
	slices.Sort(relays)
	at.relays = relays
}

// relayPace returns how soon the loss of a connection to a relay must be noticed.
func (m *Mesh) relayPace(now time.Time) relay.Pace {
	switch {
	case m.resting(now):
		return relay.Slow
	case m.place.nat || !m.large():
		return relay.Quick
	}
	return relay.ByUse
}

// Relies reports whether packets of this node may need another as their relay, and whether a third that is not
// drained is as easy to reach.
func (m *Mesh) Relies(id state.NodeID) (needs, spare bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r, now := m.peers[id], time.Now()
	if r == nil || !slices.Contains(m.place.relays, id) {
		return false, false
	}
	for _, p := range m.peers {
		if p == r || !p.living {
			continue
		}
		kind := m.kindOf(p, now)
		needs = needs || kind == api.WayRelayed || kind == api.WayIdle && !p.direct.IsValid()
		spare = spare || !p.drained && !p.rec.Hidden() && (p.isPublic() || !r.isPublic())
	}
	return needs, spare
}

// locate learns from the relays whether this node is behind a router, and chooses the port.
func (m *Mesh) locate() {
	at, now := &m.place, time.Now()
	var nat, checked, udp, tcp bool
	var reached, mapped []netip.AddrPort
	for _, id := range at.relays {
		p := m.peers[id]
		seen, _ := m.hub.Place(id)
		nat, checked = nat || seen.Translated, checked || seen.Checked && seen.Translated
		if e := netip.AddrPortFrom(seen.Seen, m.o.SyncPort); seen.Translated && seen.Reached && m.usable(e) &&
			!slices.Contains(reached, e) {
			reached = append(reached, e)
		}
		if p.seen.IsValid() && !slices.Contains(mapped, p.seen) {
			mapped = append(mapped, p.seen)
		}
		udp = udp || p.direct.IsValid()
		tcp = tcp || p.around.answers(now, giveUp) && now.Sub(p.around.since) > giveUp
	}
	if len(at.relays) > 0 {
		was := at.nat
		if at.nat, at.noUDP = nat, tcp && !udp; checked || !nat {
			at.reached, at.settled = reached, true
		}
		if was != nat {
			m.rankRelays()
		}
	}
	if !slices.Equal(mapped, at.mapped) && len(mapped) > 0 {
		m.faultAll(now)
		for _, p := range m.peers {
			p.searchAgain()
		}
	}
	at.mapped, at.public, at.local = mapped, nil, nil
	for _, e := range slices.Concat(m.in.host.Endpoints, at.reached) {
		if !slices.Contains(at.public, e) {
			at.public = append(at.public, e)
		}
	}
	for _, a := range m.in.host.Addrs {
		if len(at.local) < state.MaxEndpoints && m.usable(netip.AddrPortFrom(a, at.port)) && !slices.Contains(at.local, a) {
			at.local = append(at.local, a)
		}
	}
	switch {
	case !m.hidden():
		at.port = m.o.SyncPort
	case at.settled && at.port == m.o.SyncPort:
		at.port = firstHiddenPort + uint16(m.spread("")%hiddenPorts)
	}
}

// hidden reports whether nodes at other sites cannot begin a connection to this one, as far as is known.
func (m *Mesh) hidden() bool { return m.place.nat && len(m.place.public)+len(m.in.host.Names) == 0 }

// Hidden reports whether this node is behind NAT without a forwarded port. Relays tell that a moment after a start or
// a join, so it waits for them, at most for locateTime. Encryption must be on.
func (m *Mesh) Hidden(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, locateTime)
	defer cancel()
	for {
		m.mu.Lock()
		running := m.in != nil && m.record != nil
		hidden := running && m.hidden()
		known := running && (m.place.settled || !slices.ContainsFunc(m.place.ranked, func(p *peer) bool { return p.living }))
		m.mu.Unlock()
		if known || !backoff.Sleep(ctx, tick/10) {
			return hidden
		}
	}
}

// describe returns this node's record. Its tunnel address is the one that it has, or the first that is free.
func (m *Mesh) describe() *state.WireGuard {
	at, key := &m.place, m.public
	w := &state.WireGuard{PublicKey: key[:], Port: at.listening, Local: at.local, NAT: at.nat, Relays: at.relays,
		Public: at.public[:min(len(at.public), state.MaxEndpoints)], Session: at.session, Names: m.in.host.Names}
	v := m.in.view
	if self := v.NodeByID(m.o.Self); self != nil && self.WireGuard != nil {
		w.Addr = self.WireGuard.Addr
		return w
	}
	for _, w.Addr = range state.TunnelAddrs(m.o.Self, v.Encryption.Range) {
		if !slices.ContainsFunc(v.Nodes, func(n state.NodeView) bool { return n.WireGuard != nil && n.WireGuard.Addr == w.Addr }) {
			break
		}
	}
	return w
}
