package tunnel

import (
	"context"
	"net/netip"
)

// checksumBurst has several source ports, which may take different links of a bond.
var checksumBurst = burst{probes: 4, wait: answerTime / 2}

// CompareChecksums reports whether the tunnel to an underlay address answers all probes without a UDP checksum, and
// whether it answers all with one. Those are sent only if the others fail. It takes at most a second.
func (p *Prober) CompareChecksums(ctx context.Context, remote netip.Addr) (without, with bool) {
	way, found := p.tunnelTo(remote)
	if !found {
		return false, false
	}
	passes := func(noChecksum bool) bool {
		way.noChecksum = noChecksum
		got, err := p.wire.burst(ctx, &way, checksumBurst)
		return err == nil && got.answered == got.sent
	}
	if passes(true) {
		return true, true
	}
	return false, passes(false)
}

func (p *Prober) tunnelTo(remote netip.Addr) (Way, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, w := range p.ways {
		if w.Remote == remote && w.Port != 0 && !w.Encrypted {
			return w, true
		}
	}
	return Way{}, false
}
