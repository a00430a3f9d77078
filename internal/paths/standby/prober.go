package standby

import (
	"context"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"nodenet/internal/base/arp"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/paths/neighbor"
	"nodenet/internal/placement"
)

// roundTime is how long a probe of a kernel waits for the response.
const roundTime = 40 * time.Millisecond

// prober sends ARP requests or neighbour solicitations for a node's own address. Its kernel responds to them, also
// while the daemon is late, frozen or restarting. A prober is not safe for concurrent use.
//
// A missing response proves nothing by itself: this node may be cut off, or too late to read it. So the prober also
// probes references, which are other hosts on the LAN. Their responses arrive in order on the same socket, so once
// one is read, no earlier response of the target is still waiting.
type prober struct {
	link   neighbor.Link
	conn   neighbor.Socket
	target placement.Station

	references          atomic.Pointer[[]placement.Station]
	responded, attested chan struct{} // the target; a reference
	rounds              int
}

// outcome is the result of one round of probes.
type outcome uint8

const (
	noResponse   outcome = iota
	targetSilent         // only a reference responded
	targetResponds
)

func openProber(listen neighbor.Listener, link neighbor.Link, target placement.Station) (*prober, error) {
	p := &prober{link: link, target: target, responded: make(chan struct{}, 1), attested: make(chan struct{}, 1)}
	p.references.Store(&[]placement.Station{})
	conn, err := listen(link, neighbor.ProtoOf(target.Addr), p.receive)
	if err != nil {
		return nil, err
	}
	p.conn = conn
	return p, nil
}

// close does not wait: the kernel takes tens of milliseconds to release a packet socket.
func (p *prober) close() { go p.conn.Close() }

// receive notes responses. After an error there are none, not even of references, so nothing is concluded.
func (p *prober) receive(f neighbor.Frame, err error) {
	if err != nil {
		return
	}
	m, err := neighbor.Parse(&f)
	switch {
	case err != nil || m.Sender != m.Addr:
	case m.Sender == p.target.Addr:
		reconcile.Wake(p.responded)
	case slices.ContainsFunc(*p.references.Load(), func(r placement.Station) bool { return r.Addr == m.Sender }):
		reconcile.Wake(p.attested)
	}
}

// round probes the target and some references, and waits for the target for roundTime. With references, every other
// probe of the target is a broadcast, which finds it also after its MAC or its switch port has changed.
func (p *prober) round(ctx context.Context, references ...placement.Station) outcome {
	p.references.Store(&references)
	p.rounds++
	target := p.target
	if len(references) > 0 && p.rounds%2 == 0 {
		target.MAC = neighbor.MAC{}
	}
	if p.conn.Send(p.request(target)) == nil {
		for _, r := range references {
			_ = p.conn.Send(p.request(r)) // without its response, the round does not count
		}
	}
	select {
	case <-p.responded:
		return targetResponds
	case <-ctx.Done():
		return noResponse
	case <-time.After(roundTime):
	}
	attested := received(p.attested) // first, because the target's response comes before it
	switch {
	case received(p.responded):
		return targetResponds
	case attested:
		return targetSilent
	}
	return noResponse
}

func received(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// request asks for a station's address as a neighbour does: by unicast if its MAC is known.
func (p *prober) request(to placement.Station) neighbor.Frame {
	var own netip.Addr
	if i := slices.IndexFunc(p.link.Addrs, func(a netip.Prefix) bool { return a.Contains(to.Addr) }); i >= 0 {
		own = p.link.Addrs[i].Addr()
	}
	var f neighbor.Frame
	switch {
	case to.Addr.Is4() && own.IsValid():
		f = neighbor.ARPFrame(arp.Request(p.link.MAC, own, to.Addr), neighbor.Broadcast)
	case own.IsValid():
		f = neighbor.Solicitation(to.Addr, p.link.MAC, own)
	case to.Addr.Is6() && p.link.Local.IsValid():
		f = neighbor.Solicitation(to.Addr, p.link.MAC, p.link.Local)
	default:
		f = neighbor.ConflictProbe(to.Addr, p.link.MAC)
	}
	if neighbor.MAC(to.MAC).Unicast() {
		f.To = to.MAC
	}
	return f
}
