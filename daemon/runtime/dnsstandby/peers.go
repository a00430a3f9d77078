package dnsstandby

import (
	"context"
	"net/netip"
	"sync/atomic"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/daemon/runtime/docker/dnsproxy"
)

const (
	// A peer has this long for a name of the cluster, and for one that it forwards.
	clusterTime = time.Second
	publicTime  = 2 * time.Second
	// nextPeerAfter is how long a query waits for one peer before it goes to the next one too.
	nextPeerAfter = 150 * time.Millisecond
)

// peers has the state of the fallback resolvers.
type peers struct {
	preferred atomic.Uint32 // the index of the last one that has responded
	silent    atomic.Bool   // none has responded in time, so queries do not wait for them
	probing   atomic.Bool
}

// askPeers returns the first response of a fallback resolver that has no error, or nil.
func (v *lastView) askPeers(ctx context.Context, q *wire.Msg, limit time.Duration) *wire.Msg {
	if v.peers.silent.Load() {
		v.probePeers()
		return nil
	}
	return v.race(ctx, q, limit)
}

// probePeers finds out in the background whether a peer is back.
func (v *lastView) probePeers() {
	if v.peers.probing.Swap(true) {
		return
	}
	v.work.Go(func() {
		defer v.peers.probing.Store(false)
		v.race(context.Background(), new(wire.Msg).SetQuestion(v.Zone()+".", wire.TypeSOA), clusterTime)
	})
}

func (v *lastView) race(ctx context.Context, q *wire.Msg, limit time.Duration) *wire.Msg {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	responses := make(chan *wire.Msg, len(v.Peers))
	first := int(v.peers.preferred.Load())
	for asked, failed := 0, 0; failed < len(v.Peers); {
		if asked < len(v.Peers) {
			at := (first + asked) % len(v.Peers)
			v.work.Go(func() { responses <- v.askPeer(ctx, at, q.Copy()) })
			asked++
		}
		select {
		case m := <-responses:
			if m != nil {
				return m
			}
			failed++
		case <-time.After(nextPeerAfter):
		}
	}
	v.peers.silent.Store(ctx.Err() != nil)
	return nil
}

func (v *lastView) askPeer(ctx context.Context, at int, q *wire.Msg) *wire.Msg {
	m := exchange(ctx, v.Peers[at], q)
	if m == nil || m.Rcode != wire.RcodeSuccess && m.Rcode != wire.RcodeNameError {
		return nil
	}
	v.peers.preferred.Store(uint32(at))
	v.peers.silent.Store(false)
	return m
}

func exchange(ctx context.Context, server netip.Addr, q *wire.Msg) *wire.Msg {
	m := dnsproxy.Ask(ctx, server, q, false)
	if m != nil && m.Truncated {
		return dnsproxy.Ask(ctx, server, q, true)
	}
	return m
}
