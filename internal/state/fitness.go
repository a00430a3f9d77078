package state

import (
	"fmt"
	"net/netip"
	"slices"
)

// Bounds of a Fitness.
const (
	MaxFitnessChecks = 64
	MaxBadPaths      = 32
	maxFaultKind     = 32 // bytes
)

// Fitness is what a node has observed about itself. Elections read it, because all nodes see the same record.
// The zero value has no fault.
type Fitness struct {
	// Checks has the checks that fail or have failed lately, and those of LANs that pass. Only candidates for an
	// external address run checks.
	Checks []FitnessCheck `cbor:"1,keyasint,omitempty"`
	// BadPaths are the peers to which a candidate's path is broken or very lossy, sorted.
	BadPaths []NodeID `cbor:"2,keyasint,omitempty"`
	// ConntrackFull is set by every node, not only by candidates.
	ConntrackFull bool `cbor:"3,keyasint,omitempty"`
}

// FaultKind is what a FitnessCheck looks for. Readers skip the kinds that they do not know.
type FaultKind string

// The kinds. Node records hold these words.
const (
	FaultGateway      FaultKind = "gateway"       // the LAN's default gateway does not respond
	FaultFlapping     FaultKind = "flapping"      // the link to the LAN loses its carrier repeatedly
	FaultConntrack    FaultKind = "conntrack"     // the conntrack table is full
	FaultNoBackend    FaultKind = "no-backend"    // no backend of one of the address's services has a good path
	FaultLoss         FaultKind = "loss"          // the link to the LAN loses packets, or some flows
	FaultMostPaths    FaultKind = "most-paths"    // most paths to peers are bad
	FaultSomeBackends FaultKind = "some-backends" // some backends of the address have no good path
)

// CheckResult is the latest result of a FitnessCheck.
type CheckResult uint8

// The results. Node records hold these values.
const (
	CheckUnsure CheckResult = iota
	CheckPasses
	CheckFails
)

// Penalty is how much a fault counts in elections. It falls step by step after the fault has ended. Elections ignore a
// difference of one step, so nodes that recover at about the same time stay equal.
type Penalty uint8

// The penalties. Node records hold these values.
const (
	PenaltyNone      Penalty = iota
	PenaltyExpiring          // the quiet period is over
	PenaltyQuiet             // the quiet period runs
	PenaltyFading            // the fault has just ended
	PenaltyConfirmed         // the node has the fault, and another candidate did not
)

// FitnessCheck is the state of one check.
type FitnessCheck struct {
	Kind FaultKind `cbor:"1,keyasint"`
	// Scope is a LAN, or a single external address. Zero: all addresses.
	Scope netip.Prefix `cbor:"2,keyasint,omitempty"`
	// Uplink is set if the default route uses the LAN. The check then applies to routed addresses of its IP version too.
	Uplink  bool        `cbor:"3,keyasint,omitempty"`
	Result  CheckResult `cbor:"4,keyasint,omitempty"`
	Penalty Penalty     `cbor:"5,keyasint,omitempty"`
	// Relapses counts how often the fault returned soon after it had ended. Each doubles the quiet period.
	Relapses uint8 `cbor:"6,keyasint,omitempty"`
}

func (f *Fitness) validate() error {
	if len(f.Checks) > MaxFitnessChecks {
		return fmt.Errorf("more than %d fitness checks", MaxFitnessChecks)
	}
	if len(f.BadPaths) > MaxBadPaths {
		return fmt.Errorf("more than %d bad paths", MaxBadPaths)
	}
	if i := slices.IndexFunc(f.BadPaths, func(id NodeID) bool { return !id.Valid() }); i >= 0 {
		return fmt.Errorf("bad path to %q: not a node ID", f.BadPaths[i])
	}
	for _, c := range f.Checks {
		switch {
		case c.Kind == "" || len(c.Kind) > maxFaultKind:
			return fmt.Errorf("fitness check: its kind has %d bytes, want 1 to %d", len(c.Kind), maxFaultKind)
		case c.Scope != c.Scope.Masked() || c.Scope.Addr().Is4In6():
			return fmt.Errorf("fitness check %q: %s is not a network prefix", c.Kind, c.Scope)
		case c.Result > CheckFails || c.Penalty > PenaltyConfirmed:
			return fmt.Errorf("fitness check %q: unknown result %d or penalty %d", c.Kind, c.Result, c.Penalty)
		}
	}
	return nil
}

// Equal reports whether both have the same observations.
func (f *Fitness) Equal(o *Fitness) bool {
	return f.ConntrackFull == o.ConntrackFull && slices.Equal(f.Checks, o.Checks) && slices.Equal(f.BadPaths, o.BadPaths)
}

// DropsNewConnections reports whether the node drops new connections to its workloads, because its conntrack table is
// full. Its own health checks may still pass.
func (n *Node) DropsNewConnections() bool { return n.Fitness.ConntrackFull }
