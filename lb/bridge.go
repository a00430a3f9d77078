package lb

import (
	"slices"

	"nodenet/spec"
)

// bridgeTable lifts into the IP stack what backends send to clients on the
// same bridge, which would be switched past it and miss the translation back:
//
//   - answers, by address, protocol and port (backends);
//   - ICMP errors, which have no port of their own, by address (senders). One
//     about something else is routed then instead of switched, which keeps its
//     source;
//   - all fragments of UDP datagrams, by address: the later ones carry no
//     ports, and connection tracking has to see all of a datagram or none.
//
// Frames for this host, such as all that leaves a routed network, are there already.
func (t *Table) bridgeTable() TableSpec {
	lift := [...][]Rule{V4: {
		{MatchGroup{Not: true, Group: spec.TrustedGroup}, jump("origin")},
		{MatchReceiver{Host: true}, accept},
		{MatchIPv6{Bridged: true}, goTo("lift6")},
	}, V6: nil}
	sets := append(append(t.elems.of("bridge"), pluggable), t.guestSets()...)
	for _, v := range versions {
		toBridge := Lift{[]Field{v.saddr()}, v.name("senders")}
		rules := slices.Concat(lift[v], t.askRules(v), []Rule{answerRule(v)}, t.shadowRules(v), policeRules(v))
		if v == V4 && len(t.here) > 0 {
			// A workload on a LAN sends these packets to the LAN's router, which has no route for them.
			sets = append(sets, intervals(V4, "here", t.here))
			rules = append(rules, Rule{in("here", V4.daddr()), MatchReceiver{}, Lift{[]Field{V4.saddr()}, "lans"}})
		}
		rules = append(rules, Rule{fullTCP, accept})
		for _, e := range errorTypes[v] {
			rules = append(rules, Rule{MatchICMP{v, e[0], e[1]}, MatchReceiver{}, toBridge})
		}
		lift[v] = append(rules, Rule{MatchProto{UDP}, MatchFragment{v}, MatchReceiver{}, toBridge})
	}
	return TableSpec{
		Family: "bridge", Name: TableName, Sets: sets,
		Chains: append([]Chain{
			{Name: "lift", Type: "filter", Hook: "prerouting", Priority: 0, Rules: lift[V4]},
			{Name: "lift6", Rules: lift[V6]},
		}, originChains()...),
	}
}

// answerRule lifts answers.
func answerRule(v Version) Rule {
	return Rule{MatchReceiver{}, Lift{[]Field{v.saddr(), proto, sport}, v.name("backends")}}
}

// errorTypes are those of the messages that a host sends about a packet it got
// (RFC 1122 section 3.2.2, RFC 4443 section 3), as ranges. A redirect is none
// of its own.
var errorTypes = [len(versions)][][2]uint8{V4: {{3, 3}, {11, 12}}, V6: {{1, 4}}}
