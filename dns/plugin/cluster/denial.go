package cluster

import (
	"encoding/binary"
	"slices"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/packed"
)

// denial is the Authority section of a name without data, in wire form. Its
// pointers depend on the length of the question.
type denial struct {
	origin string // "": a name that is a zone of its own
	pods   string // what names of addresses end in, "": there are none
	body   []byte // nil: only the chain can answer this
	ptrs   []relocation
}

// relocation is a compression pointer: the offset from the end of the
// question's name that it points to, which is negative inside of the name.
type relocation struct{ pos, target int }

// packDenials packs the denials of every origin, and one for names that are a
// zone of their own.
func (z *zone) packDenials() []denial {
	out := make([]denial, 0, len(z.origins)+1)
	for _, origin := range z.origins {
		g := packDenial(origin, plugin.Under("x", origin), z.soa(origin))
		g.pods = z.podSuffix(origin)
		out = append(out, g)
	}
	return append(out, packDenial("", "x.", z.soa("x.")))
}

func packDenial(origin, sample string, soa *wire.SOA) denial {
	g := denial{origin: origin}
	a, err := packed.New(&wire.Msg{Ns: []wire.RR{soa}}, sample, wire.TypeA, wire.ClassINET)
	if err != nil {
		return g // no such zone can be asked for
	}
	nameEnd := packed.HeaderLen + len(sample) + 1
	b, off := a.Body, 0
	name := func() {
		for b[off] != 0 {
			if b[off]&0xC0 == 0xC0 {
				g.ptrs = append(g.ptrs, relocation{off, int(binary.BigEndian.Uint16(b[off:])&0x3FFF) - nameEnd})
				off++
				break
			}
			off += 1 + int(b[off])
		}
		off++
	}
	name()
	off += 10
	name() // MNAME
	name() // RNAME
	g.body = b
	return g
}

// denialOf returns the denial for a name's origin.
func (z *zone) denialOf(name string) *denial {
	i := slices.Index(z.origins, z.origins.Match(name))
	if i < 0 { // a name that is a zone of its own
		i = len(z.origins)
	}
	return &z.denials[i]
}

// covers reports whether the packed form is right for a question. A name
// below the SOA's own names would be compressed otherwise.
func (g *denial) covers(name string) bool {
	if g.body == nil {
		return false
	}
	above := strings.TrimSuffix(name, g.origin)
	return g.origin == "" || !strings.HasSuffix(above, "dns.") && !strings.HasSuffix(above, "hostmaster.")
}

// respond answers that there is no such name, or no such type.
func (g *denial) respond(w *packed.Writer, rcode uint8) int {
	if !g.covers(w.Name) || !w.Fits(len(g.body)) {
		return 0
	}
	start := w.Header(true, false, rcode, 0, 1, 0)
	n := copy(w.Out[start:], g.body)
	for _, p := range g.ptrs {
		to := uint16(packed.PointerToQuestion) // the name itself
		if g.origin != "" {
			to = 0xC000 | uint16(w.End+p.target)
		}
		binary.BigEndian.PutUint16(w.Out[start+p.pos:], to)
	}
	return start + n
}
