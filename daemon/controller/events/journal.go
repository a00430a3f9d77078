package events

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/api"
)

// perKind is how many events of each kind a journal keeps. A storm of one kind displaces no other.
const perKind = 2000

// entry is an event with its place in this node's journal.
type entry struct {
	Seq int64 `json:"seq"` // grows with each arrival, also over restarts
	api.Event
}

// journal holds the newest events. IDs sort by time, so journals that exchange their events end up equal, and an event
// that was displaced cannot return. The zero value is empty. It is safe for concurrent use.
type journal struct {
	mu     sync.Mutex
	byKind map[string][]entry // sorted by ID
	seq    int64
	grown  chan struct{} // closed at the next arrival; nil: nobody waits
}

// add takes the events that are new.
func (j *journal) add(list ...api.Event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, e := range list {
		// By the clock, so that no number is used again after the end of the file was lost.
		j.insert(entry{Seq: max(j.seq+1, time.Now().UnixMicro()), Event: e})
	}
}

func (j *journal) insert(e entry) {
	if j.byKind == nil {
		j.byKind = map[string][]entry{}
	}
	kind := e.Kind
	if !slices.Contains(api.EventKinds(), kind) {
		kind = "" // those of later versions share one limit
	}
	list := j.byKind[kind]
	at, found := slices.BinarySearchFunc(list, e.ID, func(x entry, id string) int { return strings.Compare(x.ID, id) })
	if found || at == 0 && len(list) == perKind {
		return
	}
	e.Event = clipped(e.Event)
	list = slices.Insert(list, at, e)
	j.byKind[kind], j.seq = list[max(0, len(list)-perKind):], max(j.seq, e.Seq)
	if j.grown != nil {
		close(j.grown)
		j.grown = nil
	}
}

// after returns the entries that arrived after one, in that order.
func (j *journal) after(seq int64) (out []entry) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if seq >= j.seq {
		return nil
	}
	for _, list := range j.byKind {
		for i := range list {
			if list[i].Seq > seq {
				out = append(out, list[i])
			}
		}
	}
	slices.SortFunc(out, func(a, b entry) int { return cmp.Compare(a.Seq, b.Seq) })
	return out
}

// next returns a channel that is closed at the next arrival.
func (j *journal) next() <-chan struct{} {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.grown == nil {
		j.grown = make(chan struct{})
	}
	return j.grown
}

// clipped bounds the size of an event. Its ID and kind are checked by valid.
func clipped(e api.Event) api.Event {
	e.Node, e.User, e.Subject = clip(e.Node, 64), clip(e.User, 100), clip(e.Subject, 200)
	e.Text, e.Command = clip(e.Text, 500), clip(e.Command, 500)
	return e
}

// clip returns valid UTF-8 of at most n bytes.
func clip(s string, n int) string {
	const more = "…"
	if s = strings.ToValidUTF8(s, "?"); len(s) > n {
		return strings.ToValidUTF8(s[:n-len(more)], "") + more
	}
	return s
}
