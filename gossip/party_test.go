package gossip

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"nodenet/gossip/identity"
	"nodenet/gossip/internal/wire"
	"nodenet/internal/state"
)

// party is a node that talks in bytes.
type party struct {
	id    state.NodeID
	store *state.Store
	rep   *replica
	sess  map[state.NodeID]*session

	tamper func(frame) // with what it says
	forged int         // what it found out to be forged
}

func newParty(t *testing.T, o state.Options) *party {
	t.Helper()
	s := newStore(t, o)
	t.Cleanup(func() { s.Close() })
	return &party{id: s.Self(), store: s, rep: &replica{tables: s}, sess: map[state.NodeID]*session{}}
}

func (p *party) start() []byte {
	b, err := encodeFrame(p.rep.start())
	if err != nil {
		panic(err)
	}
	return b
}

func (p *party) handle(from state.NodeID, raw []byte) (reply [][]byte, errs []error) {
	f, _, err := readFrame(bytes.NewReader(raw), MaxFrame)
	if err != nil {
		return nil, []error{err}
	}
	if f == nil {
		return nil, nil // as link.read does
	}
	if p.sess[from] == nil {
		p.sess[from] = &session{peer: from}
	}
	o := p.rep.handle(p.sess[from], f)
	p.forged += o.forged
	for _, r := range o.reply {
		if p.tamper != nil {
			p.tamper(r)
		}
		b, err := encodeFrame(r)
		if err != nil {
			panic(err)
		}
		reply = append(reply, b)
	}
	return reply, o.errs
}

// talk lets a open an exchange with b until neither has anything to say. It
// returns what was refused.
func talk(t *testing.T, a, b *party) (errs []error) {
	t.Helper()
	type post struct {
		to, from *party
		raw      []byte
	}
	queue := []post{{b, a, a.start()}}
	for n := 0; len(queue) > 0; n++ {
		if n > 10_000 {
			t.Fatal("the exchange does not end")
		}
		p := queue[0]
		queue = queue[1:]
		reply, es := p.to.handle(p.from.id, p.raw)
		errs = append(errs, es...)
		for _, w := range reply {
			queue = append(queue, post{p.from, p.to, w})
		}
	}
	return errs
}

// holds lists the live records of an owner ("": those of no owner).
func (p *party) holds(owner state.NodeID) []string {
	var out []string
	sn := p.store.Snapshot()
	recs := sn.Part(owner, state.Mark{}, 0, false).Records
	if owner == "" {
		for i := range state.NumBuckets {
			recs = append(recs, sn.Bucket(i)...)
		}
	}
	for _, r := range recs {
		if !r.Deleted {
			out = append(out, fmt.Sprintf("%s=%x", r.ID.Key, r.Value))
		}
	}
	slices.Sort(out)
	return out
}

// agree fails unless both hold the same of each owner and of nobody.
func agree(t *testing.T, a, b *party, owners ...*party) {
	t.Helper()
	for _, o := range append(owners, &party{}) {
		x, y := a.holds(o.id), b.holds(o.id)
		if !slices.Equal(x, y) {
			t.Errorf("of %q one holds %d records, the other %d", o.id.Short(), len(x), len(y))
		}
	}
}

var oldValue = []byte{0xa2, 0x01, 0x64, 'p', 'o', 'd', 's', 0x18, 0x63, 0x01} // a Block with a field that nobody knows

// fill gives a party some history with deletions.
func (p *party) fill(t *testing.T, n int) {
	for i := range n {
		key := fmt.Sprintf("k%04d", i)
		write(t, p.store, state.Put(state.Owner, state.KindBlock, key, state.Block{Network: key, Prefix: anyBlock}))
		if i%7 == 0 {
			write(t, p.store, state.Del(state.Owner, state.KindBlock, key))
		}
	}
	write(t, p.store, clusterName("of-"+string(p.id.Short())))
}

func clean(t *testing.T, errs []error) {
	t.Helper()
	for _, err := range errs {
		t.Error(err)
	}
}

// TestFuture: frames and fields that nobody knows yet are skipped, and values
// pass through us in the bytes that their owner signed.
func TestFuture(t *testing.T) {
	id, err := identity.New()
	if err != nil {
		t.Fatal(err)
	}
	rec := func(kind state.Kind, key string, seq uint64, value []byte) state.Record {
		return state.Record{ID: state.ID{Class: state.Owner, Kind: kind, Owner: id.ID, Key: key},
			Version: state.Version{Epoch: 5, Seq: seq}, Time: 1_700_000_000, Value: value}
	}
	exotic := []byte{0xbf, 0x61, 'x', 0x01, 0xff} // an indefinite map: not even ours to decode
	future := newParty(t, state.Options{Self: id.ID, Key: id.Key, Records: []state.Record{
		rec(state.KindBlock, "known", 1, oldValue), rec("hologram", "unknown", 2, exotic),
	}})
	us, third := newParty(t, state.Options{}), newParty(t, state.Options{})
	us.fill(t, 5)

	// Everything that the future says has fields and frames in it that we do not know.
	decorate := func(raw []byte) []byte {
		var m map[uint64]any
		if err := cbor.Unmarshal(raw[frameHeader:], &m); err != nil {
			t.Fatal(err)
		}
		m[99] = map[string]any{"new": []int{1, 2, 3}}
		for _, k := range []uint64{1} { // inside of heads and deltas as well
			if list, ok := m[k].([]any); ok {
				for _, e := range list {
					if em, ok := e.(map[any]any); ok {
						em[uint64(98)] = "new"
					}
				}
			}
		}
		body, err := wire.Enc.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		out := binary.BigEndian.AppendUint32(nil, uint32(len(body)+2))
		return append(append(out, raw[4:6]...), body...)
	}
	unknown := append(binary.BigEndian.AppendUint32(nil, 6), frameVersion, 201, 0xa1, 0x01, 0x18, 0x2a)
	queue := [][]byte{unknown, decorate(future.start())}
	for n := 0; len(queue) > 0; n++ {
		if n > 100 {
			t.Fatal("the exchange does not end")
		}
		reply, errs := us.handle(future.id, queue[0])
		clean(t, errs)
		queue = queue[1:]
		for _, w := range reply {
			back, errs := future.handle(us.id, w)
			clean(t, errs)
			for _, b := range back {
				queue = append(queue, unknown, decorate(b))
			}
		}
	}
	agree(t, future, us, future, us)
	clean(t, talk(t, third, us))
	for _, p := range []*party{us, third} {
		got := p.holds(id.ID)
		want := []string{fmt.Sprintf("known=%x", oldValue), fmt.Sprintf("unknown=%x", exotic)}
		if !slices.Equal(got, want) {
			t.Errorf("held %q, want %q", got, want)
		}
	}
}
