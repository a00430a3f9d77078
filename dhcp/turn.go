package dhcp

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"nodenet/internal/state"
)

// All servers of a LAN receive a client's broadcast. Each orders them alike, by its view and without a message:
//
//	first try    the first server answers
//	second try   the first two, because the first may be dead or out of addresses
//	later        all
//
// So a client gets one offer, and need not wait until gossip has noticed a death. If views differ, two servers answer.
// That is safe: each gives out addresses of its own part only (ipam/lan.go).

const (
	// sameTry is how long copies of one message may take to arrive, such as by two relays.
	sameTry = 500 * time.Millisecond
	// longestPause is above that between two tries of a client: 64 s (RFC 2131 §4.1).
	longestPause = 70 * time.Second
	maxAskers    = 1 << 15 // bounds the memory that made-up clients can take
)

// turns decides which requests on a LAN this node answers. The zero value is ready, and safe for concurrent use.
type turns struct {
	mu             sync.Mutex
	recent, before map[asker]tries // the older map is dropped when the recent one is full or old
	since          time.Time       // of recent
}

// asker is a client with a type of message.
type asker struct {
	client clientKey
	kind   dhcpv4.MessageType
}

// tries counts the messages of one exchange.
type tries struct {
	count int
	last  time.Time
	of    round
}

// round is what stays the same during an exchange. The tries are counted from 1 again when it changes.
type round struct {
	expires int64        // of the client's lease. It changes when some server has answered
	first   state.NodeID // server. It changes when that one is missed, and the next has had no try as the first
}

// mine reports whether this node answers a message to all servers. v is nil before the first view.
func (t *turns) mine(v *state.View, sc *Scope, l *LeaseTable, m *dhcpv4.DHCPv4) bool {
	if v == nil || len(v.Nodes) < 2 {
		return true
	}
	c, now := clientOf(m, sc), l.now()
	k := keyOf(sc.Network, c)
	l.mu.Lock()
	lease := l.previous(l.store.Snapshot(), c, k, now)
	l.mu.Unlock()
	servers := order(v, sc.Network, c, lease, now)
	place := slices.IndexFunc(servers, func(n *state.NodeView) bool { return n.Self })
	if place <= 0 {
		return true
	}
	r := round{first: servers[0].ID}
	if lease != nil {
		r.expires = lease.Expires
	}
	try := t.count(asker{k, m.MessageType()}, r, now)
	return place < try || try > 2
}

// count notes a message, and returns which try of the client it is, from 1.
func (t *turns) count(a asker, r round, now time.Time) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.recent == nil || len(t.recent) >= maxAskers || now.Sub(t.since) > longestPause {
		t.recent, t.before, t.since = map[asker]tries{}, t.recent, now
	}
	x, ok := t.recent[a]
	if !ok {
		x = t.before[a]
	}
	switch pause := now.Sub(x.last); {
	case pause > longestPause || x.of != r:
		x = tries{1, now, r}
	case pause >= sameTry:
		x.count, x.last = x.count+1, now
	}
	t.recent[a] = x
	return x.count
}

// order returns the living servers of a LAN in the order in which they answer a client. lease may be nil.
func order(v *state.View, network string, c Client, lease *state.LeaseValue, now time.Time) []*state.NodeView {
	mac := c.MAC.String()
	list := v.Ranked(network+"/"+mac, serves(network))
	homes := v.AttachedAt(network, mac)
	for _, first := range []func(*state.NodeView) bool{
		// Its bridge must know the lease before the workload sends.
		func(n *state.NodeView) bool { return slices.Contains(homes, n.ID) },
		// No other node can give the machine its old address again.
		func(n *state.NodeView) bool { return lease != nil && !live(lease, now) && hasBlock(n, lease) },
		func(n *state.NodeView) bool { return lease != nil && lease.Server == n.ID && !n.Drained() },
	} {
		if i := slices.IndexFunc(list, first); i >= 0 {
			n := list[i]
			return slices.Insert(slices.Delete(list, i, i+1), 0, n)
		}
	}
	return list
}

// serves selects the living servers of a LAN.
func serves(network string) func(*state.NodeView) bool {
	return func(n *state.NodeView) bool { return n.Available() && n.ServesDHCP(network) }
}

// hasBlock reports whether the address of a lease is in a block of a node.
func hasBlock(n *state.NodeView, l *state.LeaseValue) bool {
	return slices.ContainsFunc(n.Blocks, func(b state.Block) bool {
		return b.Network == l.Network && b.Prefix.Contains(l.Addr)
	})
}

// toAll reports whether a message wants an answer, and is for no server in particular. dst is the address of its
// packet. A relay sends a copy of a broadcast to each server.
func toAll(m *dhcpv4.DHCPv4, sc *Scope, dst netip.Addr) bool {
	switch m.MessageType() {
	case dhcpv4.MessageTypeDiscover, dhcpv4.MessageTypeInform:
	case dhcpv4.MessageTypeRequest:
		if addr4(m.ServerIdentifier()).IsValid() {
			return false
		}
	default:
		return false
	}
	link := sc.subnet(dst).Prefix
	return addr4(m.GatewayIPAddr).IsValid() || dst == everybody || link.IsValid() && !link.Contains(dst.Next())
}

var everybody = netip.AddrFrom4([4]byte{255, 255, 255, 255})

// others names the other servers of a LAN for the status, each with the reason why it does not answer.
func others(v *state.View, network string) (names []string) {
	if v == nil {
		return nil
	}
	for i := range v.Nodes {
		switch n := &v.Nodes[i]; {
		case n.Self || !n.ServesDHCP(network):
		case !n.Available():
			names = append(names, n.Name+" ("+n.State.String()+")")
		case n.Drained():
			names = append(names, n.Name+" (drained)")
		default:
			names = append(names, n.Name)
		}
	}
	return names
}
