package gossip

import (
	"net/netip"
	"testing"
)

func TestLinkEndsWithItsTunnel(t *testing.T) {
	virtual(t, func(t *testing.T, l *lab) {
		ns := l.secretCluster(3)
		a, b, c := ns[0], ns[1], ns[2]
		l.equal(ns...)
		eventually(t, "links", func() bool { return a.link(b.id.ID) != nil && a.link(c.id.ID) != nil })
		inside := a.link(b.id.ID)
		a.tunnels.Store(&tunnels{within: netip.PrefixFrom(inside.remote(), 32)})
		a.readTunnels() // encryption is off
		select {
		case <-inside.closed:
		default:
			t.Fatal("the link through the tunnel stays open")
		}
		eventually(t, "a new link", func() bool { now := a.link(b.id.ID); return now != nil && now != inside })
	})
}
