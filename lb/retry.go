package lb

import "nodenet/lb/nft"

// A container closes its port at its stop signal, some milliseconds before other nodes know. It refuses the
// connections of that moment. While the service has another container that accepts, the client's node drops
// such a refusal. Conntrack has forgotten the connection by then, as it does when the first reply is a reset
// (nf_conntrack_tcp_packet). So the client's next SYN, a second later, is balanced anew.

// retry notes the frontends whose refusals are dropped.
func (d *derivation) retry(frontends []Frontend) {
	for i := range frontends {
		switch f := &frontends[i]; {
		case f.Proto != nft.TCP || f.Last != 0 || len(f.Backends) == 0:
		case f.nodePort():
			d.need(setRetryNode, f.VIP, nft.Key(nil).Proto(f.Proto).Port(f.Port), "")
		default:
			d.need(setRetry, f.VIP, keyTarget(f.target()), "")
		}
	}
}

// toRefusals leads to the chain of refusals.
func toRefusals() nft.Rule {
	return nft.Rule{whileServing, fullTCP, nft.MatchRefusal{}, nft.MatchReply{}, nft.Jump("refusals")}
}

func refusals() nft.Chain {
	c := nft.Chain{Name: "refusals"}
	for _, v := range nft.Versions {
		asked := nft.In(v.Name("retry"), v.OrigDaddr(), nft.Proto, nft.OrigDport)
		c.Rules = append(c.Rules, noteRefusal(v),
			nft.Rule{nft.MatchDNAT{}, fullTCP, asked, nft.Drop},
			// A container that shadows its service is not translated while it is ready.
			nft.Rule{nft.In(v.Name("local"), v.Daddr()), nft.NotIn(v.Name("nodes"), v.Daddr()), fullTCP, asked, nft.Drop},
			nft.Rule{nft.MatchDNAT{}, nft.In(v.Name("nodes"), v.OrigDaddr()), fullTCP,
				nft.In(v.Name("npretry"), nft.Proto, nft.OrigDport), nft.Drop})
	}
	return c
}
