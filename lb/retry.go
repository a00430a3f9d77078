package lb

import (
	"github.com/google/nftables/expr"
)

// A container closes its port at its stop signal, some milliseconds before other nodes know. It refuses the
// connections of that moment. While the service has another container that accepts, the client's node drops
// such a refusal. Conntrack has forgotten the connection by then, as it does when the first reply is a reset
// (nf_conntrack_tcp_packet). So the client's next SYN, a second later, is balanced anew.

// MatchRefusal matches the answer of TCP to a SYN for a closed port (RFC 9293 section 3.10.7.1). A match of the
// protocol comes before it.
type MatchRefusal struct{}

func (MatchRefusal) String() string { return "tcp flags == rst | ack tcp sequence 0" }

func (c *compiler) refusal() {
	const rst, ack = 1 << 2, 1 << 4
	c.add(&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 13, Len: 1})
	c.equal(false, rst|ack)
	c.add(&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 4, Len: 4})
	c.equal(false, 0, 0, 0, 0)
}

// retry notes the frontends whose refusals are dropped.
func (d *derivation) retry(frontends []Frontend) {
	for i := range frontends {
		switch f := &frontends[i]; {
		case f.Proto != TCP || f.Last != 0 || len(f.Backends) == 0:
		case f.nodePort():
			d.need(setRetryNode, f.VIP, key(nil).proto(f.Proto).port(f.Port), "")
		default:
			d.need(setRetry, f.VIP, keyTarget(f.target()), "")
		}
	}
}

// toRefusals leads to the chain of refusals.
func toRefusals() Rule { return Rule{fullTCP, MatchRefusal{}, MatchReply{}, jump("refusals")} }

func refusals() Chain {
	c := Chain{Name: "refusals"}
	for _, v := range versions {
		asked := in(v.name("retry"), v.origDaddr(), proto, origDport)
		c.Rules = append(c.Rules,
			Rule{MatchDNAT{}, fullTCP, asked, drop},
			// A container that shadows its service is not translated while it is ready.
			Rule{in(v.name("local"), v.daddr()), notIn(v.name("nodes"), v.daddr()), fullTCP, asked, drop},
			Rule{MatchDNAT{}, in(v.name("nodes"), v.origDaddr()), fullTCP, in(v.name("npretry"), proto, origDport), drop})
	}
	return c
}
