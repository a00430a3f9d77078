package flowcache

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/internal/paths"
)

// The packets that skip a tunnel differ from the kernel's in one way: they have no UDP checksum. Some NICs and
// middleboxes drop those. So a peer gets them only while it responds to probes without one.

const (
	proveEvery = time.Second
	// quietPeriod follows a loss, because probes may have passed by luck on one of several links.
	quietPeriod = 10 * time.Second
	// lossesToWarn are rounds in a row, so that congestion is no reason to warn.
	lossesToWarn = 3
)

// Prove sends probes to the tunnel of a peer, with and without a UDP checksum. It reports for each sort whether all were
// answered, within a second.
type Prove func(ctx context.Context, peer netip.Addr) (without, with bool)

// proof is what is known of the path to a peer.
type proof struct {
	used   time.Time
	losses int // rounds in a row in which only probes without a checksum were lost
	damper paths.Damper
}

// note takes in a round, and reports whether the path is proven.
func (p *proof) note(without, with bool) bool {
	switch {
	case without:
		p.losses = 0
		p.damper.Recover(proveEvery)
	case with:
		p.losses++
		if p.losses == 2 && p.damper.Tripped() {
			p.damper.Trip()
		}
		if p.losses >= 2 {
			p.damper.Prolong()
		}
	}
	return without && (!p.damper.Tripped() || p.damper.Good() >= p.damper.Period())
}

// prover keeps the map "peers". It is safe for concurrent use, but only one round may run at a time.
type prover struct {
	prove Prove

	mu     sync.Mutex
	proofs map[netip.Addr]*proof
}

// round probes the peers that the programs have used lately.
func (p *prover) round(ctx context.Context, k *kernel) error {
	used, err := k.peers()
	if err != nil {
		return err
	}
	var probing sync.WaitGroup
	defer probing.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	kept := map[netip.Addr]*proof{}
	for peer, lately := range used {
		known := p.proofs[peer]
		if known == nil {
			known = &proof{used: time.Now(), damper: paths.Damper{Base: quietPeriod}}
		}
		if lately {
			known.used = time.Now()
		}
		if time.Since(known.used) > linger {
			k.deletePeer(peer)
			continue
		}
		kept[peer] = known
		probing.Go(func() {
			without, with := p.prove(ctx, peer)
			p.mu.Lock()
			defer p.mu.Unlock()
			k.setPeer(peer, known.note(without, with))
		})
	}
	p.proofs = kept
	return nil
}

// err names a peer whose path loses packets without a checksum, or is nil.
func (p *prover) err() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, peer := range slices.SortedFunc(maps.Keys(p.proofs), netip.Addr.Compare) {
		if p.proofs[peer].losses >= lossesToWarn {
			return fmt.Errorf("UDP packets without a checksum do not reach %s", peer)
		}
	}
	return nil
}
