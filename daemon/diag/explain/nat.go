package explain

import (
	"net/netip"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/overlay/conntrack"
	"nodenet/spec/word"
)

// translations returns where this node's kernel sends the connections to the front, by client.
func (w watch) translations() map[netip.AddrPort]netip.AddrPort {
	if w.Workload.IsValid() || !w.Front.IsValid() || w.Front == w.To {
		return nil
	}
	flows, _ := conntrack.Table{}.Flows(w.Front) // without them, nothing is concluded
	out := map[netip.AddrPort]netip.AddrPort{}
	for _, f := range flows {
		if f.Proto == word.ProtocolNumber(w.Protocol) && f.Target != f.Dest {
			out[f.Src] = f.Target
		}
	}
	return out
}

// foreignNAT returns a failed step if new connections were translated, but none to the expected target.
func (w watch) foreignNAT(node string, earlier map[netip.AddrPort]netip.AddrPort) (found *api.Check) {
	for client, target := range w.translations() {
		switch target {
		case earlier[client]:
		case w.To:
			return nil
		default:
			found = new(fail("nat", "", "%s translates %s to %s, not to %s", node, w.Front, target, w.To))
			found.Guess = guessForeignNAT(node)
		}
	}
	return found
}

// untranslated adds a fault to the sightings of a node that should translate a front, if it was seen not to. That
// outranks whatever happens to such packets later.
func untranslated(node string, front netip.AddrPort, seen [2]sighting) [2]sighting {
	request, reply := &seen[0], &seen[1]
	fix := "on " + node + ": exempt " + front.String() + " and its backends from that rule"
	switch kept := request.RoutedTo == front; {
	case kept && request.Untracked != "":
		request.Fault = new(fail("nat", fix, "%s does not translate %s: a NOTRACK rule matches %s; "+
			"the kernel's trace names %s", node, front, requests, request.Untracked))
	case kept && !request.Delivered && request.Fault == nil:
		request.Fault = new(fail("nat", "", "%s routes %s to %s without translating them", node, requests, front))
		request.Fault.Guess = "a NOTRACK rule of iptables-legacy, or another program's NAT rule that comes first: " +
			"see `iptables-legacy-save` and `nft list ruleset` on " + node
	case reply.Untracked != "":
		reply.Fault = new(fail("nat", fix, "%s does not translate %s back to %s: a NOTRACK rule matches them; "+
			"the kernel's trace names %s", node, replies, front, reply.Untracked))
	}
	return seen
}

// strays reports whether a node was seen to send packets on to another destination than their target.
func (in *inquiry) strays(at stop, seen sighting, target netip.AddrPort) bool {
	translatedLater := in.translator.to.IsValid() && in.translator.node != at.node
	return !translatedLater && !at.workload.IsValid() && !seen.Delivered && target.IsValid() &&
		seen.RoutedTo.IsValid() && seen.RoutedTo != target
}

// misdirected returns the step for packets that a node routes to another target than the expected one; nil: that is a
// workload, such as another backend.
func (in *inquiry) misdirected(node state.NodeID, got, want netip.AddrPort) *api.Check {
	if in.v.WorkloadAt(got.Addr()) != nil {
		return nil
	}
	return new(in.misrouted(node, got, want.String()))
}

func (in *inquiry) misrouted(node state.NodeID, got netip.AddrPort, want string) api.Check {
	name := in.v.NodeName(node)
	return guessing(fail("nat", "", "%s routes %s to %s, not to %s", name, requests, got, want), guessForeignNAT(name))
}

func guessForeignNAT(node string) string {
	return "another program's NAT rule: see `nft list ruleset` and `iptables-save -t nat` on " + node
}
