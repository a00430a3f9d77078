package mesh

import (
	"crypto/ed25519"
	"encoding/binary"
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/state"
	"nodenet/overlay/wireguard"
	"nodenet/spec"
)

const (
	// busyBytes between two polls are traffic of workloads. Membership and probes send less.
	busyBytes = 4096
	// lostBytes without an answer are more than keep-alives: a handshake has 148.
	lostBytes = 148
	busyTime  = 30 * time.Second
	// fewWatched is how many paths a node watches while it is short of CPU, when every path seems to lose packets.
	fewWatched = 2
	// mappingTime is for how long routers certainly keep an idle way open.
	mappingTime = 15 * time.Second
	// sessionTime is for how long WireGuard uses the keys of a handshake.
	sessionTime = 3 * time.Minute
)

// peer is another node. Mesh.mu guards it.
type peer struct {
	id      state.NodeID
	name    string
	signer  ed25519.PublicKey
	key     wireguard.Key
	rec     *state.WireGuard
	sync    uint16 // its port
	living  bool
	drained bool
	drainAt spec.Time
	proxy   netip.Addr     // its endpoint's address while it is relayed
	allowed []netip.Prefix // its sources: the tunnel address, and its blocks for package shortcut

	device     wireguard.Peer // as last read
	heard      time.Time      // when device.Received last grew
	unanswered int64          // bytes sent since
	sentAt     time.Time      // when device.Sent last grew
	busyUntil  time.Time
	reset      bool // its sessions are void
	resume     bool // it had a session before a reset
	hurried    bool // see stalled
	moved      bool // the device needs its endpoint

	way
	activity
}

func tunnelPrefix(n *state.NodeView) netip.Prefix {
	return netip.PrefixFrom(n.WireGuard.Addr, n.WireGuard.Addr.BitLen())
}

// missing returns the prefixes of a list that another one lacks.
func missing(list, other []netip.Prefix) (out []netip.Prefix) {
	for _, p := range list {
		if !slices.Contains(other, p) {
			out = append(out, p)
		}
	}
	return out
}

// endpoint is where WireGuard should send a peer's packets.
func (m *Mesh) endpoint(p *peer) netip.AddrPort {
	if p.direct.IsValid() {
		return p.direct
	}
	return netip.AddrPortFrom(p.proxy, m.wire.proxyPort())
}

// usable reports whether an endpoint may be tried. One in the cluster's ranges would put the tunnel inside itself
// (siderolabs/talos#14176).
func (m *Mesh) usable(e netip.AddrPort) bool {
	return state.IsEndpoint(e) && !spec.Within(e.Addr(), m.inner)
}

// configure takes the peers of a view. Of two nodes with one key, the one that the device has already stays.
func (m *Mesh) configure(in *input, have *wireguard.State) {
	v := in.view
	m.in, m.inner, m.copied = in, []netip.Prefix{v.Encryption.Range}, nil
	for i := range v.Networks {
		if n := &v.Networks[i]; !n.OnLAN() && !n.AddressesOnly {
			m.inner = append(m.inner, n.Ranges()...)
		}
	}
	holder := map[wireguard.Key]*state.NodeView{}
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if n.Self {
			m.inner = append(m.inner, n.ServiceRange, n.ServiceRange6)
			m.inner = append(m.inner, v.KubernetesRanges...)
		}
		if n.Self || n.WireGuard == nil || n.Refused() {
			continue
		}
		key := wireguard.Key(n.WireGuard.PublicKey)
		switch other := holder[key]; {
		case key == m.public || other != nil && !slices.Contains(have.Peers[key].Allowed, tunnelPrefix(n)):
			m.copied = append(m.copied, n.Name)
		case other != nil:
			m.copied, holder[key] = append(m.copied, other.Name), n
		default:
			holder[key] = n
		}
	}
	peers, byProxy := make(map[state.NodeID]*peer, len(holder)), make(map[netip.Addr]*peer, len(holder))
	for key, n := range holder {
		p := m.peers[n.ID]
		if p == nil || p.key != key {
			p = m.newPeer(n, key, have)
		}
		m.update(p, n)
		p.allowed = []netip.Prefix{tunnelPrefix(n)}
		for _, b := range v.ShortcutBlocks(n) {
			p.allowed = append(p.allowed, b.Prefix)
		}
		peers[n.ID], byProxy[p.proxy] = p, p
	}
	m.peers, m.byProxy = peers, byProxy
	m.rankRelays()
}

func (m *Mesh) newPeer(n *state.NodeView, key wireguard.Key, have *wireguard.State) *peer {
	const first, count = 127<<24 | 128<<16, 1<<23 - 2
	m.proxies = m.proxies%count + 1
	p := &peer{id: n.ID, key: key, rec: n.WireGuard, device: have.Peers[key],
		proxy: netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, first+m.proxies)))}
	if m.usable(p.device.Endpoint) { // from before this daemon started
		p.presume(p.device.Endpoint)
	}
	return p
}

