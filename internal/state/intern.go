package state

import (
	"encoding/binary"
	"maps"
	"slices"
	"sync"
)

// internLimit is how many strings and how many sets of labels an interner
// remembers.
const internLimit = 16384

// interner makes equal strings and label sets of records one: a hundred
// thousand endpoints have few networks, owners, port names and labels. When it
// is full it begins again, so that it cannot grow. The zero value is ready; it is
// safe for concurrent use.
type interner struct {
	mu    sync.Mutex
	texts map[string]string
	sets  map[string]map[string]string
	key   []byte // of a set, while it is made
}

// record replaces the strings of a record, and of its value that nothing else
// holds yet, with the ones that other records have.
func (in *interner) record(r *Record) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.strings((*string)(&r.ID.Kind), (*string)(&r.ID.Owner), (*string)(&r.Version.Node))
	if v, ok := r.val.(interface{ intern(*interner, *Record) }); ok {
		v.intern(in, r)
	}
}

func (in *interner) strings(fields ...*string) {
	for _, s := range fields {
		if old, ok := in.texts[*s]; ok {
			*s = old
			continue
		}
		if in.texts == nil || len(in.texts) >= internLimit {
			in.texts = map[string]string{}
		}
		in.texts[*s] = *s
	}
}

func (in *interner) labels(m map[string]string) map[string]string {
	if len(m) == 0 {
		return m
	}
	in.key = in.key[:0]
	for _, k := range slices.Sorted(maps.Keys(m)) {
		// With their lengths: whatever a label holds, no two sets look alike.
		in.key = append(binary.AppendUvarint(in.key, uint64(len(k))), k...)
		in.key = append(binary.AppendUvarint(in.key, uint64(len(m[k]))), m[k]...)
	}
	if old, ok := in.sets[string(in.key)]; ok {
		return old
	}
	if in.sets == nil || len(in.sets) >= internLimit {
		in.sets = map[string]map[string]string{}
	}
	in.sets[string(in.key)] = m
	return m
}

// reset releases the strings of records that are gone.
func (in *interner) reset() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.texts, in.sets = nil, nil
}
