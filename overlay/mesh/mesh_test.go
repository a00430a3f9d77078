package mesh

import (
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/overlay/wireguard"
	"nodenet/test/harness/bubble"
)

func inWorld(t *testing.T, nodes int, test func(*testing.T, *world)) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, nodes)
		w.wantWay(3*time.Second, 0, 1, api.WayDirect)
		test(t, w)
		for _, n := range w.nodes {
			n.kill()
		}
		time.Sleep(time.Second) // for the last datagrams
	})
}

func TestRelayTakesOverAndGivesBack(t *testing.T) {
	inWorld(t, 3, func(_ *testing.T, w *world) {
		w.cutUDP(0, 1, true)
		w.wantWay(7*time.Second, 0, 1, api.WayRelayed)
		w.wantWay(0, 1, 0, api.WayRelayed)
		w.wantWay(time.Minute, 0, 2, api.WayDirect)
		w.cutUDP(0, 1, false)
		w.wantWay(7*time.Second, 0, 1, api.WayDirect)
		w.wantWay(0, 1, 0, api.WayDirect)
	})
}

// The daemon answers the probes, but WireGuard does not need it.
func TestDirectWayOutlivesADaemon(t *testing.T) {
	inWorld(t, 3, func(t *testing.T, w *world) {
		a, b := w.nodes[0], w.nodes[1]
		b.kill()
		for second := range 60 {
			if second == 40 {
				b.start()
			}
			time.Sleep(time.Second)
			for _, pair := range [][2]*testNode{{a, b}, {b, a}} {
				if p, _ := pair[0].peer(pair[1].public()); p.Endpoint.Addr() != pair[1].addr {
					t.Fatalf("after %d s node%d sends to %s", second, pair[0].index, p.Endpoint)
				}
			}
		}
		w.change(func() {
			if a.removed[b.public()]+b.removed[a.public()] > 0 {
				t.Error("a restart of the daemon has ended a session")
			}
		})
	})
}

// A device that begins anew has no sessions, and its clock may be behind its last handshake (opnsense/core#9181).
func TestPeersForgetADeviceThatBeginsAnew(t *testing.T) {
	inWorld(t, 2, func(t *testing.T, w *world) {
		a, b := w.nodes[0], w.nodes[1]
		w.change(func() { b.device = wireguard.State{Peers: map[wireguard.Key]wireguard.Peer{}} })
		w.wantWay(3*time.Second, 0, 1, api.WayDirect)
		w.wantWay(0, 1, 0, api.WayDirect)
		w.change(func() {
			if n := a.removed[b.public()]; n != 1 {
				t.Errorf("the peer was made anew %d times, want once", n)
			}
		})
	})
}

func TestClientWaitsForItsRules(t *testing.T) {
	inWorld(t, 2, func(t *testing.T, w *world) {
		n := w.nodes[0]
		c := Client{Key: wireguard.PrivateKey(keyOf(9)).PublicKey(), Allowed: netip.MustParsePrefix("10.95.0.7/32")}
		for _, step := range []struct {
			name string
			do   func()
			peer bool
		}{
			{name: "after a boot", do: func() { n.clients, n.unconfined = []Client{c}, true }},
			{name: "with its rules", do: func() { n.unconfined = false }, peer: true},
			{name: "while newer rules are late", do: func() { n.unconfined = true }, peer: true},
			{name: "removed", do: func() { n.clients = nil }},
		} {
			w.change(step.do)
			time.Sleep(3 * time.Second)
			if _, there := n.peer(c.Key); there != step.peer {
				t.Errorf("%s: it is a peer: %t, want %t", step.name, there, step.peer)
			}
		}
	})
}

