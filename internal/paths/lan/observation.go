package lan

import (
	"net/netip"

	"nodenet/internal/state"
)

// Observation is what the sensor of one LAN has found in its last round.
type Observation struct {
	LAN        netip.Prefix
	Uplink     bool // the default route uses it
	HasGateway bool
	InOutage   bool // the link has no carrier, or nothing responds

	Gateway, Flapping, Loss state.CheckResult

	// Interrupted is set if the link has carried nothing for a moment, within the last minute.
	Interrupted bool
	// Working counts the rounds with responses since the first of the recent outages.
	Working int
	// SilentPeers had an outage within the last minute, while this node's link worked.
	SilentPeers []netip.Addr

	// CleanPeers is the number of probed peers if none of them loses probes, and else 0.
	CleanPeers int
	// LossyPeers lose probes, although this node's link is good.
	LossyPeers []netip.Addr
}

// Observations returns one for each sensor.
func (s *Sensors) Observations() (out []Observation) {
	for lan, l := range s.sensors {
		out = append(out, l.observation(lan))
	}
	return out
}

func (l *sensor) observation(lan netip.Prefix) Observation {
	o := Observation{LAN: lan, Uplink: l.uplink, HasGateway: l.hadGateway, InOutage: l.outages.ongoing,
		Gateway: l.gatewayResult(), Flapping: l.outages.flapping(l.round), Loss: l.lossResult(),
		Interrupted: l.outages.recentGap(l.round), Working: l.outages.working, SilentPeers: l.outages.silentPeers()}
	if l.up {
		o.CleanPeers = l.cleanPeers()
	}
	if l.up && l.losesNoFlow() {
		o.LossyPeers = l.lossyPeers()
	}
	return o
}
