package overlay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"nodenet/overlay/link"
)

// The packet filters come before everything that they guard: forwarding, links, and the interfaces of workloads.
// While they are missing, the overlay changes nothing, so what an earlier daemon created stays.

// gateWait bounds how long a pass waits for the filters. It fails then, and is tried again.
const gateWait = 10 * time.Second

var errNoGate = errors.New("no interface is created and forwarding is not turned on until the packet filters are loaded")

// opening is a part of a plan that lets packets in or through.
type opening struct{ kind, name, detail string }

func networkOpening(name string) opening { return opening{kind: "network", name: name} }

// openings lists those of a plan. Peers, routes and blocks are not among them: the filters cover whole ranges.
func (p *Plan) openings() (out []opening) {
	for i := range p.Networks {
		out = append(out, networkOpening(p.Networks[i].Name))
	}
	for _, l := range p.Links {
		x := opening{kind: "link", name: l.Name}
		if l.Role() == link.Tunnel && p.network(l.Network).Encrypted {
			x.detail = l.Claim() // the filters drop unencrypted packets by port and VNI
		}
		out = append(out, x)
	}
	for _, u := range p.Uplinks {
		out = append(out, opening{kind: "uplink", name: u.Dev, detail: u.Bridge})
	}
	for _, s := range p.Sysctls {
		if s.Dev == "" {
			out = append(out, opening{kind: "sysctl", name: s.Path, detail: s.Value})
		}
	}
	return out
}

// awaitGate returns once the kernel has filters for all openings of a plan. Without a new one it does not wait, so a
// later fault of the filters keeps no route out of the kernel.
func (o *Overlay) awaitGate(ctx context.Context, p *Plan) error {
	if o.gate == nil {
		return nil
	}
	need := p.openings()
	gated := o.gated.Load()
	if gated != nil && slices.Equal(*gated, need) {
		return nil
	}
	if gated == nil || slices.ContainsFunc(need, func(x opening) bool { return !slices.Contains(*gated, x) }) {
		ctx, cancel := context.WithTimeout(ctx, gateWait)
		defer cancel()
		if err := o.gate(ctx, p.Rev); err != nil {
			return fmt.Errorf("%w: %w", errNoGate, briefError{err})
		}
	}
	o.gated.Store(&need)
	return nil
}

// awaitGateFor returns once a workload may get an interface on a network. Its bridge proves nothing: the host or an
// earlier daemon may have created it.
func (o *Overlay) awaitGateFor(ctx context.Context, network string) error {
	if o.gate == nil {
		return nil
	}
	var rev uint64 // any
	gated := o.gated.Load()
	if p := o.loop.Desired(); p != nil && (gated == nil || !slices.Contains(*gated, networkOpening(network))) {
		rev = p.Rev
	}
	if err := o.gate(ctx, rev); err != nil {
		return fmt.Errorf("%w: %w; %s", errNoGate, briefError{err}, fixFor(errNoGate))
	}
	return nil
}

// awaitFlows keeps the routes that a plan drops until their flows have ended, which would else take the default route.
func (o *Overlay) awaitFlows(ctx context.Context, p *Plan) {
	o.mu.Lock()
	was := o.tried
	o.mu.Unlock()
	if o.flowsEnded == nil || was == nil {
		return
	}
	changed, _ := differences(was.Routes, p.Routes, compareRoutes)
	dropped := func(r Route) bool {
		_, kept := slices.BinarySearchFunc(p.Routes, r, compareRoutes)
		return r.Node != "" && !kept
	}
	if !slices.ContainsFunc(changed, dropped) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, gateWait)
	defer cancel()
	if err := o.flowsEnded(ctx, p.Rev); err != nil {
		o.log.Warn("routes of removed blocks go before their flows", "err", err)
	}
}
