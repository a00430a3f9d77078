package lb

import (
	"slices"

	"nodenet/lb/nft"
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
func (t *Table) bridgeTable() nft.TableSpec {
	lift := [...][]nft.Rule{nft.V4: {
		fromWorkloadToHost,
		{nft.MatchGroup{Not: true, Group: spec.TrustedGroup}, nft.Jump("origin")},
		{nft.MatchReceiver{Host: true}, nft.Accept},
		{nft.MatchIPv6{Bridged: true}, nft.GoTo("lift6")},
	}, nft.V6: nil}
	sets := append(append(t.elems.of("bridge"), pluggable), t.guestSets()...)
	for _, v := range nft.Versions {
		toBridge := nft.Lift{Fields: []nft.Field{v.Saddr()}, Map: v.Name("senders")}
		rules := slices.Concat(lift[v], t.askRules(v), []nft.Rule{answerRule(v)}, t.shadowRules(v), policeRules(v))
		if v == nft.V4 && len(t.here) > 0 {
			// A workload on a LAN sends these packets to the LAN's router, which has no route for them.
			sets = append(sets, nft.Intervals(nft.V4, "here", t.here))
			rules = append(rules, nft.Rule{nft.In("here", nft.V4.Daddr()), nft.MatchReceiver{},
				nft.Lift{Fields: []nft.Field{nft.V4.Saddr()}, Map: "lans"}})
		}
		rules = append(rules, nft.Rule{fullTCP, nft.Return})
		for _, e := range errorTypes[v] {
			rules = append(rules, nft.Rule{nft.MatchICMP{V: v, First: e[0], Last: e[1]}, nft.MatchReceiver{}, toBridge})
		}
		lift[v] = append(rules, nft.Rule{nft.MatchProto{Proto: nft.UDP}, nft.MatchFragment{V: v}, nft.MatchReceiver{},
			toBridge})
	}
	return nft.TableSpec{
		Family: "bridge", Name: nft.TableName, Sets: sets,
		Chains: append([]nft.Chain{
			{Name: "lift", Type: "filter", Hook: "prerouting", Priority: 0, Rules: lift[nft.V4]},
			{Name: "lift6", Rules: lift[nft.V6]},
		}, originChains()...),
	}
}

// answerRule lifts answers.
func answerRule(v nft.Version) nft.Rule {
	return nft.Rule{nft.MatchReceiver{},
		nft.Lift{Fields: []nft.Field{v.Saddr(), nft.Proto, nft.Sport}, Map: v.Name("backends")}}
}

// errorTypes are those of the messages that a host sends about a packet it got
// (RFC 1122 section 3.2.2, RFC 4443 section 3), as ranges. A redirect is none
// of its own.
var errorTypes = [len(nft.Versions)][][2]uint8{nft.V4: {{3, 3}, {11, 12}}, nft.V6: {{1, 4}}}
