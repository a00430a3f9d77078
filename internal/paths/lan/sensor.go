package lan

import (
	"context"
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sync/errgroup"

	"nodenet/internal/paths"
	"nodenet/internal/state"
)

// Probes in a round.
const (
	calmRequests    = 1
	suspectRequests = 2
	calmFlows       = 4
	suspectFlows    = 12
)

// lingerRounds is for how long a peer is probed after it has ceased to be a candidate, which its outage may cause.
const lingerRounds = 3

// sensor observes this node's link to one LAN. It probes the gateway, and sends SYNs from changing ports to the kernels
// of two other candidates. Loss is the own link's fault only if it affects two of these three.
type sensor struct {
	wire Wire
	// hadGateway makes a missing default route a fault. A route from router advertisements ends with its gateway.
	hadGateway bool
	uplink     bool
	noRoute    bool
	gateway    gateway
	peers      map[netip.AddrPort]*peer

	round    int
	up       bool // it has a carrier
	outages  outages
	unneeded int // rounds in which no address needed it
}

type peer struct {
	history
	unneeded int // rounds since it was a candidate
}

// setPeers replaces the peers to probe. Without any, the former ones stay: their silence shows an outage.
func (l *sensor) setPeers(ports []netip.AddrPort) {
	if len(ports) == 0 {
		return
	}
	if l.peers == nil {
		l.peers = map[netip.AddrPort]*peer{}
	}
	for _, p := range l.peers {
		p.unneeded++
	}
	for _, port := range ports {
		if l.peers[port] == nil {
			l.peers[port] = new(peer)
		}
		l.peers[port].unneeded = 0
	}
	maps.DeleteFunc(l.peers, func(_ netip.AddrPort, p *peer) bool { return p.unneeded > lingerRounds })
}

// observe runs one round. at is zero while the link is down. carrierLosses are those since the last round.
func (l *sensor) observe(ctx context.Context, at Attachment, carrierLosses int) error {
	l.round++
	l.up = at.index != 0
	for range carrierLosses {
		l.outages.begin(l.round)
	}
	if !l.up {
		l.outages.observe(l.round, nil)
		return nil
	}
	if err := l.findGateway(at); err != nil {
		return err
	}
	if err := l.probe(ctx, at); err != nil {
		return err
	}
	var targets []history
	if l.gateway.sampled {
		targets = append(targets, l.gateway.reached)
	}
	for _, p := range l.peers {
		targets = append(targets, p.history)
	}
	l.outages.observe(l.round, targets)
	responds := slices.ContainsFunc(targets, func(h history) bool { return len(h) > 0 && !h.silentFor(1) })
	for port, p := range l.peers {
		l.outages.observePeer(l.round, port.Addr(), p.history, responds)
	}
	return nil
}

func (l *sensor) findGateway(at Attachment) error {
	found, err := l.wire.Gateway(at.addr, 0)
	if err != nil {
		return err
	}
	l.noRoute = found.Link == 0
	if !l.noRoute {
		l.uplink = found.Link == at.index
	}
	if !l.noRoute && !l.uplink { // replies to this LAN's router still leave by this link
		if found, err = l.wire.Gateway(at.addr, at.index); err != nil {
			return err
		}
	}
	if found.Addr != l.gateway.addr {
		l.gateway = gateway{addr: found.Addr}
	}
	l.hadGateway = found.Addr.IsValid() || l.hadGateway && l.noRoute
	return nil
}

// probe asks all targets at once, so that an outage affects the same round of each.
func (l *sensor) probe(ctx context.Context, at Attachment) error {
	suspect := false
	allSuspect := len(l.peers) > 0
	for _, p := range l.peers {
		suspect = suspect || p.suspect()
		allSuspect = allSuspect && (p.suspect() || p.silentFor(window))
	}
	flows := calmFlows
	if suspect {
		flows = suspectFlows
	}
	var running errgroup.Group
	for to, p := range l.peers {
		if p.silentFor(window) && l.round%window != 0 { // a firewall may log each one
			continue
		}
		running.Go(func() error {
			sample, err := l.wire.Connect(ctx, at, to, flows)
			if err == nil {
				p.add(sample)
			}
			return err
		})
	}
	running.Go(func() error { return l.gateway.probe(ctx, l.wire, at, suspect && allSuspect) })
	return running.Wait()
}

func (l *sensor) gatewayResult() state.CheckResult {
	switch {
	case !l.up:
		return state.CheckUnsure
	case l.noRoute:
		return state.CheckFails
	}
	return l.gateway.result()
}

// losesNoFlow reports whether some target responds to all flows. The own link is good then.
func (l *sensor) losesNoFlow() bool {
	for _, p := range l.peers {
		if p.clean() {
			return true
		}
	}
	return l.gateway.flows.clean()
}

// cleanPeers returns the number of peers if none loses only some SYNs, and else 0.
func (l *sensor) cleanPeers() (count int) {
	for _, p := range l.peers {
		if p.suspect() {
			return 0
		}
		if p.unneeded == 0 {
			count++
		}
	}
	return count
}

// lossyPeers returns the addresses of the peers that lose some of the SYNs.
func (l *sensor) lossyPeers() (addrs []netip.Addr) {
	for to, p := range l.peers {
		if p.lossy() {
			addrs = append(addrs, to.Addr())
		}
	}
	return addrs
}

func (l *sensor) lossResult() state.CheckResult {
	g := &l.gateway
	switch lossy := len(l.lossyPeers()); {
	case !l.up:
	case l.losesNoFlow():
		return state.CheckPasses
	case lossy >= 2, lossy == 1 && g.losesProbes():
		return state.CheckFails
	case g.requests.clean() && g.requests.count(paths.Sample.Silent) == 0 && g.ignoresFlows() && len(g.flows) >= lossyRounds:
		// ARP takes only one link of a bond, but shows other loss.
		return state.CheckPasses
	}
	return state.CheckUnsure
}
