package state

// Verdict says how far the cluster relies on a node, and why. The zero value is that of a healthy node.
type Verdict struct {
	Standing Standing
	// Reason follows the node's name, as in "is flapping". For a Refused node, it is the text of its Refusal.
	Reason string
}

// Standing is the use that is made of a node. Each value allows no more than those before it.
type Standing uint8

// The standings, from the best to the worst.
const (
	Fit Standing = iota
	// Unsteady: it stalled again and again, so floating IPs prefer other nodes.
	Unsteady
	// Flapping: it died and returned again and again, so services prefer backends on other nodes too.
	Flapping
	// Silent: its daemon does not respond, so other nodes take over its roles. Its workloads stay in use.
	Silent
	// SilentFlapping: it is Silent, and services avoid its backends as for Flapping.
	SilentFlapping
	// LastResort: it is dead or unreachable, but its kernel may still forward. Only services without another backend
	// use it.
	LastResort
	// Withdrawn: answers and backends leave it out. Its routes stay.
	Withdrawn
	// Refused: it uses the identity or an address of another node, so nothing of it is programmed.
	Refused
)

// verdictOf joins what is observed of a node with the refusal of its record, which may be empty.
func verdictOf(live Live, refusal string) Verdict {
	is := "is " + live.State.String()
	switch {
	case refusal != "":
		return Verdict{Refused, refusal}
	case !live.Serving:
		return Verdict{Withdrawn, is}
	case live.LastResort:
		return Verdict{LastResort, "is dead"}
	case !live.State.Living():
		return Verdict{Silent, is}
	case live.Stalled && live.Flapping:
		return Verdict{SilentFlapping, "is flapping"}
	case live.Stalled:
		return Verdict{Silent, "has a stalled daemon"}
	case live.Flapping:
		return Verdict{Flapping, "is flapping"}
	case live.Unsteady:
		return Verdict{Unsteady, "has stalled repeatedly"}
	}
	return Verdict{}
}

// Serving reports whether answers and backends may have the node.
func (n *NodeView) Serving() bool { return n.Verdict.Standing < Withdrawn }

// Refused reports whether nothing of the node may be programmed.
func (n *NodeView) Refused() bool { return n.Verdict.Standing == Refused }

// Flapping reports whether services avoid the node's backends while others have the capacity.
func (n *NodeView) Flapping() bool {
	return n.Verdict.Standing == Flapping || n.Verdict.Standing == SilentFlapping
}

// Stalled reports whether a live node cannot have roles.
func (n *NodeView) Stalled() bool { return n.State.Living() && n.Verdict.Standing >= Silent }

// Responds reports whether a node can hold a floating IP: it is this one, or live and not stalled.
func (n *NodeView) Responds() bool { return n.Self || n.State.Living() && !n.Stalled() }
