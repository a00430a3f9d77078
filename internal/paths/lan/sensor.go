package lan

import (
	"context"
	"net/netip"

	"golang.org/x/sync/errgroup"

	"nodenet/internal/state"
)

// Probes in a round. Switches with ARP inspection shut down a port that sends more than 15 requests a second.
const (
	calmRequests    = 1
	suspectRequests = 4
	calmFlows       = 4
	suspectFlows    = 12
)

const (
	// gatewayPort is the TCP port to which routers most likely respond on their LAN. A reset will do.
	gatewayPort = 53
	// limitedPercent is the loss of SYNs from which a gateway is taken to limit its responses.
	limitedPercent = 80

	gatewayRounds = 3  // without a response, until the gateway is unreachable
	flapRounds    = 60 // within which a second outage is flapping
	flappingFor   = 10 // rounds after the last outage
)

// sensor observes this node's link to one LAN. It sends ARP requests to the gateway, and SYNs from changing ports to
// the kernels of two other candidates. Loss is the own link's fault only if it affects two of these three.
type sensor struct {
	wire Wire
	// hadGateway makes a missing default route a fault. A route from router advertisements ends with its gateway.
	hadGateway bool
	uplink     bool
	noRoute    bool
	gateway    netip.Addr
	requests   history // by ARP or neighbor discovery
	flows      history // SYNs to the gateway, which are sent only while no peer is clean
	peers      map[netip.AddrPort]*history

	round      int
	up         bool // it has a carrier
	inOutage   bool // until a target responds
	lastOutage int  // round; 0: none
	lastFlap   int  // round; 0: none
	unneeded   int  // rounds in which no address needed it
}

// setPeers replaces the peers to probe. Without any, the former ones stay: their silence shows an outage.
func (l *sensor) setPeers(peers []netip.AddrPort) {
	if len(peers) == 0 {
		return
	}
	former := l.peers
	l.peers = map[netip.AddrPort]*history{}
	for _, p := range peers {
		l.peers[p] = former[p]
		if former[p] == nil {
			l.peers[p] = new(history)
		}
	}
}

// observe runs one round. at is zero while the link is down. carrierLosses are those since the last round.
func (l *sensor) observe(ctx context.Context, at Attachment, carrierLosses int) error {
	l.round++
	l.up = at.index != 0
	for range carrierLosses {
		l.noteOutage()
	}
	if !l.up {
		return nil
	}
	if err := l.findGateway(at); err != nil {
		return err
	}
	if err := l.probe(ctx, at); err != nil {
		return err
	}
	// The NIC of a virtual machine keeps its carrier when the link behind it fails, and so does a bridge with other ports.
	responds := false
	wentSilent := 0
	for _, h := range l.targets() {
		responds = responds || len(h) > 0 && !h.silentFor(1)
		if h.wentSilent() {
			wentSilent++
		}
	}
	switch {
	case responds:
		l.inOutage = false
	case wentSilent >= 2 && !l.inOutage:
		l.noteOutage()
	}
	return nil
}

func (l *sensor) noteOutage() {
	if l.lastOutage > 0 && l.round-l.lastOutage <= flapRounds {
		l.lastFlap = l.round
	}
	l.lastOutage = l.round
	l.inOutage = true
}

func (l *sensor) targets() []history {
	all := []history{l.requests}
	for _, h := range l.peers {
		all = append(all, *h)
	}
	return all
}

func (l *sensor) findGateway(at Attachment) error {
	index, gateway, err := l.wire.DefaultRoute(at.addr, 0)
	if err != nil {
		return err
	}
	l.noRoute = index == 0
	if !l.noRoute {
		l.uplink = index == at.index
	}
	if !l.noRoute && !l.uplink { // replies to this LAN's router still leave by this link
		if _, gateway, err = l.wire.DefaultRoute(at.addr, at.index); err != nil {
			return err
		}
	}
	if gateway.Is4() != at.addr.Is4() {
		gateway = netip.Addr{}
	}
	if gateway != l.gateway {
		l.gateway = gateway
		l.requests = nil
		l.flows = nil
	}
	l.hadGateway = gateway.IsValid() || l.hadGateway && l.noRoute
	return nil
}

