package gossip

import "nodenet/internal/state"

// packer puts deltas and records into frames of a reasonable size.
type packer struct {
	chunk int // records of a part
	out   []frame
	ds    []state.Delta
	rs    []state.Record
	dsize int
	rsize int
	total int
}

func sizeOf(recs []state.Record) int {
	n := 0
	for i := range recs {
		n += len(recs[i].Value) + len(recs[i].ID.Key) + 128
	}
	return n
}

// histories adds what a peer lacks of the owners' records, until the budget is
// used up; it then reports that there is more. Any part of a history may be
// the last one of an exchange: the peer says how far it came.
func (p *packer) histories(sn *state.Snapshot, d *digest, budget int) (more bool) {
	theirs := make(map[state.NodeID]state.Head, len(d.Heads))
	for _, h := range d.Heads {
		theirs[h.Owner] = h
	}
	// Histories that have begun come first, so that the peer has to keep one at a time.
	for _, pt := range d.Parts {
		h := sn.Head(pt.Owner)
		if !h.Signed() || pt.To.Compare(h.Mark) >= 0 || !pt.Replace && pt.To.Compare(h.Floor) < 0 {
			continue
		}
		if p.history(sn, h, pt.To, pt.Replace, budget) {
			return true
		}
		theirs[pt.Owner] = h
	}
	for _, h := range sn.Heads() {
		held := theirs[h.Owner]
		from, other := held.Mark, h.Over(&held) && h.Signed()
		if from.Compare(h.Mark) >= 0 && !other || !h.Signed() && h.Owner != sn.Self() {
			continue
		}
		whole := other || from == state.Mark{} || from.Compare(h.Floor) < 0
		if whole {
			from = state.Mark{}
		}
		if p.total >= budget || p.history(sn, h, from, whole, budget) {
			return true
		}
	}
	return false
}

// history adds parts up to the head, and reports whether the budget ended before.
func (p *packer) history(sn *state.Snapshot, h state.Head, from state.Mark, whole bool, budget int) (cut bool) {
	for first := true; ; first = false {
		if !first && p.total >= budget {
			return true
		}
		d := p.fit(func(limit int) state.Delta { return sn.Part(h.Owner, from, limit, whole) })
		p.add(d)
		if !d.More || d.To.Compare(from) <= 0 {
			return false
		}
		from = d.To
	}
}

// fit takes the largest part that is not much larger than a frame should be.
func (p *packer) fit(take func(limit int) state.Delta) state.Delta {
	limit := p.chunk
	d := take(limit)
	for sizeOf(d.Records) > chunkBytes && limit > 1 {
		limit = max(1, min(limit/2, len(d.Records)/2))
		d = take(limit)
	}
	return d
}

// add puts one delta into a frame.
func (p *packer) add(d state.Delta) {
	size := sizeOf(d.Records) + 64 + len(d.Key) + len(d.Hash) + len(d.Sig)
	if p.dsize+size > chunkBytes {
		p.flushDeltas()
	}
	p.ds, p.dsize, p.total = append(p.ds, d), p.dsize+size, p.total+size
}

func (p *packer) records(recs []state.Record) {
	for i := range recs {
		size := sizeOf(recs[i : i+1])
		if p.rsize+size > chunkBytes {
			p.flushRecords()
		}
		p.rs, p.rsize = append(p.rs, recs[i]), p.rsize+size
		p.total += size
	}
}

func (p *packer) flushDeltas() {
	if len(p.ds) > 0 {
		p.out = append(p.out, &deltas{Deltas: p.ds})
		p.ds, p.dsize = nil, 0
	}
}

func (p *packer) flushRecords() {
	if len(p.rs) > 0 {
		p.out = append(p.out, &records{Records: p.rs})
		p.rs, p.rsize = nil, 0
	}
}

func (p *packer) finish() []frame {
	p.flushDeltas()
	p.flushRecords()
	return p.out
}
