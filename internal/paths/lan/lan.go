// Package lan observes this node's link and its gateway, on each LAN that an external address depends on.
package lan

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"nodenet/internal/paths/neighbor"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

const (
	// MaxStandbys of an address check their links, so that a large cluster does not flood its gateway.
	MaxStandbys = 4
	maxSensors  = 8
	probedPeers = 2
)

// Sensors has a sensor for each LAN that an external address depends on. Only SetLinks is safe for concurrent use.
type Sensors struct {
	Log     *slog.Logger
	NewWire func() Wire

	sensors map[netip.Prefix]*sensor

	mu            sync.Mutex
	attached      map[netip.Prefix]Attachment // by links with a carrier
	carrierLosses map[netip.Prefix]int        // since the last round; nil: no sensor runs
}

// SetLinks replaces the host's links. It must see each loss of a carrier.
func (s *Sensors) SetLinks(links []neighbor.Link) {
	attached := map[netip.Prefix]Attachment{}
	for _, l := range links {
		for _, p := range l.Addrs {
			if _, found := attached[p.Masked()]; l.Up && !found {
				attached[p.Masked()] = Attachment{index: l.Index, mac: l.MAC, addr: p.Addr()}
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for p := range s.attached {
		if _, found := attached[p]; !found && s.carrierLosses != nil {
			s.carrierLosses[p]++
		}
	}
	s.attached = attached
}

// Resume starts the sensors of the stored record.
func (s *Sensors) Resume(checks []state.FitnessCheck) {
	for _, c := range checks {
		if c.Kind != state.FaultGateway {
			continue
		}
		if l := s.need(c.Scope); l != nil {
			l.hadGateway = true
			l.uplink = c.Uplink
		}
	}
}

// need returns the sensor of a LAN; nil: there are too many.
func (s *Sensors) need(lan netip.Prefix) *sensor {
	if s.sensors == nil {
		s.sensors = map[netip.Prefix]*sensor{}
	}
	if s.sensors[lan] == nil && len(s.sensors) < maxSensors {
		s.sensors[lan] = &sensor{wire: s.NewWire()}
	}
	l := s.sensors[lan]
	if l != nil {
		l.unneeded = 0
	}
	return l
}

// Observe runs one round of all sensors. One that is not needed goes on for a while: a node without a carrier is no
// candidate, but must count the outage.
func (s *Sensors) Observe(ctx context.Context, v *state.View, contests []placement.Contest) {
	s.mu.Lock()
	attached := s.attached
	s.mu.Unlock()
	for _, lan := range s.needed(v, contests, attached) {
		s.need(lan)
	}

	s.mu.Lock()
	losses := s.carrierLosses
	s.carrierLosses = nil
	if len(s.sensors) > 0 {
		s.carrierLosses = map[netip.Prefix]int{}
	}
	s.mu.Unlock()

	var running sync.WaitGroup
	for lan, l := range s.sensors {
		l.unneeded++
		if l.unneeded > flapRounds {
			l.wire.Close()
			delete(s.sensors, lan)
			continue
		}
		l.setPeers(peersOn(lan, v, contests))
		running.Go(func() {
			if err := l.observe(ctx, attached[lan], losses[lan]); err != nil {
				s.Log.Debug("LAN not checked", "lan", lan, "err", err)
			}
		})
	}
	running.Wait()
}

// needed returns the LANs of the addresses that this node holds or is next in line for. Routed addresses and DNS also
// depend on the uplink. A node with a penalty keeps checking, or it would never see the fault end.
func (s *Sensors) needed(v *state.View, contests []placement.Contest, attached map[netip.Prefix]Attachment) (lans []netip.Prefix) {
	self := v.NodeByID(v.Self)
	if self == nil || len(contests) == 0 {
		return nil
	}
	uplinks := sync.OnceValue(func() []netip.Prefix { return s.uplinks(self, attached) })
	for i := range contests {
		x := &contests[i]
		if !slices.ContainsFunc(nextInLine(x), func(n *state.NodeView) bool { return n.Self }) {
			continue
		}
		if lan := self.LANOf(x.Addr); lan.IsValid() {
			lans = append(lans, lan.Masked())
		}
		if !x.Routed && x.Role != state.RoleDNS {
			continue
		}
		for _, lan := range uplinks() {
			if x.Concerns(&state.FitnessCheck{Scope: lan, Uplink: true}) {
				lans = append(lans, lan)
			}
		}
	}
	for _, check := range self.Fitness.Checks {
		if s.sensors[check.Scope] != nil && check.Penalty > state.PenaltyNone {
			lans = append(lans, check.Scope)
		}
	}
	return lans
}

// nextInLine returns the holders of an address, and the first live candidates.
func nextInLine(x *placement.Contest) (nodes []*state.NodeView) {
	for _, n := range x.Candidates {
		if n.Responds() && (len(nodes) < MaxStandbys || slices.Contains(x.Holders, n.ID)) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// uplinks returns, for each IP version, the first LAN that the default route uses.
func (s *Sensors) uplinks(self *state.NodeView, attached map[netip.Prefix]Attachment) (lans []netip.Prefix) {
	w := s.NewWire()
	defer w.Close()
	for _, l := range self.LANs {
		lan := l.Addr.Masked()
		at, up := attached[lan]
		if !up || slices.ContainsFunc(lans, func(p netip.Prefix) bool { return p.Addr().Is4() == lan.Addr().Is4() }) {
			continue
		}
		if sensor := s.sensors[lan]; sensor != nil && sensor.uplink {
			lans = append(lans, lan)
		} else if gateway, err := w.Gateway(at.addr, 0); err != nil {
			s.Log.Debug("uplink not found", "lan", lan, "err", err)
		} else if gateway.Link == at.index {
			lans = append(lans, lan)
		}
	}
	return lans
}

// peersOn returns the sync ports of the nodes next in line on a LAN that follow this node by ID, so that two probe each.
func peersOn(lan netip.Prefix, v *state.View, contests []placement.Contest) (ports []netip.AddrPort) {
	addrs := map[*state.NodeView]netip.Addr{}
	for i := range contests {
		for _, n := range nextInLine(&contests[i]) {
			at := slices.IndexFunc(n.LANs, func(l state.LAN) bool { return l.Addr.Masked() == lan })
			if at >= 0 && !n.Self && !v.Apart(n, n.LANs[at].Addr.Addr()) {
				addrs[n] = n.LANs[at].Addr.Addr()
			}
		}
	}
	turn := func(n *state.NodeView) state.NodeID {
		if n.ID < v.Self {
			return "~" + n.ID
		}
		return n.ID
	}
	peers := slices.SortedFunc(maps.Keys(addrs), func(a, b *state.NodeView) int { return cmp.Compare(turn(a), turn(b)) })
	for _, n := range peers[:min(len(peers), probedPeers)] {
		ports = append(ports, netip.AddrPortFrom(addrs[n], n.SyncAt()))
	}
	return ports
}

// Idle reports whether no sensor runs.
func (s *Sensors) Idle() bool { return len(s.sensors) == 0 }

// Close releases the sockets.
func (s *Sensors) Close() {
	for _, l := range s.sensors {
		l.wire.Close()
	}
}
