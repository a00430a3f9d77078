package cluster

import (
	"hash/maphash"

	"nodenet/dns/plugin/packed"
)

// lookahead is what the table has for a batch of questions, found before the
// first of them is answered.
//
// Finding a name is six dependent loads that miss the processor's caches, one
// after the other. Done for the whole batch step by step, those of different
// names overlap. What is found is kept, so that a name is looked up once.
type lookahead struct {
	names *nameTable // that the nodes are of; nil: nothing is known
	found [packed.BatchSize]foundName
	sum   uint32
}

type foundName struct {
	hash uint64
	in   bucket
	node *node // may have another name; nil: there is none
}

// Forget drops the table, so that a quiet socket does not hold it.
func (l *lookahead) Forget() { l.names = nil }

// Prefetch looks up the names of a batch. It changes nothing but the time that
// answering takes: without it, that is more than twice as long.
func (c *Cluster) Prefetch(b *packed.Batch) {
	z := c.zone.Load()
	if z == nil {
		return
	}
	l, ok := b.Found.(*lookahead)
	if !ok {
		l = new(lookahead)
		b.Found = l
	}
	t := z.names
	l.names = t
	found := l.found[:len(b.Names)]
	for i := range found {
		found[i].hash = maphash.String(t.seed, b.Names[i].Text)
	}
	for i := range found {
		p, slot := t.split(found[i].hash)
		found[i].in = t.pages[p][slot]
	}
	for i := range found {
		found[i].node = found[i].in.tagged(found[i].hash)
	}
	// What comes now is only touched.
	sum := uint32(0)
	for i := range found {
		if n := found[i].node; n != nil {
			sum += uint32(len(n.name)) + uint32(n.shown)
		}
	}
	for i := range found {
		if n := found[i].node; n != nil && n.shown > 0 && len(n.sets[0].data) > 0 {
			sum += uint32(n.name[0]) + uint32(n.sets[0].data[0])
		}
	}
	l.sum += sum // so that the loads are not left out
}

// found returns the node of the question in hand, or nil.
func (z *zone) found(w *packed.Writer) *node {
	if w.Ahead != nil {
		if l, ok := w.Ahead.Found.(*lookahead); ok && l.names == z.names {
			if n := l.found[w.At].node; n == nil || n.name == w.Name {
				return n
			}
		}
	}
	return z.names.get(w.Name)
}
