package ipam

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Three nodes give out the addresses of an office LAN that are theirs. Each address is on
// the LAN, with the LAN's router as its gateway.
func TestNodesShareASegment(t *testing.T) {
	office := spec.Network{Name: "office", Prefix: pfx("192.168.1.0/24"), Overlay: spec.OverlayLAN, Bridge: "vmbr0",
		Gateway: ip("192.168.1.120"), NoGateway: true, First: ip("192.168.1.100"), Last: ip("192.168.1.199")}
	office.Complete()
	c := newCluster(t, 3)
	defer c.close()
	found(t, c.nodes[0], NetworkSpec(office))
	for _, n := range c.nodes {
		put(t, n.store, state.Put(state.Owner, state.KindNetwork, office.Name, office))
	}
	c.sync(t)
	given := map[netip.Addr]bool{}
	for full := 0; full < len(c.nodes); {
		full = 0
		for _, n := range c.nodes {
			r := req(office, fmt.Sprint("w", len(given)))
			g, err := attach(n.store, n.id, n.alloc.Allocate, r)
			if errors.Is(err, ErrNeedSpace) {
				if err = Grow(context.Background(), n.store, n.id, ringID, NetworkSpec(office), netip.Prefix{}, c); err != nil {
					full++
					continue
				}
				g, err = attach(n.store, n.id, n.alloc.Allocate, r)
			}
			if err != nil {
				t.Fatal(err)
			}
			if given[g.Addr] || g.Addr.Less(office.First) || office.Last.Less(g.Addr) || g.Addr == office.Gateway {
				t.Fatalf("%s was given out", g.Addr)
			}
			if g.Prefix != office.Prefix || g.Gateway != office.Gateway {
				t.Fatalf("%s has subnet %s and gateway %s", g.Addr, g.Prefix, g.Gateway)
			}
			given[g.Addr] = true
		}
	}
	if len(given) < 90 {
		t.Errorf("only %d of 99 addresses were given out", len(given))
	}
}