// update takes what a peer's records say now.
func (m *Mesh) update(p *peer, n *state.NodeView) {
	was, now := p.rec, n.WireGuard
	back := n.State.Living() && !p.living
	p.name, p.signer, p.rec, p.sync, p.living = n.Name, n.PublicKey, now, n.SyncAt(), n.State.Living()
	p.drained, p.drainAt = n.Drained(), n.DrainedSince()
	p.reset = p.reset || was.Session != now.Session
	if back {
		p.lost = time.Time{}
		p.fault(time.Now())
	}
	if was.Port != now.Port || !slices.Equal(was.Local, now.Local) || !slices.Equal(was.Public, now.Public) ||
		was.Session != now.Session {
		p.searchAgain()
	}
	if was.Port != now.Port && p.direct.IsValid() { // nothing listens there any more
		p.abandon()
	}
}

// follow compares the device with the view, learns from its counters and endpoints, and returns what to change.
func (m *Mesh) follow(in *input, have *wireguard.State, clients []Client) (changes []wireguard.Change) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.in == nil || !m.in.same(in) {
		m.configure(in, have)
	}
	m.in = in
	now, wanted := time.Now(), make(map[wireguard.Key]bool, len(m.peers))
	var added []wireguard.Change
	// add reports whether a peer is made anew. One that only gets other sources keeps its session.
	add := func(c wireguard.Change, reset bool) bool {
		wanted[c.Key] = true
		was, there := have.Peers[c.Key]
		if there && !reset {
			sources := wireguard.Change{Key: c.Key, Allow: missing(c.Allow, was.Allowed),
				Revoke: missing(was.Allowed, c.Allow)}
			if len(sources.Allow)+len(sources.Revoke) > 0 {
				added = append(added, sources)
			}
			return false
		}
		if there {
			changes = append(changes, wireguard.Change{Key: c.Key, Remove: true})
		}
		added = append(added, c)
		return true
	}
	for _, p := range m.peers {
		reset := p.reset || m.stalled(p, have.Peers[p.key], now)
		if !add(wireguard.Change{Key: p.key, Allow: p.allowed, Endpoint: m.endpoint(p)}, reset) {
			m.observe(p, have.Peers[p.key], now)
			continue
		}
		p.resume = now.Sub(p.device.Handshake) < sessionTime
		p.reset, p.device, p.unanswered, p.kicked, p.held = false, wireguard.Peer{}, 0, time.Time{}, nil
	}
	m.clients = map[wireguard.Key]wireguard.Peer{}
	for _, c := range clients {
		if !wanted[c.Key] && c.Key != m.public && !c.Allowed.Overlaps(in.view.Encryption.Range) {
			add(wireguard.Change{Key: c.Key, Allow: []netip.Prefix{c.Allowed}}, false)
			m.clients[c.Key] = have.Peers[c.Key]
		}
	}
	for key := range have.Peers {
		if !wanted[key] {
			changes = append(changes, wireguard.Change{Key: key, Remove: true})
		}
	}
	return append(changes, added...)
}

// stalled reports, once, that the first handshake was lost although there is a way. A new peer begins another one at
// once, and the old one only after five seconds. Only the node with the lower ID does this, so that they do not cross.
func (m *Mesh) stalled(p *peer, d wireguard.Peer, now time.Time) bool {
	works := p.working(now)
	p.hurried = p.hurried && d.Handshake.IsZero()
	if p.hurried || works == nil || !d.Handshake.IsZero() || d.Sent == 0 || m.o.Self > p.id || p.kicked.IsZero() {
		return false
	}
	p.hurried = min(now.Sub(p.kicked), now.Sub(works.since)) > tick+4*works.rtt && d.Received == 0
	return p.hurried
}

// observe learns from what the device says of a peer. WireGuard takes the source of a peer's last packet as its
// endpoint, so another endpoint than ours is news and no drift (squat/kilo#41).
func (m *Mesh) observe(p *peer, d wireguard.Peer, now time.Time) {
	sent, received := d.Sent-p.device.Sent, d.Received-p.device.Received
	lostBefore, again := p.unanswered >= lostBytes, d.Endpoint == p.device.Endpoint
	p.device, p.unanswered = d, p.unanswered+sent
	if sent > 0 {
		p.sentAt = now
	}
	if p.living {
		p.count(sent+received, now)
	}
	if received > 0 {
		p.heard, p.unanswered = now, 0
	}
	// The membership calls dead nodes all the time. They find this one when they come back.
	used := received >= busyBytes || p.living && sent+received >= busyBytes
	losing := p.living && lostBefore && p.unanswered >= lostBytes
	if m.backoff == 0 && (used || losing) || losing && m.watching < fewWatched {
		p.busyUntil, p.unanswered = now.Add(busyTime), 0
		m.watching++
	}
	switch {
	case p.moved || d.Endpoint == m.endpoint(p):
	case d.Endpoint.Addr() == p.proxy && d.Endpoint.Port() == m.wire.proxyPort():
		if p.sure(now) && m.watched(p, now) { // a late relayed packet has undone the switch
			p.moved, p.muted = true, now.Add(muteTime)
		} else {
			p.abandon()
		}
	case !m.usable(d.Endpoint):
		p.moved = true
	case !p.sure(now) || !m.watched(p, now):
		p.presume(d.Endpoint)
	case again: // it did not answer there
		p.moved = true
	default:
		m.ping(p, d.Endpoint, now)
	}
}
