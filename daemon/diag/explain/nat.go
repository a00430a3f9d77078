package explain

import (
	"net/netip"

	"nodenet/api"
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
			found = new(fail("nat", "remove the other program's DNAT rule: see `nft list ruleset` and `iptables-save -t nat` on "+
				node, "%s translates %s to %s, not to %s", node, w.Front, target, w.To))
		}
	}
	return found
}
