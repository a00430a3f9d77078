package members

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"nodenet/internal/controller"
	"nodenet/internal/state"
)

// methodHolds is the RPC by which a node asks another how much of its tables
// that one lacks. It has two steps, so that equal nodes exchange hashes only:
//
//	A ── marks, bucket hashes ──► B
//	A ◄─ marks that are behind, buckets that differ ── B
//	A ── versions of the records in those buckets ───► B     in parts
//	A ◄─ how many of them it lacks ─────────────────── B
const methodHolds = "state.holds"

// holdsPart bounds what is listed in one message.
const holdsPart = 2000

// holdsTimeout bounds one call.
const holdsTimeout = 3 * time.Second

type holdsAsk struct {
	Heads   []state.Head `cbor:"1,keyasint,omitempty"`
	Buckets []state.Sum  `cbor:"2,keyasint,omitempty"`
	Items   []holdsItem  `cbor:"3,keyasint,omitempty"`
	Objects bool         `cbor:"4,keyasint,omitempty"` // asks for holdsAnswer.Objects
	Flush   bool         `cbor:"5,keyasint,omitempty"` // respond once all records are on disk
	Settle  bool         `cbor:"6,keyasint,omitempty"` // respond once they are applied, or with an error
}

type holdsItem struct {
	ID      state.ID      `cbor:"1,keyasint"`
	Version state.Version `cbor:"2,keyasint"`
}

type holdsAnswer struct {
	Behind  []state.Head `cbor:"1,keyasint,omitempty"` // Mark: what the answerer holds
	Differ  []int        `cbor:"2,keyasint,omitempty"`
	Lacks   int          `cbor:"3,keyasint,omitempty"` // of Items
	Objects []byte       `cbor:"4,keyasint,omitempty"` // state.Snapshot.ObjectSum, if buckets differ
}

// Handlers are the questions of other nodes about the tables.
func (m *Members) Handlers() map[string]controller.Handler {
	return map[string]controller.Handler{methodHolds: controller.Handle(m.holds)}
}

func (m *Members) holds(ctx context.Context, _ state.NodeID, q holdsAsk) (a holdsAnswer, err error) {
	sn := m.Store.Snapshot()
	for _, h := range q.Heads {
		if own := sn.Head(h.Owner); own.Mark.Compare(h.Mark) < 0 {
			a.Behind = append(a.Behind, state.Head{Owner: h.Owner, Mark: own.Mark})
		}
	}
	if ours := sn.Buckets(); len(q.Buckets) == len(ours) {
		for i := range ours {
			if ours[i] != q.Buckets[i] {
				a.Differ = append(a.Differ, i)
			}
		}
	}
	for _, it := range q.Items {
		if rec, ok := sn.Get(it.ID); !ok || state.Compare(it.ID.Class, rec.Version, it.Version) < 0 {
			a.Lacks++
		}
	}
	if q.Objects && len(a.Differ) > 0 {
		a.Objects = sn.ObjectSum()
	}
	if q.Settle && !m.Settled(ctx, sn.Rev(), holdsTimeout/2) {
		return a, errors.New("the changes are not applied yet")
	}
	if q.Flush {
		err = m.Store.Flush()
	}
	return a, err
}

// lacks asks a node how many records of a snapshot it does not hold yet.
func (m *Members) lacks(ctx context.Context, to state.NodeID, sn *state.Snapshot) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, holdsTimeout)
	defer cancel()
	// What this node has collected since the snapshot will never reach the other one.
	now, buckets := m.Store.Snapshot(), sn.Buckets()
	heads := slices.DeleteFunc(sn.Heads(), func(h state.Head) bool { return now.EpochOf(h.Owner) == 0 })
	for i := range heads {
		heads[i] = heads[i].Bare()
	}
	ask := func(q holdsAsk) (holdsAnswer, error) {
		return controller.Ask[holdsAnswer](ctx, m.Peers, to, methodHolds, holdsTimeout, q)
	}
	all, err := ask(holdsAsk{Heads: heads[:min(len(heads), holdsPart)], Buckets: buckets[:]})
	if err != nil {
		return 0, err
	}
	for part := range slices.Chunk(heads[min(len(heads), holdsPart):], holdsPart) {
		a, err := ask(holdsAsk{Heads: part})
		if err != nil {
			return 0, err
		}
		all.Behind = append(all.Behind, a.Behind...)
	}
	missing := 0
	for _, h := range all.Behind {
		// Without our floor: only records that it lacks count.
		missing += max(1, len(sn.Delta(h.Owner, h.Mark, 0).Records))
	}
	var items []holdsItem
	for _, i := range all.Differ {
		if i < 0 || i >= state.NumBuckets {
			return 0, fmt.Errorf("%s names bucket %d of %d", to.Short(), i, state.NumBuckets)
		}
		for _, r := range sn.Bucket(i) {
			if _, kept := now.Get(r.ID); kept {
				items = append(items, holdsItem{r.ID, r.Version})
			}
		}
	}
	for part := range slices.Chunk(items, holdsPart) {
		a, err := ask(holdsAsk{Items: part})
		if err != nil {
			return 0, err
		}
		missing += a.Lacks
	}
	return missing, nil
}
