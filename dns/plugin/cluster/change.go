package cluster

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/internal/state"
)

// buildZone derives a zone from a view. It is a pure function.
func buildZone(v *state.View, opt zoneOptions) *zone {
	z := &zone{
		view: v, rev: v.Rev, seq: 1, static: 1, opt: opt,
		origins: append(append(plugin.Zones{}, opt.forward...), opt.reverse...),
		names:   newNameTable(), wildcards: wildcardsOf(v),
	}
	z.addLANs(v)
	d := newChangeSet(z)
	b := newSources(d, z, v, 1)
	for _, origin := range z.origins {
		b.apex(origin)
	}
	seen := make(map[string]bool) // names that differ in letter case only are one, the first
	for s := range v.Services() {
		if !canonical(s) {
			z.odd = true
		}
		if key := plugin.Label(s.Name) + "." + plugin.Label(s.Namespace); !seen[key] {
			seen[key] = true
			b.service(s, nil)
		}
	}
	for e := range v.Endpoints() {
		b.endpoint(e)
	}
	for i := range v.Nodes {
		b.node(&v.Nodes[i])
	}
	for i := range v.Names {
		b.static(&v.Names[i])
	}
	for i := range v.ReservedHosts {
		b.reservation(&v.ReservedHosts[i])
	}
	z.names = d.apply()
	z.denials = z.packDenials()
	return z
}

// change derives the zone of a view from that of an older one. It returns nil
// when only buildZone can. The cost depends on the difference, not on the
// size of the zone.
func (z *zone) change(old, v *state.View) *zone {
	diff := v.Since(old)
	if z.odd || z.rev != old.Rev || diff.All || z.opt.zonal && diff.InNodes(state.NodeRest) &&
		!maps.Equal(zonesOfNodes(old), zonesOfNodes(v)) {
		return nil
	}
	out := &zone{
		view: v, rev: v.Rev, seq: z.seq + 1, static: z.static, opt: z.opt, origins: z.origins, names: z.names,
		lans: z.lans, wildcards: z.wildcards,
	}
	d := newChangeSet(out)
	minus, plus := newSources(d, out, old, -1), newSources(d, out, v, 1)
	if !maps.Equal(minus.local, plus.local) || !slices.Equal(old.LeaseZones, v.LeaseZones) {
		return nil
	}
	for _, p := range diff.Services {
		was, is := p.Old, p.New
		switch {
		case was != nil && !canonical(was), is != nil && !canonical(is):
			return nil
		case was != nil && is != nil && sameService(was, is):
			minus.service(was, is)
			plus.service(is, was)
			continue
		}
		if was != nil {
			minus.service(was, nil)
		}
		if is != nil {
			plus.service(is, nil)
		}
	}
	for _, p := range diff.Endpoints {
		if p.Old != nil {
			minus.endpoint(p.Old)
		}
		if p.New != nil {
			plus.endpoint(p.New)
		}
	}
	for _, p := range diff.Members {
		if p.Old != nil {
			minus.node(p.Old)
		}
		if p.New != nil {
			plus.node(p.New)
		}
	}
	if diff.Names {
		out.static, out.wildcards = out.seq, wildcardsOf(v)
		replace(old.Names, v.Names, minus.static, plus.static)
		replace(old.ReservedHosts, v.ReservedHosts, minus.reservation, plus.reservation)
	}
	if diff.Names || diff.Ingress || diff.InNodes(state.NodeRest) {
		renameLeases(minus, plus, diff.Endpoints)
	}
	out.names = d.apply()
	out.denials = out.packDenials()
	return out
}

// replace changes the sources of one sorted list to those of another.
func replace[T comparable](was, is []T, remove, add func(*T)) {
	was, is = withoutCommonEnds(was, is)
	for i := range was {
		remove(&was[i])
	}
	for i := range is {
		add(&is[i])
	}
}

// withoutCommonEnds cuts off what two lists begin and end with alike. Of sorted lists that differ in one item,
// only that one is left.
func withoutCommonEnds[T comparable](a, b []T) (restA, restB []T) {
	for len(a) > 0 && len(b) > 0 && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for len(a) > 0 && len(b) > 0 && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	return a, b
}

// changeSet collects changes of names.
type changeSet struct {
	zone    *zone
	changes map[string]*nameChange
	only    string // the one name that counts; empty: all
}

// nameChange is what changes about one name.
type nameChange struct {
	ops      []op
	children int32
}

// op adds a record n times; with qtype 0 a pin.
type op struct {
	qtype uint16
	layer layer
	n     int32
	data  string
}

func newChangeSet(z *zone) *changeSet {
	return &changeSet{zone: z, changes: make(map[string]*nameChange)}
}

func (d *changeSet) change(name string) *nameChange {
	e := d.changes[name]
	if e == nil {
		e = new(nameChange)
		d.changes[name] = e
	}
	return e
}

func (d *changeSet) add(name string, o op) {
	if d.only != "" && name != d.only {
		return
	}
	e := d.change(name)
	e.ops = append(e.ops, o)
}

