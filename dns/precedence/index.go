package precedence

import (
	"hash/maphash"
	"iter"
	"maps"
	"slices"
)

// Index finds holders by name. It is immutable, and versions share what did not change. The zero value is empty.
type Index struct {
	shards [indexShards]map[string]entry
	size   int
}

const indexShards = 256

type entry struct {
	holders []*Holder
	varies  bool
}

var seed = maphash.MakeSeed()

func shardOf(name string) uint8 { return uint8(maphash.String(seed, name)) }

// Change replaces the holders with the IDs of Old by New.
type Change struct{ Old, New []*Holder }

// With returns the index after a change. Its cost depends only on the names that change.
func (ix *Index) With(c Change) *Index {
	if len(c.Old)+len(c.New) == 0 {
		return ix
	}
	gone := map[string]bool{}
	added := map[string][]*Holder{} // has a key for each name that changes
	for _, h := range c.Old {
		gone[h.ID] = true
		for _, name := range h.Names {
			added[name] = nil
		}
	}
	for _, h := range c.New {
		for _, name := range h.Names {
			added[name] = append(added[name], h)
		}
	}
	next := *ix
	var copied [indexShards]bool
	for name, more := range added {
		at := shardOf(name)
		if !copied[at] {
			next.shards[at] = make(map[string]entry, len(ix.shards[at])+1)
			maps.Copy(next.shards[at], ix.shards[at])
			copied[at] = true
		}
		was := ix.Holders(name)
		holders := append(filter(was, func(h *Holder) bool { return !gone[h.ID] }), more...)
		next.size += len(holders) - len(was)
		if len(holders) == 0 {
			delete(next.shards[at], name)
		} else {
			next.shards[at][name] = entry{holders: holders, varies: varies(holders, name)}
		}
	}
	return &next
}

func varies(holders []*Holder, name string) bool {
	isSpecial := func(h *Holder) bool {
		return h.Namespace != holders[0].Namespace || h.Namespace == "" || h.Unhealthy || h.Withdrawn || h.Secondary ||
			!SameOwner(h, holders[0], name)
	}
	runs := func(h *Holder) bool { return len(h.Addrs) > 0 }
	return slices.ContainsFunc(holders, isSpecial) || !slices.ContainsFunc(holders, runs)
}

// IsEmpty reports whether there is no holder.
func (ix *Index) IsEmpty() bool { return ix.size == 0 }

func (ix *Index) entry(name string) entry {
	if ix.IsEmpty() {
		return entry{}
	}
	return ix.shards[shardOf(name)][name]
}

// Holders implements that method of Names.
func (ix *Index) Holders(name string) []*Holder { return ix.entry(name).holders }

// Varies is a quick test. If it is false, the name has at most one owner, which runs and is healthy.
func (ix *Index) Varies(name string) bool { return ix.entry(name).varies }

// All returns each holder once, in no order.
func (ix *Index) All() (all []*Holder) {
	for _, shard := range &ix.shards {
		for name, e := range shard {
			all = append(all, filter(e.holders, func(h *Holder) bool { return h.Names[0] == name })...)
		}
	}
	return all
}

// Varying returns the names with several holders for which Varies is true, in no order.
func (ix *Index) Varying() iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, shard := range &ix.shards {
			for name, e := range shard {
				if e.varies && len(e.holders) > 1 && !yield(name) {
					return
				}
			}
		}
	}
}