// Other sources cost a peer neither its session nor a packet (cilium/cilium#34612).
func TestBlocksChangeOnlySources(t *testing.T) {
	inWorld(t, 3, func(t *testing.T, w *world) {
		a := w.nodes[0]
		b := w.nodes[1]
		c := w.nodes[2]
		block := state.Block{Network: "pods", Prefix: netip.MustParsePrefix("10.244.7.0/24")}
		for _, owner := range []*testNode{b, c, nil} {
			w.change(func() {
				for _, n := range w.nodes {
					n.blocks = nil
				}
				if owner != nil {
					owner.blocks = []state.Block{block}
				}
			})
			time.Sleep(3 * time.Second) // of virtual time
			for _, n := range []*testNode{b, c} {
				p, _ := a.peer(n.public())
				if slices.Contains(p.Allowed, block.Prefix) != (n == owner) || len(p.Allowed) == 0 {
					t.Errorf("node%d has the sources %v; it owns the block: %t", n.index, p.Allowed, n == owner)
				}
			}
		}
		w.change(func() {
			if len(a.removed) > 0 {
				t.Errorf("%d peers were made anew", len(a.removed))
			}
		})
	})
}

func TestLostFirstHandshakeIsRepeatedSoon(t *testing.T) {
	inWorld(t, 2, func(t *testing.T, w *world) {
		lower, higher := w.nodes[0], w.nodes[1]
		if lower.id > higher.id {
			lower, higher = higher, lower
		}
		w.change(func() { lower.loseHandshake, lower.device.Peers = true, map[wireguard.Key]wireguard.Peer{} })
		time.Sleep(3 * time.Second)
		if p, _ := lower.peer(higher.public()); p.Handshake.IsZero() {
			t.Errorf("no handshake yet: %+v, made anew %d times", p, lower.removed[higher.public()])
		}
	})
}

func TestEvictedNodeIsOut(t *testing.T) {
	inWorld(t, 3, func(t *testing.T, w *world) {
		w.change(func() { w.nodes[1].evicted = true })
		synctest.Wait()
		if _, there := w.nodes[0].peer(w.nodes[1].public()); there {
			t.Error("it is still a peer")
		}
		time.Sleep(15 * time.Second)
		if s, _ := w.nodes[1].mesh.Status(); s.Line().OK || !strings.Contains(s.Line().Error, "no path to node0") {
			t.Errorf("its status: %+v", s)
		}
	})
}

func TestCopiedKeyHarmsNobody(t *testing.T) {
	inWorld(t, 2, func(t *testing.T, w *world) {
		a, b := w.nodes[0], w.nodes[1]
		before, _ := a.peer(b.public())
		for i, key := range []wireguard.Key{b.public(), a.public()} {
			thief := other(i, netip.MustParseAddr("198.18.99.2"))
			thief.WireGuard.PublicKey = key[:]
			w.change(func() { w.others = append(w.others, thief) })
		}
		w.wantWay(10*time.Second, 0, 1, api.WayDirect)
		if now, _ := a.peer(b.public()); !reflect.DeepEqual(now, before) {
			t.Errorf("the peer has changed from %+v to %+v", before, now)
		}
		if s, _ := a.mesh.Status(); s.Line().OK || !strings.Contains(s.Line().Error, "other0") || !strings.Contains(s.Line().Error, "other1") {
			t.Errorf("status: %+v", s)
		}
	})
}

// siderolabs/talos#14176
func TestNoTunnelInsideTheTunnel(t *testing.T) {
	inWorld(t, 2, func(t *testing.T, w *world) {
		inside, outside := netip.MustParseAddr("240.1.2.3"), netip.MustParseAddr("198.18.99.2")
		w.change(func() { w.others = []state.NodeView{other(0, inside), other(1, outside)} })
		time.Sleep(10 * time.Second)
		w.change(func() {
			if w.sent[inside] > 0 || w.sent[outside] == 0 {
				t.Errorf("%d probes inside the tunnel and %d outside", w.sent[inside], w.sent[outside])
			}
		})
	})
}

