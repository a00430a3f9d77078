package lan

import (
	"context"
	"net/netip"

	"golang.org/x/sync/errgroup"

	"nodenet/internal/paths"
	"nodenet/internal/state"
)

const (
	// dnsPort is the TCP port to which routers most likely respond on their LAN. A reset will do.
	dnsPort = 53

	gatewayRounds = 3  // without any response, until the gateway is unreachable
	sparedRounds  = 60 // without ARP, after the gateway has dropped a request while it worked
)

// gateway observes the default gateway of a LAN. It gets one ARP request in each round. Many routers limit ARP and
// still forward everything, so a silence counts only if SYNs get no response either, and no traffic passes. Such a
// router is then spared the requests, which would use up the limit of other hosts.
type gateway struct {
	addr     netip.Addr // invalid: there is none
	reached  history    // whether anything responded
	requests history    // by ARP or neighbor discovery
	flows    history    // SYNs, while they measure loss

	sampled bool // the last round is in reached
	spared  int  // rounds left
	hasSYNs bool // it responded to the last SYNs
}

// gatewayProbes is what one round sends.
type gatewayProbes struct {
	requests, flows int
	listens         bool // for traffic
}

func (g *gateway) plan(measuresLoss bool) (p gatewayProbes) {
	switch {
	case g.reached.silentFor(window):
		p = gatewayProbes{requests: calmRequests, flows: 1, listens: true}
	case g.reached.silentFor(1):
		p = gatewayProbes{requests: suspectRequests, flows: calmFlows, listens: true}
	case g.spared == 0:
		p.requests = calmRequests
	case g.hasSYNs:
		p.flows = 1
	default:
		p.listens = true
	}
	if measuresLoss {
		p.flows = suspectFlows
	}
	if measuresLoss && !g.hasSYNs {
		p.requests = suspectRequests
	}
	return p
}

// probe runs one round. measuresLoss is set if no peer can show that the own link is good.
func (g *gateway) probe(ctx context.Context, wire Wire, at Attachment, measuresLoss bool) error {
	g.sampled = false
	if !g.addr.IsValid() {
		return nil
	}
	var (
		plan            = g.plan(measuresLoss)
		requests, flows paths.Sample
		forwards        bool
		running         errgroup.Group
	)
	if plan.requests > 0 {
		running.Go(func() (err error) {
			requests, err = wire.Solicit(ctx, at, g.addr, plan.requests)
			return err
		})
	}
	if plan.flows > 0 {
		running.Go(func() (err error) {
			flows, err = wire.Connect(ctx, at, netip.AddrPortFrom(g.addr, dnsPort), plan.flows)
			return err
		})
	}
	if plan.listens {
		running.Go(func() (err error) {
			forwards, err = wire.Forwards(ctx, at, g.addr)
			return err
		})
	}
	if err := running.Wait(); err != nil {
		return err
	}
	if measuresLoss {
		g.flows.add(flows)
	} else {
		g.flows = nil
	}
	g.note(requests, flows, forwards)
	return nil
}

func (g *gateway) note(requests, flows paths.Sample, forwards bool) {
	works := !flows.Silent() || forwards
	hadSYNs := g.hasSYNs
	if flows.Sent > 0 {
		g.hasSYNs = !flows.Silent()
	}
	if requests.Sent > 0 {
		g.requests.add(requests)
	}
	// A request that was lost together with all other packets shows no limit.
	droppedARP := requests.Sent > 0 && requests.Silent() || g.reached.silentFor(1) && !g.reached.silentFor(2)
	switch {
	case !works:
		g.spared = 0
	case droppedARP:
		g.spared = sparedRounds
	default:
		g.spared = max(0, g.spared-1)
	}
	switch {
	case works || !requests.Silent():
		g.reached.add(paths.Sample{Sent: 1, Responses: 1})
	case requests.Sent > 0 || flows.Sent > 0 && hadSYNs:
		g.reached.add(paths.Sample{Sent: 1})
	default: // an idle link, or no budget
		return
	}
	g.sampled = true
}

func (g *gateway) result() state.CheckResult {
	silent := g.reached.count(paths.Sample.Silent)
	switch {
	case g.reached.silentFor(gatewayRounds):
		return state.CheckFails
	case silent <= 1 && len(g.reached) > silent:
		return state.CheckPasses
	}
	return state.CheckUnsure
}

// losesProbes reports whether the path to the gateway is lossy. ARP counts only where SYNs get no response, and SYNs
// only where the gateway does not seem to limit its responses.
func (g *gateway) losesProbes() bool {
	if g.ignoresFlows() {
		return g.requests.lossy()
	}
	return g.flows.lossy()
}

func (g *gateway) ignoresFlows() bool {
	const limitedPercent = 80
	total := g.flows.total()
	return 100*(total.Sent-total.Responses) >= limitedPercent*total.Sent
}
