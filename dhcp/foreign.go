package dhcp

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"nodenet/api"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// A DHCP server outside the cluster, most often the router's, shows itself in three ways: it broadcasts a reply, a
// client takes its offer, or it answers a probe. A probe is a DISCOVER that asks for a broadcast, so that all nodes see
// the answer. No REQUEST follows.

const (
	probeEvery = 30 * time.Second
	// A foreign server is gone after three probes without an answer, or when no client has had to do with it for
	// quietTime if it never answered one.
	probeSilence = 3*probeEvery + probeEvery/3
	quietTime    = 30 * time.Minute
	maxForeign   = 8 // of one LAN; any machine can make up more
)

// foreignServers are those of one LAN. The zero value is ready, and safe for concurrent use.
type foreignServers struct {
	mu   sync.Mutex
	seen map[netip.Addr]sighting // by server identifier
}

type sighting struct {
	at     time.Time
	probed bool // it has answered a probe
}

// note records a server, and reports whether it is new.
func (f *foreignServers) note(server netip.Addr, s sighting) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	was, known := f.seen[server]
	if !known && len(f.seen) >= maxForeign {
		return false
	}
	if f.seen == nil {
		f.seen = map[netip.Addr]sighting{}
	}
	f.seen[server] = sighting{s.at, s.probed || was.probed}
	return !known
}

// expire forgets the servers that have been silent for long, and returns them.
func (f *foreignServers) expire(now time.Time) (gone []netip.Addr) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for a, s := range f.seen {
		if silent := now.Sub(s.at); silent > quietTime || s.probed && silent > probeSilence {
			delete(f.seen, a)
			gone = append(gone, a)
		}
	}
	return gone
}

// list returns the servers, sorted. A node that has just joined may have been taken for one.
func (f *foreignServers) list(v *state.View, network string) []netip.Addr {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.DeleteFunc(slices.SortedFunc(maps.Keys(f.seen), netip.Addr.Compare),
		func(a netip.Addr) bool { return ofCluster(v, network, a) })
}

// clearsAfter says how long a server stays listed after it was turned off.
func (f *foreignServers) clearsAfter(server netip.Addr) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	silence := quietTime
	if f.seen[server].probed {
		silence = probeSilence
	}
	return fmt.Sprintf("this clears within about %.0f minutes after that server is off", silence.Minutes())
}

// ofCluster reports whether a server identifier is that of a node which serves a LAN.
func ofCluster(v *state.View, network string, server netip.Addr) bool {
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.ServesDHCP(network) && (n.Advertise == server ||
			slices.ContainsFunc(n.LANs, func(l state.LAN) bool { return l.Addr.Addr() == server })) {
			return true
		}
	}
	return false
}

// isProbe reports whether a message is a node's probe, or the answer to one. A probe has the MAC of a node's tunnels:
// with that of the bridge, some servers would shorten the host's own lease.
func isProbe(v *state.View, m *dhcpv4.DHCPv4) bool {
	for i := 0; v != nil && i < len(v.Nodes); i++ {
		if mac := v.Nodes[i].VTEPMAC; len(mac) > 0 && bytes.Equal(mac, m.ClientHWAddr) {
			return true
		}
	}
	return false
}

// prober returns the node that probes a LAN and records its events, or nil.
func prober(v *state.View, network string) *state.NodeView {
	if v == nil {
		return nil
	}
	return v.NodeByID(placement.Chosen(v, "dhcp/"+network, serves(network)))
}

// overhear looks at a message to a client.
func (l *listener) overhear(payload []byte) {
	if !l.scope.Load().Shared {
		return
	}
	// A server that only names boot files (proxy DHCP) offers no address.
	if m, err := dhcpv4.FromBytes(payload); err == nil && m.OpCode == dhcpv4.OpcodeBootReply &&
		addr4(m.YourIPAddr).IsValid() {
		l.sighted(m)
	}
}

// sighted notes the server that a message on the link names, unless it is a node.
func (l *listener) sighted(m *dhcpv4.DHCPv4) {
	s, sc, server := l.server, l.scope.Load(), addr4(m.ServerIdentifier())
	v := s.view.Load()
	if v == nil || !sc.Shared || !server.IsValid() || server == sc.Server || ofCluster(v, sc.Network, server) {
		return
	}
	if l.foreign.note(server, sighting{time.Now(), isProbe(v, m)}) {
		s.opt.Logger.Warn("another dhcp server answers", "network", sc.Network, "server", server)
		s.record(sc, api.Event{Text: foreignText(sc.Network, server), Failure: true})
	}
}

func foreignText(network string, server netip.Addr) string {
	return fmt.Sprintf("network %s: a DHCP server outside the cluster answers too: %s", network, server)
}

// record adds an event about a LAN to the history, on one of its nodes.
func (s *Server) record(sc *Scope, e api.Event) {
	if n := prober(s.view.Load(), sc.Network); n != nil && n.Self && s.opt.Record != nil {
		e.Kind, e.Subject = api.EventStatus, "dhcp"
		s.opt.Record(e)
	}
}

// probe asks the LAN for offers. Callers hold Server.mu.
func (l *listener) probe() {
	sc := l.scope.Load()
	n := prober(l.server.view.Load(), sc.Network)
	if n == nil || l.sock == nil || !sc.Shared {
		return
	}
	m, err := dhcpv4.NewDiscovery(n.VTEPMAC, dhcpv4.WithBroadcast(true))
	if err == nil {
		err = l.sock.broadcast(m)
	}
	if err != nil {
		l.server.opt.Logger.Debug("dhcp probe not sent", "network", sc.Network, "err", err)
	}
}

// watchForeign probes the LANs and forgets silent servers until ctx ends.
func (s *Server) watchForeign(ctx context.Context) {
	for reconcile.Sleep(ctx, probeEvery) {
		s.opt.Part.Do(func() { s.probeAll(time.Now()) })
	}
}

func (s *Server) probeAll(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.listeners {
		sc := l.scope.Load()
		for _, a := range l.foreign.expire(now) {
			s.record(sc, api.Event{Text: fmt.Sprintf("network %s: the DHCP server %s no longer answers", sc.Network, a)})
		}
		if n := prober(s.view.Load(), sc.Network); n != nil && n.Self {
			l.probe()
		}
	}
}