// WireGuard follows a peer's packets. That is no drift (squat/kilo#41), but a late relayed packet is.
func TestEndpointThatWireGuardHasLearned(t *testing.T) {
	inWorld(t, 2, func(t *testing.T, w *world) {
		a, b := w.nodes[0], w.nodes[1]
		roam := func(to netip.AddrPort) {
			w.change(func() {
				p := a.device.Peers[b.public()]
				p.Endpoint = to
				a.device.Peers[b.public()] = p
			})
		}
		roam(netip.MustParseAddrPort("127.128.0.1:4000"))
		w.wantWay(2*time.Second, 0, 1, api.WayDirect)
		moved := netip.AddrPortFrom(netip.MustParseAddr("198.18.77.2"), testPort)
		b.kill()
		time.Sleep(5 * time.Second)
		roam(moved)
		time.Sleep(time.Minute)
		if p, _ := a.peer(b.public()); p.Endpoint != moved {
			t.Errorf("endpoint %s, want %s", p.Endpoint, moved)
		}
	})
}

func TestIdlePeersCostNoPackets(t *testing.T) {
	inWorld(t, 3, func(t *testing.T, w *world) {
		far := netip.MustParseAddr("198.18.99.2")
		w.change(func() {
			for i := range 2 * small {
				w.others = append(w.others, other(i, far))
			}
		})
		time.Sleep(time.Minute)
		a, busy := w.nodes[0], w.others[7]
		w.change(func() {
			if w.sent[far] > 0 {
				t.Errorf("%d packets to idle peers", w.sent[far])
			}
			key := wireguard.Key(busy.WireGuard.PublicKey)
			p := a.device.Peers[key]
			p.Sent += busyBytes
			a.device.Peers[key] = p
		})
		time.Sleep(20 * time.Second)
		if s, _ := a.mesh.Status(); s.Line().OK || !strings.Contains(s.Line().Error, "no path to other7,") {
			t.Errorf("status after packets to a peer were lost: %+v", s)
		}
	})
}

func TestOnlyThePeerCanAnswer(t *testing.T) {
	inWorld(t, 3, func(_ *testing.T, w *world) {
		a, b, c := w.nodes[0], w.nodes[1], w.nodes[2]
		w.cutUDP(0, 1, true)
		w.wantWay(7*time.Second, 0, 1, api.WayRelayed)
		from := netip.AddrPortFrom(c.addr, testPort)
		for _, forged := range []struct {
			signer *testNode
			nonce  uint64
		}{{c, 1}, {b, 2}} { // another node's signature; an answer to no ping
			a.mesh.mu.Lock()
			a.mesh.peers[b.id].probes[1] = probe{from, time.Now()}
			a.mesh.mu.Unlock()
			pong := message{Kind: kindPong, From: b.id, To: a.id, Nonce: forged.nonce}
			a.mesh.received(datagram{local: netip.AddrPortFrom(a.addr, testPort), remote: from, data: pong.seal(forged.signer.key)})
			w.wantWay(100*time.Millisecond, 0, 1, api.WayRelayed)
		}
	})
}

// FuzzMessage signs whatever it gets, as a broken member would, and sends it both ways.
func FuzzMessage(f *testing.F) {
	from, to := idOf(keyOf(1)), idOf(keyOf(0))
	for k := range kindGo + 2 {
		body, _ := state.Encode(message{Kind: k, From: from, To: to, Nonce: 1, Round: 255,
			Endpoints: []netip.AddrPort{{}, netip.MustParseAddrPort("127.0.0.1:1"), netip.MustParseAddrPort("[2001:db8::1]:7")}})
		f.Add(body)
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		inWorld(t, 2, func(t *testing.T, w *world) {
			a, b := w.nodes[0], w.nodes[1]
			for _, packet := range [][]byte{body, signed(b.key, body)} {
				a.mesh.relayed(b.id, b.id, packet)
				a.mesh.received(datagram{local: netip.AddrPortFrom(a.addr, testPort),
					remote: netip.AddrPortFrom(b.addr, testPort), data: packet})
			}
			w.wantWay(3*time.Second, 0, 1, api.WayDirect)
			w.change(func() {
				for addr := range w.sent {
					if !addr.IsGlobalUnicast() || state.DefaultTunnelRange.Contains(addr) {
						t.Errorf("a probe went to %s", addr)
					}
				}
			})
		})
	})
}
