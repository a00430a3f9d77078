package shortcut

import (
	"errors"
	"maps"
	"slices"
	"time"

	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/overlay/link"
	"nodenet/spec/word"
)

var (
	shortcutOff  = health.Warning("shortcut-off")
	shortcutLost = health.Warning("shortcut-lost")
)

// Receives reports whether this node accepts packets without VXLAN. Until that is known, an earlier daemon's program
// may still do so.
func (s *Shortcut) Receives() (receives, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.receives, s.receives || s.err != nil
}

// Open reports whether packets to a node skip VXLAN.
func (s *Shortcut) Open(node state.NodeID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.outcomes[node].open
}

// Used reports whether workloads have sent to a node within the last d, at most a minute. The tunnel's forwarding
// database misses the packets that skip VXLAN.
func (s *Shortcut) Used(node state.NodeID, d time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.used[node]) < d
}

// Status names the nodes to which packets skip VXLAN, and what prevents that.
func (s *Shortcut) Status(v *state.View) (r health.Report) {
	s.mu.Lock()
	receives := s.receives
	err := s.err
	outcomes := s.outcomes // it is replaced, never changed
	s.mu.Unlock()
	switch {
	case errors.Is(err, errUnsupported):
		r.Summary = "off: " + errUnsupported.Error()
	case err != nil:
		r.Add(shortcutOff, "", "encrypted packets stay in VXLAN, which costs more CPU: "+err.Error(),
			"see `tc filter show dev "+link.WireGuardName+" ingress` and the free memory; the daemon retries")
	case receives && s.o.ReceiveOnly:
		r.Summary = "only receives: the Nodefile has slow_path"
	}
	var open []string
	for _, id := range slices.Sorted(maps.Keys(outcomes)) {
		n := v.NodeByID(id)
		if n == nil || n.State != state.Alive {
			continue
		}
		if outcomes[id].open {
			open = append(open, n.Name)
		}
		if outcomes[id].lost && !s.o.Broken(id) {
			r.Add(shortcutLost, n.Name, n.Name+" answers no probes without VXLAN, so packets to it stay in VXLAN",
				"see `nodectl status` there, and `tc filter show dev "+link.WireGuardName+" ingress` on both nodes")
		}
	}
	if len(open) > 0 {
		slices.Sort(open)
		r.Summary = "packets to " + word.List(open, 3) + " skip VXLAN"
	}
	return r
}

func (s *Shortcut) failure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// decide sets what Receives returns.
func (s *Shortcut) decide(receives bool, err error) {
	s.mu.Lock()
	changed := receives != s.receives || (err == nil) != (s.err == nil)
	s.receives = receives
	s.err = err
	s.mu.Unlock()
	if !changed {
		return
	}
	if err != nil {
		s.o.Logger.Info("encrypted packets stay in VXLAN", "err", err)
	}
	s.o.Changed()
}

func (s *Shortcut) noteProbes(outcomes map[state.NodeID]outcome, used []state.NodeID, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.outcomes = outcomes
	maps.DeleteFunc(s.used, func(_ state.NodeID, at time.Time) bool { return now.Sub(at) > linger })
	for _, id := range used {
		s.used[id] = now
	}
}
