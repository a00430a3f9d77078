package gossip

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"nodenet/gossip/identity"
	"nodenet/gossip/jointoken"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
)

// maxOwnSeeds bounds the addresses in a token.
const maxOwnSeeds = 8

// IssueTokenFor makes a credential with which up to uses nodes join the cluster. It can be
// redeemed at this node only, until expires (by this node's clock); a restart
// does not lose it, retiring the secret that it was made with voids it. ttl 0 means one hour; more than 30
// days is an error. Unless host is empty, this node connects to the new one there; see reversejoin.go.
func (g *Gossip) IssueTokenFor(host string, ttl time.Duration, uses int) (token string, expires time.Time, err error) {
	draft := jointoken.Token{ClusterID: g.Cluster().ID, CA: identity.CAHash(g.keeper.Held().CAs[0]),
		Ports: g.Cluster().Ports}
	if host == "" {
		draft.Seeds = g.ownSeeds()
	} else {
		draft.Dial, draft.Issuer = hostPort(host, g.o.SyncPort), g.self
	}
	t, expires, err := g.tokens.Issue(draft, ttl, uses)
	if err != nil {
		return "", time.Time{}, err
	}
	reconcile.Wake(g.wakeJoiner)
	g.log.Info("join token issued", "id", state.TokenID(t.ID).Key, "expires", expires, "uses", uses)
	return t.String(), expires, nil
}

// ownSeeds returns the addresses at which a new node may find this one. The first is where
// peers are connected, if there are any.
func (g *Gossip) ownSeeds() (out []string) {
	out = g.publicSeeds()
	var addrs []netip.Addr
	if g.o.Reachable != nil {
		addrs = g.o.Reachable()
	}
	g.mu.Lock()
	port, at := cmp.Or(g.syncPort, g.o.SyncPort), len(addrs)
	if g.cluster.Addr == g.advertise {
		at = 0
	}
	addrs = slices.Insert(addrs, at, g.advertise)
	g.mu.Unlock()
	for _, a := range addrs {
		if s := netip.AddrPortFrom(a, port).String(); len(out) < maxOwnSeeds && !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	return out
}

// seeds returns what a new node joins by: where it has found this one, and a few others.
func (g *Gossip) seeds(found netip.Addr) []string {
	g.mu.Lock()
	port := cmp.Or(g.syncPort, g.o.SyncPort)
	g.mu.Unlock()
	out := []string{netip.AddrPortFrom(found, port).String()}
	for _, a := range slices.Concat(g.publicSeeds(), g.peerAddrs()) {
		if e, err := netip.ParseAddrPort(a); len(out) < 5 && (err != nil || g.outside(e.Addr()).IsValid()) &&
			!slices.Contains(out, a) {
			out = append(out, a)
		}
	}
	return out
}