// probe asks all targets at once, so that an outage affects the same round of each.
func (l *sensor) probe(ctx context.Context, at Attachment) error {
	suspect := false
	allSuspect := len(l.peers) > 0
	for _, h := range l.peers {
		suspect = suspect || h.suspect()
		allSuspect = allSuspect && (h.suspect() || h.silentFor(window))
	}
	requests := calmRequests
	flows := calmFlows
	if suspect {
		requests = suspectRequests
		flows = suspectFlows
	}
	var g errgroup.Group
	send := func(h *history, sent int, count func() (int, error)) {
		g.Go(func() error {
			responses, err := count()
			if err == nil {
				h.add(sample{sent, responses})
			}
			return err
		})
	}
	for to, h := range l.peers {
		if !h.silentFor(window) || l.round%window == 0 { // a firewall may log each one
			send(h, flows, func() (int, error) { return l.wire.Connect(ctx, at, to, flows) })
		}
	}
	if !l.gateway.IsValid() {
		return g.Wait()
	}
	if l.requests.silentFor(1) && !l.requests.silentFor(gatewayRounds) {
		requests = suspectRequests
	}
	send(&l.requests, requests, func() (int, error) { return l.wire.Solicit(ctx, at, l.gateway, requests) })
	if suspect && allSuspect {
		to := netip.AddrPortFrom(l.gateway, gatewayPort)
		send(&l.flows, flows, func() (int, error) { return l.wire.Connect(ctx, at, to, flows) })
	} else {
		l.flows = nil
	}
	return g.Wait()
}

func (l *sensor) gatewayResult() state.CheckResult {
	silent := l.requests.count(sample.silent)
	switch {
	case !l.up:
		return state.CheckUnsure
	case l.noRoute, l.requests.silentFor(gatewayRounds):
		return state.CheckFails
	case silent <= 1 && len(l.requests) > silent:
		return state.CheckPasses
	}
	return state.CheckUnsure
}

func (l *sensor) flappingResult() state.CheckResult {
	if l.lastFlap > 0 && l.round-l.lastFlap < flappingFor {
		return state.CheckFails
	}
	return state.CheckPasses
}

// losesNoFlow reports whether some target responds to all flows. The own link is good then.
func (l *sensor) losesNoFlow() bool {
	for _, h := range l.peers {
		if h.clean() {
			return true
		}
	}
	return l.flows.clean() && l.requests.clean()
}

// seesNoLoss reports whether there are peers, and none loses only some SYNs.
func (l *sensor) seesNoLoss() bool {
	for _, h := range l.peers {
		if h.suspect() {
			return false
		}
	}
	return len(l.peers) > 0
}

// lossyPeers returns the addresses of the peers that lose some of the SYNs.
func (l *sensor) lossyPeers() (addrs []netip.Addr) {
	for to, h := range l.peers {
		if h.lossy() {
			addrs = append(addrs, to.Addr())
		}
	}
	return addrs
}

func (l *sensor) lossResult() state.CheckResult {
	flows := l.flows
	if flows.lostPercent() >= limitedPercent {
		flows = nil
	}
	switch lossy := len(l.lossyPeers()); {
	case !l.up:
	case l.losesNoFlow():
		return state.CheckPasses
	case lossy >= 2, lossy == 1 && (flows.lossy() || l.requests.lossy()):
		return state.CheckFails
	case l.requests.clean() && flows.count(sample.partial) == 0 && len(l.flows) >= lossyRounds:
		// The gateway ignores SYNs. ARP takes only one link of a bond, but shows other loss.
		return state.CheckPasses
	}
	return state.CheckUnsure
}
