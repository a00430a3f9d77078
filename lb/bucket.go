package lb

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"nodenet/lb/nft"
)

// bucketSets are the verdict maps from classes to chains. They are as small as
// the number of different classes, since a verdict map is checked as a whole
// with every change.
func (c chainset) bucketSets() []nft.Set {
	empty := func(name string) nft.Set {
		return nft.Set{Name: name, Key: []nft.Kind{nft.KindClass}, Val: []nft.Kind{nft.KindVerdict}}
	}
	bkt, keep := empty("bkt"), empty("keepbkt")
	learners := nft.Set{Name: "learners", Key: []nft.Kind{nft.KindProto}, Val: []nft.Kind{nft.KindVerdict}}
	if len(c.keep) > 0 {
		for _, p := range []uint8{nft.TCP, nft.UDP, nft.SCTP} {
			learners.Add(nft.Key(nil).Proto(p), "learn")
		}
	}
	bkt.Elems = []nft.Elem{{Key: refusing.elem(), Val: "later"}}
	for k := range c.classes {
		bkt.Elems = append(bkt.Elems, nft.Elem{Key: k.elem(), Val: k.chainName()})
	}
	for n := range c.keep {
		keep.Elems = append(keep.Elems, nft.Elem{Key: class(n).elem(), Val: keepName(n)})
	}
	out := []nft.Set{bkt, keep, learners}
	for i := range out {
		out[i].Elems = nft.Sorted(out[i].Elems)
	}
	return out
}

func keepName(seconds uint32) string { return fmt.Sprintf("keep-%d", seconds) }

// chains are those of the set, sorted.
func (c chainset) chains() []nft.Chain {
	var out []nft.Chain
	for _, k := range slices.Sorted(maps.Keys(c.classes)) {
		out = append(out, k.chain())
	}
	for _, n := range slices.Sorted(maps.Keys(c.keep)) {
		out = append(out, keepChain(n))
	}
	if len(c.keep) > 0 {
		out = append(out, learnChain())
	}
	return out
}

// addChains makes the chains that are used for the first time, and updates the verdict maps. A chain that they no
// longer name is pruned.
func addChains(o *nft.Ops, old, now chainset) {
	had := make(map[string]bool)
	for _, c := range old.chains() {
		had[c.Name] = true
	}
	for _, c := range now.chains() {
		if !had[c.Name] {
			o.Chains = append(o.Chains, nft.ChainOp{Family: "inet", Chain: c})
		}
	}
	o.Sets = append(o.Sets, diffSets(&nft.TableSpec{Sets: old.bucketSets()},
		&nft.TableSpec{Family: "inet", Sets: now.bucketSets()})...)
}

// chain is that of a class. It serves both versions: a service may have as many
// backends of the one as another has of the other. The priority is cleared,
// because a packet of the host's own keeps it up to the queueing discipline;
// that of sticky services is looked at once more.
func (c class) chain() nft.Chain {
	out := nft.Chain{Name: c.chainName()}
	var lead nft.Rule
	if c&sticky != sticky {
		lead = nft.Rule{nft.PutPriority{}}
	}
	add := func(r ...nft.Stmt) {
		out.Rules = append(out.Rules, append(lead, r...))
		lead = nil
	}
	for _, v := range nft.Versions {
		set := func(base string) string { return v.Name(c.kind().prefix() + base) }
		target := []nft.Field{v.Daddr(), nft.Proto, nft.Dport}
		port := target
		if c.kind() == ofNode {
			port = target[1:]
		}
		if c&onSome != 0 {
			add(inL4, nft.NotIn(set("on"), target...), nft.PutPriority{}, nft.Return)
		}
		if c&fromSome != 0 {
			add(inL4, nft.NotIn(set("from"), append([]nft.Field{v.Saddr()}, port...)...), nft.Drop)
		}
		pick := nft.Field{ID: nft.FieldSlot, Mod: uint32(c.slots())}
		hash := nft.Field{ID: nft.FieldHash, Mod: uint32(c.slots()), V: v}
		if c&(bySource|byMaglev) != 0 {
			pick = hash
		}
		if c&byNetwork != 0 {
			slot := pick
			if c&sticky == sticky { // these clients keep their backends by their addresses
				slot = hash
			}
			add(inL4, nft.DNATMap{V: v, Fields: slices.Concat([]nft.Field{nft.Iif}, port, []nft.Field{slot}),
				Map: set("neteps")})
		}
		if c&sticky == sticky {
			// What is remembered of a backend that is not one any more is forgotten.
			client := append([]nft.Field{v.Saddr()}, target...)
			add(inL4, nft.SetPriority{Fields: client, Map: v.Name("aff")},
				nft.DNATMap{V: v, Fields: append(slices.Clip(port), nft.Priority), Map: set("affeps")})
			add(inL4, nft.Unlearn{Fields: client, Map: v.Name("aff")})
		}
		add(inL4, nft.DNATMap{V: v, Fields: append(slices.Clip(port), pick), Map: set("eps"), KeepPort: c.kind() == ofRange})
	}
	return out
}

// learnChain finds for how long a client keeps its backend. It exists once some
// service has affinity, because nft 1.0.6 prints such rules but cannot read
// them: all other rulesets can be given to it.
func learnChain() nft.Chain {
	out := nft.Chain{Name: "learn"}
	for _, v := range nft.Versions {
		out.Rules = append(out.Rules,
			nft.Rule{inL4, nft.SetPriority{Fields: []nft.Field{v.OrigDaddr(), nft.Proto, nft.OrigDport}, Map: v.Name("keep")},
				nft.Vmap{F: nft.Priority, Map: "keepbkt"}},
			nft.Rule{inL4, nft.SetPriority{Fields: []nft.Field{nft.Proto, nft.OrigDport}, Map: v.Name("npkeep")},
				nft.Vmap{F: nft.Priority, Map: "keepbkt"}},
		)
	}
	out.Rules = append(out.Rules, nft.Rule{nft.PutPriority{}})
	return out
}

// keepChain learns which backend a client got. It comes after translation, when
// the packet has the backend's address; what the client sent to is conntrack's.
func keepChain(seconds uint32) nft.Chain {
	out := nft.Chain{Name: keepName(seconds)}
	for _, v := range nft.Versions {
		out.Rules = append(out.Rules, nft.Rule{
			inL4, nft.SetPriority{Fields: []nft.Field{v.Daddr(), nft.Proto, nft.Dport}, Map: v.Name("ids")},
			nft.Learn{Fields: []nft.Field{v.Saddr(), v.OrigDaddr(), nft.Proto, nft.OrigDport},
				Map: v.Name("aff"), Seconds: seconds},
		})
	}
	out.Rules = append(out.Rules, nft.Rule{nft.PutPriority{}})
	return out
}

// backendID is what the affinity of a client remembers: the backend's identity
// on every node and in every version. Two backends of a service would share
// one in less than one of four thousand services of 256; clients of the one
// then go over to the other.
func backendID(b netip.AddrPort) class { return identified | class(identity(b))&0x7ffffff }
