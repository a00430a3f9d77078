package standby

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/base/backoff"
	"nodenet/internal/paths/neighbor"
	"nodenet/internal/paths/synprobe"
	"nodenet/internal/placement"
)

const (
	// roundTime is the interval of the probes to a kernel that has missed one.
	roundTime = 40 * time.Millisecond
	// arpRounds are the last rounds of a silence, in which the target may still respond to an ARP request.
	arpRounds = 4
	// clearRounds without a response make a failover likely enough to save the budget for it.
	clearRounds = 5
	// gatewayRounds is for how many rounds a response of the gateway shows that this node is on the LAN.
	gatewayRounds = 7
)

var (
	errResponds = errors.New("it responds")
	errFiltered = errors.New("it responds to ARP, but not at its sync port")
)

// SYNs is a synprobe.Stream.
type SYNs interface {
	Send(synprobe.Target) error
	Responses() ([]netip.AddrPort, error)
	Close()
}

// prober sends SYNs to a node's sync port. Its kernel responds to them, also while the daemon is late, frozen or
// restarting, and switches do not limit them as they do ARP. A prober is not safe for concurrent use.
type prober struct {
	link   neighbor.Link
	target placement.Station
	// advertised makes it probe the nodes' advertised addresses, because a firewall closes the port on the LAN.
	advertised bool

	syns    SYNs
	arp     *neighbor.Prober
	watcher *Watcher
}

func (s *Watcher) newProber(link neighbor.Link, target placement.Station) *prober {
	return &prober{link: link, target: target, syns: s.opt.NewSYNs(), watcher: s,
		arp: &neighbor.Prober{Link: link, Budget: s.opt.Budget, Listen: s.opt.Listen}}
}

func (p *prober) close() {
	p.syns.Close()
	p.arp.Close()
}

func (p *prober) portOf(s placement.Station) synprobe.Target {
	if p.advertised {
		return synprobe.Target{To: netip.AddrPortFrom(s.Advertise, s.SyncPort)}
	}
	return synprobe.Target{From: p.link.AddrNear(s.Addr), To: netip.AddrPortFrom(s.Addr, s.SyncPort)}
}

// round probes the target and some other nodes, and reports who has responded since the last round. After an error of
// this host nobody has, so nothing is concluded.
func (p *prober) round(ctx context.Context, others ...placement.Station) (target, other bool) {
	port := p.portOf(p.target)
	sendErr := p.syns.Send(port)
	for _, s := range others {
		_ = p.syns.Send(p.portOf(s)) // without its response, the round does not count
	}
	backoff.Sleep(ctx, roundTime)
	responses, err := p.syns.Responses()
	if err != nil {
		return false, false
	}
	target = slices.Contains(responses, port.To)
	return target, !target && len(responses) > 0 && sendErr == nil
}

// respondsWithin probes the target until it responds.
func (p *prober) respondsWithin(ctx context.Context, rounds int) bool {
	_, _ = p.syns.Responses() // a leftover would delay the verdict by one interval
	for i := 0; i < rounds && ctx.Err() == nil; i++ {
		if i == clearRounds {
			p.arp.Budget.Clear(p.link.Index)
		}
		if responds, _ := p.round(ctx); responds {
			return true
		}
	}
	return false
}

// silence is the evidence that a target is gone. A missing response proves nothing by itself, because this node may be
// cut off. So a round counts only if a reference responds: another node, or else the gateway. In the end, the target
// must miss an ARP request too, which passes firewalls and a full conntrack table.
type silence struct {
	*prober
	needed  int // rounds
	nodes   []placement.Station
	gateway netip.Addr // the reference if there are no nodes

	rounds      int             // that count
	credit      int             // further rounds that count without a new response of a reference
	toGateway   *neighbor.Probe // nil: none waits
	gatewayWait int             // rounds for which it has waited
	toTarget    *neighbor.Probe // nil: not sent yet
}

// proven reports whether the evidence is complete.
func (s *silence) proven() bool { return s.rounds >= s.needed }

// step runs one round. Its error says that the target is there.
func (s *silence) step(ctx context.Context) error {
	if len(s.nodes) == 0 && s.credit == 0 {
		s.askGateway()
	}
	last := s.rounds >= s.needed-arpRounds
	if last && s.toTarget == nil {
		s.toTarget = s.askTarget()
	}
	responds, referenced := s.round(ctx, s.nodes...)
	switch {
	case responds:
		return errResponds
	case s.toTarget != nil && s.toTarget.Response() != nil:
		return errFiltered
	case referenced:
		s.credit = 1
	case s.toGateway != nil && s.toGateway.Response() != nil:
		s.credit = gatewayRounds
		s.toGateway = nil
	}
	if s.credit > 0 && (!last || s.toTarget != nil) {
		s.credit--
		s.rounds++
	}
	return nil
}

// request is the last ARP request for a holder.
type request struct {
	target netip.Addr
	probe  *neighbor.Probe
	sent   time.Time
}

// askTarget returns nil if the request has to be repeated. A node is often a standby and a witness at the same moment,
// and one request serves both. It is a broadcast, which finds the target also after its MAC or switch port has changed.
func (s *silence) askTarget() *neighbor.Probe {
	w := s.watcher
	w.mu.Lock()
	defer w.mu.Unlock()
	if last := w.request; last.target == s.target.Addr && time.Since(last.sent) < arpRounds*roundTime {
		return last.probe
	}
	probe, err := s.arp.Send(neighbor.Query{Target: s.target.Addr})
	if err == nil {
		w.request = request{target: s.target.Addr, probe: probe, sent: time.Now()}
	}
	return probe
}

// askGateway uses ARP, because a router may ignore SYNs.
func (s *silence) askGateway() {
	s.gatewayWait++
	if s.toGateway != nil && s.gatewayWait <= 2*gatewayRounds {
		return
	}
	if probe, err := s.arp.Send(neighbor.Query{Target: s.gateway}); err == nil { // else the next round repeats it
		s.toGateway = probe
		s.gatewayWait = 0
	}
}
