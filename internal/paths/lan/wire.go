package lan

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/base/backoff"
	"nodenet/internal/paths"
	"nodenet/internal/paths/neighbor"
	"nodenet/internal/paths/synprobe"
)

const (
	// responseTime is how long a host on the LAN may take. It ends before TCP repeats a SYN.
	responseTime = 500 * time.Millisecond
	// broadcastRounds is for how many rounds requests go to all hosts after a unicast one got no response. The gateway
	// may have a new MAC, or ignore unicast requests.
	broadcastRounds = 60
)

// Attachment is where this node is on a LAN.
type Attachment struct {
	index int
	mac   neighbor.MAC
	addr  netip.Addr
}

// Wire is how the checks of one LAN reach the host. An error is one of this host, and says nothing about the LAN.
// Different methods may run at the same time, and so may several calls of Connect.
type Wire interface {
	// Gateway is paths.DefaultGateway.
	Gateway(from netip.Addr, link int) (paths.Gateway, error)
	// Solicit sends ARP requests or neighbor solicitations, as many as the budget allows.
	Solicit(ctx context.Context, at Attachment, gateway netip.Addr, requests int) (paths.Sample, error)
	// Connect sends SYNs from different ports.
	Connect(ctx context.Context, at Attachment, to netip.AddrPort, flows int) (paths.Sample, error)
	// Forwards waits a moment for a response that the gateway forwards to this host, and sends nothing.
	Forwards(ctx context.Context, at Attachment, gateway netip.Addr) (bool, error)
	Close()
}

// hostWire is the Wire of this host.
type hostWire struct {
	budget    *neighbor.Budget
	prober    *neighbor.Prober // nil: none yet
	at        Attachment       // of prober
	gateway   netip.Addr
	mac       neighbor.MAC // of the gateway
	broadcast int          // rounds until mac is used
}

// HostWire returns the Wire of this host.
func HostWire(budget *neighbor.Budget) Wire { return &hostWire{budget: budget} }

func (*hostWire) Gateway(from netip.Addr, link int) (paths.Gateway, error) {
	return paths.DefaultGateway(from, link)
}

func (*hostWire) Connect(ctx context.Context, at Attachment, to netip.AddrPort, flows int) (paths.Sample, error) {
	target := synprobe.Target{From: at.addr, To: to, Link: at.index}
	responded, err := synprobe.Series(ctx, target, flows, 0, responseTime)
	responded = slices.DeleteFunc(responded, func(yes bool) bool { return !yes })
	return paths.Sample{Sent: flows, Responses: len(responded)}, err
}

func (w *hostWire) Close() {
	if w.prober != nil {
		w.prober.Close()
	}
}

// Solicit spreads its requests over responseTime. They are unicast where possible, as the kernel's own probes are.
func (w *hostWire) Solicit(ctx context.Context, at Attachment, gateway netip.Addr, requests int) (paths.Sample, error) {
	if w.at != at || w.gateway != gateway {
		w.Close()
		link := neighbor.Link{Index: at.index, Name: fmt.Sprint("interface ", at.index), MAC: at.mac}
		*w = hostWire{budget: w.budget, prober: &neighbor.Prober{Link: link, Budget: w.budget}, at: at, gateway: gateway}
	}
	query := neighbor.Query{Target: gateway, From: at.addr, Class: neighbor.Routine}
	if w.broadcast == 0 {
		query.MAC = w.mac
	}
	interval := responseTime / time.Duration(requests)
	var sample paths.Sample
	var next time.Time
	for range requests {
		if wait := time.Until(next); wait > 0 && !backoff.Sleep(ctx, wait) {
			return sample, ctx.Err()
		}
		next = time.Now().Add(interval)
		response, err := w.prober.Ask(ctx, query, 1, interval)
		if errors.Is(err, neighbor.ErrBudget) {
			continue
		} else if err != nil {
			return sample, err
		}
		sample.Sent++
		if response != nil {
			sample.Responses++
			w.mac = response.MAC
		}
	}
	w.broadcast = max(0, w.broadcast-1)
	if sample.Sent > 0 && sample.Silent() {
		w.broadcast = broadcastRounds
	}
	return sample, nil
}
