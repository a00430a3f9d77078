package mesh

import (
	"testing"
	"time"

	"nodenet/api"
)

// atHome puts the second node behind NAT, and waits until its paths are idle.
func (w *world) atHome() (vps, home *testNode) {
	vps, home = w.nodes[0], w.nodes[1]
	home.kill()
	w.change(func() { home.translated = true })
	home.start()
	w.wantWay(2*busyTime, 0, 1, api.WayDirect)
	return vps, home
}

// datagrams returns how many a node gets in a minute in which it sends and receives some bytes a second.
func (w *world) datagrams(n, peer *testNode, bytes int64) (count int) {
	w.change(func() { count = -w.sent[n.addr] })
	for range 60 {
		// Not at the instant of a poll: chance would decide whether that one or the next counts the bytes.
		time.Sleep(tick / 5)
		n.carry(peer, bytes, bytes)
		time.Sleep(time.Second - tick/5)
	}
	w.change(func() { count += w.sent[n.addr] })
	return count
}

func (n *testNode) carry(peer *testNode, sent, received int64) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	p := n.device.Peers[peer.public()]
	p.Sent, p.Received = p.Sent+sent, p.Received+received
	n.device.Peers[peer.public()] = p
}

func TestIdlePathThroughNAT(t *testing.T) {
	inWorld(t, 2, func(t *testing.T, w *world) {
		time.Sleep(2 * busyTime)
		if n := w.datagrams(w.nodes[1], w.nodes[0], 0); n < 55 || w.nodes[0].mesh.Quiet(w.nodes[1].id) {
			t.Errorf("without NAT: %d pings and pongs a minute, or the peer is quiet", n)
		}
		vps, home := w.atHome()
		if n := w.datagrams(home, vps, 0); n < 12 || n > 15 || !vps.mesh.Quiet(home.id) || !home.mesh.Quiet(vps.id) {
			t.Errorf("idle: %d pings and pongs a minute, want 12 to 15, and quiet peers", n)
		}
		if n := w.datagrams(home, vps, 200); n < 28 {
			t.Errorf("in use: %d pings and pongs a minute, want one each two seconds", n)
		}
	})
}

func TestLostPacketEndsTheRest(t *testing.T) {
	inWorld(t, 2, func(t *testing.T, w *world) {
		vps, home := w.atHome()
		w.cutUDP(0, 1, true)
		vps.carry(home, 144, 0) // a visitor's SYN
		time.Sleep(4 * time.Second)
		if vps.mesh.Quiet(home.id) {
			t.Error("the peer is still quiet")
		}
		w.wantWay(4*time.Second, 0, 1, api.WayRelayed)
		w.wantWay(5*time.Second, 1, 0, api.WayRelayed)
		time.Sleep(10 * time.Minute)
		w.cutUDP(0, 1, false)
		w.wantWay(idleSearch+time.Second, 0, 1, api.WayDirect)
	})
}
