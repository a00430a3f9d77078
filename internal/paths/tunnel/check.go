package tunnel

import (
	"context"
	"sync"
	"time"

	"nodenet/internal/paths/synprobe"
)

// Sizes of bursts, in probes.
const (
	shortBurst = 8  // finds out whether anything is lost
	faultBurst = 32 // finds out whether a fault lasts
	longBurst  = 64 // measures the loss

	// burstGap spreads the longer bursts, or one full queue would drop many probes.
	burstGap = 5 * time.Millisecond
	// burstWait and four round trips are how long a burst waits for responses, up to answerTime.
	burstWait = 250 * time.Millisecond
)

// burst is a series of small probes, each from another source port, so that they take all links of a bond or of ECMP.
type burst struct {
	probes int
	gap    time.Duration
	wait   time.Duration // after the last probe
}

func newBurst(w *Way, probes int, rtt time.Duration) burst {
	b := burst{probes: probes, wait: min(burstWait+4*rtt, answerTime)}
	// WireGuard in user space sends packets that wait together as one unit (UDP GSO), which a virtual switch drops whole.
	if probes > shortBurst || w.Encrypted {
		b.gap = burstGap
	}
	return b
}

// Witnesses are TCP ports of another node. Its kernel responds there, even while its daemon is frozen or stopped.
type Witnesses struct {
	DataPath  []synprobe.Target // packets reach them as they reach its workloads
	Workloads bool              // some of those are workloads; a firewall may hide the others
	Sync      []synprobe.Target // its daemon listens there
}

// check sends a burst by a path without a fault. If nothing returns, it finds out whether the path is the cause:
//
//	data path  sync port  daemon    cause
//	responds   any        any       the daemon, which is late, starting or too old
//	silent     open       responds  the path: it drops the packets of workloads
//	silent     open       silent    unknown: a firewall may hide the data path of a frozen daemon
//	silent     closed     any       the path if the node has workloads: a firewall rejects the packets
//	silent     silent     any       the path
//
// answered says whether earlier bursts were.
func (p *Prober) check(ctx context.Context, w *Way, b burst, answered bool) observation {
	s, err := p.wire.burst(ctx, w, b)
	if err != nil || !s.silent() {
		return observation{sample: s}
	}
	ctx, cancel := context.WithTimeout(ctx, 2*answerTime)
	defer cancel()
	var (
		witnesses          = p.o.Witnesses(w)
		dataPath, syncPort synprobe.Result
		echoes, expected   bool
		wg                 sync.WaitGroup
	)
	wg.Go(func() { dataPath = p.wire.responds(ctx, synprobe.Refused, witnesses.DataPath) })
	wg.Go(func() { syncPort = p.wire.responds(ctx, synprobe.Open, witnesses.Sync) })
	wg.Go(func() { expected = p.expectsResponse(ctx, w, answered) })
	if w.Port == 0 {
		wg.Go(func() { echoes = p.wire.volley(ctx, w, 0, 0, 0).any })
	}
	s, err = p.wire.burst(ctx, w, burst{probes: shortBurst, wait: answerTime})
	wg.Wait()
	if err != nil || !s.silent() || echoes || dataPath != synprobe.Silent {
		return observation{sample: s, retried: true}
	}
	cut := syncPort == synprobe.Silent || syncPort == synprobe.Refused && witnesses.Workloads
	return observation{sample: s, outage: cut || expected}
}

// expectsResponse reports whether the other node would respond to probes that reach it.
func (p *Prober) expectsResponse(ctx context.Context, w *Way, answered bool) bool {
	if w.Port == 0 && !answered { // a firewall may drop all that plain routes are tried with
		return p.hostEchoes(ctx, w)
	}
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	_, err := p.ask(ctx, w)
	return err == nil
}

// recheck sends a burst by a path with a fault. Only responses end that, so silence needs no explanation.
func (p *Prober) recheck(ctx context.Context, w *Way, b burst) observation {
	s, err := p.wire.burst(ctx, w, b)
	if err == nil && !s.silent() {
		return observation{sample: s}
	}
	// A firewall may drop the SYNs on a plain route that works.
	return observation{sample: s, outage: w.Port != 0 || !p.wire.volley(ctx, w, 0, 0, 0).any}
}
