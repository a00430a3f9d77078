package lb

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
)

// bucketSets are the verdict maps from classes to chains. They are as small as
// the number of different classes, since a verdict map is checked as a whole
// with every change.
func (c chainset) bucketSets() []Set {
	empty := func(name string) Set {
		return Set{Name: name, Key: []Kind{KindClass}, Val: []Kind{KindVerdict}}
	}
	bkt, keep := empty("bkt"), empty("keepbkt")
	learners := Set{Name: "learners", Key: []Kind{KindProto}, Val: []Kind{KindVerdict}}
	if len(c.keep) > 0 {
		for _, p := range []uint8{TCP, UDP, SCTP} {
			learners.add(key(nil).proto(p), "learn")
		}
	}
	bkt.Elems = []Elem{{Key: refusing.elem(), Val: "later"}}
	for k := range c.classes {
		bkt.Elems = append(bkt.Elems, Elem{Key: k.elem(), Val: k.chainName()})
	}
	for n := range c.keep {
		keep.Elems = append(keep.Elems, Elem{Key: class(n).elem(), Val: keepName(n)})
	}
	out := []Set{bkt, keep, learners}
	for i := range out {
		out[i].Elems = sorted(out[i].Elems)
	}
	return out
}

func keepName(seconds uint32) string { return fmt.Sprintf("keep-%d", seconds) }

// chains are those of the set, sorted.
func (c chainset) chains() []Chain {
	var out []Chain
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

// addChains makes the chains that are used for the first time, and leads to
// them.
func (o *Ops) addChains(old, now chainset) {
	had := make(map[string]bool)
	for _, c := range old.chains() {
		had[c.Name] = true
	}
	for _, c := range now.chains() {
		if !had[c.Name] {
			o.Chains = append(o.Chains, ChainOp{Family: "inet", Chain: c})
		}
	}
	o.Sets = append(o.Sets, diffSets("inet", old.bucketSets(), now.bucketSets())...)
}

// chain is that of a class. It serves both versions: a service may have as many
// backends of the one as another has of the other. The priority is cleared,
// because a packet of the host's own keeps it up to the queueing discipline;
// that of sticky services is looked at once more.
func (c class) chain() Chain {
	out := Chain{Name: c.chainName()}
	var lead Rule
	if c&sticky != sticky {
		lead = Rule{PutPriority{}}
	}
	add := func(r ...Stmt) {
		out.Rules = append(out.Rules, append(lead, r...))
		lead = nil
	}
	for _, v := range versions {
		set := func(base string) string { return v.name(c.kind().prefix() + base) }
		target := []Field{v.daddr(), proto, dport}
		port := target
		if c.kind() == ofNode {
			port = target[1:]
		}
		if c&onSome != 0 {
			add(inL4, notIn(set("on"), target...), PutPriority{}, goBack)
		}
		if c&fromSome != 0 {
			add(inL4, notIn(set("from"), append([]Field{v.saddr()}, port...)...), drop)
		}
		pick := Field{ID: FieldSlot, Mod: uint32(c.slots())}
		hash := Field{ID: FieldHash, Mod: uint32(c.slots()), V: v}
		if c&(bySource|byMaglev) != 0 {
			pick = hash
		}
		if c&byNetwork != 0 {
			slot := pick
			if c&sticky == sticky { // these clients keep their backends by their addresses
				slot = hash
			}
			add(inL4, DNATMap{V: v, Fields: slices.Concat([]Field{iif}, port, []Field{slot}), Map: set("neteps")})
		}
		if c&sticky == sticky {
			// What is remembered of a backend that is not one any more is forgotten.
			client := append([]Field{v.saddr()}, target...)
			add(inL4, SetPriority{client, v.name("aff")},
				DNATMap{V: v, Fields: append(slices.Clip(port), priority), Map: set("affeps")})
			add(inL4, Unlearn{Fields: client, Map: v.name("aff")})
		}
		add(inL4, DNATMap{V: v, Fields: append(slices.Clip(port), pick), Map: set("eps"), KeepPort: c.kind() == ofRange})
	}
	return out
}

// learnChain finds for how long a client keeps its backend. It exists once some
// service has affinity, because nft 1.0.6 prints such rules but cannot read
// them: all other rulesets can be given to it.
func learnChain() Chain {
	out := Chain{Name: "learn"}
	for _, v := range versions {
		out.Rules = append(out.Rules,
			Rule{inL4, SetPriority{[]Field{v.origDaddr(), proto, origDport}, v.name("keep")}, Vmap{priority, "keepbkt"}},
			Rule{inL4, SetPriority{[]Field{proto, origDport}, v.name("npkeep")}, Vmap{priority, "keepbkt"}},
		)
	}
	out.Rules = append(out.Rules, Rule{PutPriority{}})
	return out
}

// keepChain learns which backend a client got. It comes after translation, when
// the packet has the backend's address; what the client sent to is conntrack's.
func keepChain(seconds uint32) Chain {
	out := Chain{Name: keepName(seconds)}
	for _, v := range versions {
		out.Rules = append(out.Rules, Rule{
			inL4, SetPriority{[]Field{v.daddr(), proto, dport}, v.name("ids")},
			Learn{Fields: []Field{v.saddr(), v.origDaddr(), proto, origDport},
				Map: v.name("aff"), Seconds: seconds},
		})
	}
	out.Rules = append(out.Rules, Rule{PutPriority{}})
	return out
}

// backendID is what the affinity of a client remembers: the backend's identity
// on every node and in every version. Two backends of a service would share
// one in less than one of four thousand services of 256; clients of the one
// then go over to the other.
func backendID(b netip.AddrPort) class { return identified | class(identity(b))&0x7ffffff }
