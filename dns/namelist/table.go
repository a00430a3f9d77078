// Package namelist reads lists of domain names, in the formats that blocklists are published in, into compact tables.
// docs/guides/blocking.md describes the formats.
package namelist

import (
	"hash/maphash"
	"slices"

	"nodenet/api"
)

// Action is what an entry asks for. Of several entries that match a name, the greatest action counts.
type Action uint8

// The actions. The important ones are those of Adblock's modifier $important.
const (
	None Action = iota
	Block
	Except
	ImportantBlock
	ImportantExcept
)

// Blocks reports whether a name with this action is blocked.
func (a Action) Blocks() bool { return a == Block || a == ImportantBlock }

// Scope is the part of a domain that an entry covers.
type Scope uint8

// The scopes.
const (
	Exact Scope = 1 << iota
	Subdomains
	domain = Exact | Subdomains
)

// Key stands for a name in all tables of this process. It is a hash of 64 bits with a secret seed, so one lookup
// in 10^13 mistakes a name for one of a million entries, and the author of a list cannot arrange that.
type Key uint64

var seed = maphash.MakeSeed()

// KeyOf returns the key of a lower-case name without the final dot.
func KeyOf(name []byte) Key { return Key(maphash.Bytes(seed, name)) }

// index spreads keys evenly over n places.
func (k Key) index(n int) int { return int(uint64(k>>32) * uint64(n) >> 32) }

// bits are those of the key in its word of the Bloom filter.
func (k Key) bits() uint64 { return 1<<(k&63) | 1<<(k>>6&63) | 1<<(k>>12&63) }

// entry takes 12 bytes. With a field of 64 bits it would be padded to 16.
type entry struct {
	high, low uint32 // of the key
	rest      uint32 // line, action (3 bits), scope (2 bits); 0: a free slot
}

const (
	lineShift = 5
	maxLines  = 1<<(32-lineShift) - 1
)

func newEntry(name string, a Action, s Scope, line int) entry {
	k := maphash.String(seed, name)
	return entry{uint32(k >> 32), uint32(k), uint32(line)<<lineShift | uint32(a)<<2 | uint32(s)}
}

func (e entry) key() Key       { return Key(e.high)<<32 | Key(e.low) }
func (e entry) line() int      { return int(e.rest >> lineShift) }
func (e entry) action() Action { return Action(e.rest >> 2 & 7) }
func (e entry) scope() Scope   { return Scope(e.rest) & domain }

// rule is the entry without its line.
func (e entry) rule() entry { return entry{e.high, e.low, e.rest & (1<<lineShift - 1)} }

// Table is an immutable hash table with linear probing. Its slots have no pointers, so the garbage collector does
// not scan them.
type Table struct {
	Entries int                // without duplicates
	Skipped int                // lines
	Reasons []api.SkippedLines // in the order of their first lines

	// Most lookups find nothing, and read only one word of this Bloom filter. It is small enough for the CPU's cache.
	bloom []uint64
	slots []entry

	patterns Patterns
	rules    []patternRule // of patterns, in the same order
}

// fill adds n entries, except those that are disabled.
func (t *Table) fill(chunks [][]entry, n int, disabled map[entry]bool) {
	t.bloom, t.slots = make([]uint64, n/6+1), make([]entry, n+n/2+1)
	for _, chunk := range chunks {
		for _, e := range chunk {
			if !disabled[e.rule()] {
				t.insert(e)
			}
		}
	}
}

func (t *Table) insert(e entry) {
	k := e.key()
	i := k.index(len(t.slots))
	for ; t.slots[i].rest != 0; i = t.next(i) {
		if t.slots[i].rule() == e.rule() {
			return
		}
	}
	t.slots[i] = e
	t.bloom[k.index(len(t.bloom))] |= k.bits()
	t.Entries++
}

func (t *Table) next(i int) int {
	if i+1 == len(t.slots) {
		return 0
	}
	return i + 1
}

// Find returns the greatest action for a name or for its subdomains, and the line that asks for it.
func (t *Table) Find(k Key, s Scope) (a Action, line int) {
	if k.bits()&^t.bloom[k.index(len(t.bloom))] != 0 {
		return None, 0
	}
	for i := k.index(len(t.slots)); t.slots[i].rest != 0; i = t.next(i) {
		if e := t.slots[i]; e.key() == k && e.scope()&s != 0 && e.action() > a {
			a, line = e.action(), e.line()
		}
	}
	return a, line
}

func (t *Table) skip(line int, why reason) {
	i := slices.IndexFunc(t.Reasons, func(s api.SkippedLines) bool { return s.Reason == string(why) })
	if i < 0 {
		i, t.Reasons = len(t.Reasons), append(t.Reasons, api.SkippedLines{Reason: string(why), FirstLine: line})
	}
	t.Reasons[i].Count++
	t.Skipped++
}
