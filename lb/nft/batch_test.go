package nft

import (
	"encoding/binary"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
	"pgregory.net/rapid"
)

// libraryBytes is what google/nftables sends for o.
func libraryBytes(t *testing.T, o Ops) []byte {
	t.Helper()
	var out []byte
	c, err := nftables.New(nftables.WithTestDial(func(req []netlink.Message) ([]netlink.Message, error) {
		for _, m := range req {
			m.Header.Length = uint32(unix.SizeofNlMsghdr + len(m.Data))
			b, err := m.MarshalBinary()
			if err != nil {
				t.Fatal(err)
			}
			out = append(out, b...)
		}
		return nil, nil
	}))
	if err != nil {
		t.Fatal(err)
	}
	_ = (&Conn{conn: c}).Apply(o) // no answer comes
	return anonymous(out)
}

// anonymous clears what differs from one sending to the next, and the wish for
// an answer.
func anonymous(b []byte) []byte {
	out := []byte(strings.Clone(string(b)))
	for at := 0; at+unix.SizeofNlMsghdr <= len(out); {
		size := int(binary.NativeEndian.Uint32(out[at:]))
		out[at+6] &^= unix.NLM_F_ACK
		clear(out[at+8 : at+16]) // sequence, port
		at += (size + 3) &^ 3
	}
	return out
}

// TestBatchBytes: changes of elements in every form of set are sent as google/nftables would send them.
func TestBatchBytes(t *testing.T) {
	port := []Kind{KindAddr, KindProto, KindPort}
	sets := []Set{
		{Name: "l4", Key: []Kind{KindProto}},
		{Name: "macs", Key: []Kind{KindEther}},
		{Name: "links", Key: []Kind{KindIfname}},
		{Name: "own6", Key: []Kind{KindEther, KindRaw6}},
		{Name: "svc", Key: port, Val: []Kind{KindClass}},
		{Name: "backends", Key: port, Val: []Kind{KindEther}},
		{Name: "eps6", Key: []Kind{KindAddr6, KindProto, KindPort, KindSlot}, Val: []Kind{KindAddr6, KindPort}},
		{Name: "ranges", Key: port, Interval: true},
		{Name: "rangesvc", Key: port, Val: []Kind{KindClass}, Interval: true},
	}
	b := &batch{}
	rapid.Check(t, func(rt *rapid.T) {
		parts := func(ks []Kind) (s string) {
			for _, k := range ks {
				s += string(rapid.SliceOfN(rapid.Byte(), k.Size(), k.Size()).Draw(rt, "part"))
			}
			return s
		}
		elems := func(s Set, least int) (out []Elem) {
			for range rapid.IntRange(least, 3).Draw(rt, "elements") {
				e := Elem{Key: parts(s.Key), Val: parts(s.Val)}
				if s.Interval {
					e.End = parts(s.Key)
				}
				out = append(out, e)
			}
			return out
		}
		var o Ops
		for i, s := range sets {
			family := rapid.SampledFrom([]string{"inet", "bridge"}).Draw(rt, "family")
			o.Sets = append(o.Sets, SetOp{Family: family, Set: s, Del: elems(s, i%2), Add: elems(s, 1-i%2)})
		}
		if !b.takes(&o) {
			rt.Fatal("the change is left to the library")
		}
		b.encode(o.Sets)
		if diff := cmp.Diff(libraryBytes(t, o), anonymous(b.buf)); diff != "" {
			rt.Fatalf("(-google/nftables +batch):\n%s", diff)
		}
	})
}