// apply returns the name table with the changes. Names go from the longest to
// the shortest, so that those above exist as long as something is below them.
func (d *changeSet) apply() *nameTable {
	var byDepth [][]string
	put := func(name string) {
		depth := strings.Count(name, ".")
		if name == "." {
			depth = 0
		}
		for len(byDepth) <= depth {
			byDepth = append(byDepth, nil)
		}
		byDepth[depth] = append(byDepth[depth], name)
	}
	for name := range d.changes {
		put(name)
	}
	out := make(map[string]*node, len(d.changes))
	for depth := len(byDepth) - 1; depth >= 0; depth-- {
		for _, name := range byDepth[depth] {
			was := d.zone.names.get(name)
			is := d.changes[name].node(name, was)
			out[name] = is
			if (was == nil) == (is == nil) {
				continue
			}
			parent := d.zone.parent(name)
			if parent == "" {
				continue
			}
			if d.changes[parent] == nil {
				put(parent)
			}
			if is != nil {
				d.change(parent).children++
			} else {
				d.change(parent).children--
			}
		}
	}
	return d.zone.names.with(out)
}

// parent returns the name above, or "" at and outside the zone's origins.
func (z *zone) parent(name string) string {
	if !strings.HasSuffix(name, ".") {
		return "" // see namespaceKey
	}
	origin := z.origins.Match(name)
	if origin == "" || name == origin {
		return ""
	}
	off, end := wire.NextLabel(name, 0)
	if end {
		return "."
	}
	return name[off:]
}

// node makes the new version of a node; nil: it does not exist any more.
func (e *nameChange) node(name string, was *node) *node {
	n := &node{name: name}
	var sets []rrset
	if was != nil {
		n.name, n.children, n.pins, sets = was.name, was.children, was.pins, slices.Clone(was.sets)
	}
	n.children = uint32(int32(n.children) + e.children)
	slices.SortFunc(e.ops, func(a, b op) int {
		// Additions come first, so that a removed item always exists.
		return cmp.Or(cmp.Compare(a.layer, b.layer), cmp.Compare(a.qtype, b.qtype), strings.Compare(a.data, b.data),
			cmp.Compare(b.n, a.n))
	})
	for ops := e.ops; len(ops) > 0; {
		layer, qtype := ops[0].layer, ops[0].qtype
		k := 1
		for k < len(ops) && ops[k].layer == layer && ops[k].qtype == qtype {
			k++
		}
		group := ops[:k]
		ops = ops[k:]
		if qtype == 0 {
			for _, o := range group {
				n.pins = uint32(int32(n.pins) + o.n)
			}
			continue
		}
		i := slices.IndexFunc(sets, func(s rrset) bool { return s.qtype == qtype && s.layer == layer })
		if i < 0 {
			i = len(sets)
			sets = append(sets, rrset{qtype: qtype, layer: layer})
		}
		if !sets[i].merge(group) {
			sets = slices.Delete(sets, i, i+1)
		}
	}
	if len(sets) == 0 && n.children == 0 && n.pins == 0 {
		return nil
	}
	n.setAll(sets)
	return n
}

// setAll takes over a copy of sets. Those that are seen come first.
func (n *node) setAll(sets []rrset) {
	for i := range sets {
		if sets[i].hidden = !visible(sets, i); !sets[i].hidden {
			n.shown++
		}
	}
	if len(sets) > 1 {
		slices.SortFunc(sets, func(a, b rrset) int {
			switch {
			case a.hidden && !b.hidden:
				return 1
			case b.hidden && !a.hidden:
				return -1
			}
			return cmp.Or(cmp.Compare(a.layer, b.layer), cmp.Compare(a.qtype, b.qtype))
		})
		n.sets = slices.Clone(sets)
		return
	}
	n.sets = append(n.one[:0:1], sets...)
	if len(sets) == 1 && len(sets[0].data) <= 64 {
		// Side by side: the data is read right after the name is compared.
		both := n.name + sets[0].data
		n.name, n.one[0].data = both[:len(n.name)], both[len(n.name):]
	}
}

// merge applies changes, which are sorted, to the data. An item is written as often
// as sources contribute it. False: there are no records any more.
func (s *rrset) merge(ops []op) bool {
	if s.qtype == wire.TypeSOA { // without data: one apex, never taken away
		return true
	}
	var items []string
	for rest := s.data; rest != ""; {
		n := itemLen(s.qtype, rest)
		items = append(items, rest[:n])
		rest = rest[n:]
	}
	for _, o := range ops {
		i, _ := slices.BinarySearch(items, o.data)
		for range o.n {
			items = slices.Insert(items, i, o.data)
		}
		for range -o.n {
			items = slices.Delete(items, i, i+1)
		}
	}
	s.data, s.dup = strings.Join(items, ""), false
	for i := range max(0, len(items)-1) {
		s.dup = s.dup || items[i] == items[i+1]
	}
	return len(items) > 0
}
