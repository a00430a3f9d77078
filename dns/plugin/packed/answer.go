// Package packed holds answers in the form of the wire, so that the receive
// loop can send them without a goroutine, a chain or an unpacked message.
//
//	Question   a plain question, with what its answer depends on
//	Answer     everything of an answer but header, question and OPT record
//	Store      a bounded number of answers, by question
//	Writer     writes answers to questions
//
// Caches, the cluster's zones and relayed answers all use this one form.
package packed

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"

	wire "github.com/miekg/dns"
)

const (
	HeaderLen = 12   // RFC 1035 section 4.1.1
	OPTLen    = 11   // of an OPT record without options, RFC 6891 section 6.1.2
	Bufsize   = 1232 // the UDP size that avoids fragments everywhere (DNS flag day 2020)

	// PointerToQuestion is the compressed name of the question.
	PointerToQuestion = 0xC000 | HeaderLen
)

// Answer is an answer in wire form: everything after the question but the OPT
// record. Compression pointers count from the question's name. It is immutable
// once others can see it.
type Answer struct {
	Rcode  uint8
	AA, AD bool
	Counts [3]uint16 // answer, authority, additional
	Body   []byte
	ttls   []uint16 // where the TTLs are in the body
	few    [6]uint16

	// The first run of address records, to be rotated: where it begins, how
	// many there are, how long each is. With fixed set it cannot be rotated.
	run, runN, runLen int
	fixed             bool
}

// New packs a message as the answer to a question.
func New(m *wire.Msg, name string, qtype, class uint16) (*Answer, error) {
	p := wire.Msg{
		MsgHdr: m.MsgHdr, Compress: true, Question: []wire.Question{{Name: name, Qtype: qtype, Qclass: class}},
		Answer: LowerOwners(m.Answer, name), Ns: m.Ns, Extra: m.Extra,
	}
	b, err := p.Pack()
	if err != nil {
		return nil, fmt.Errorf("pack answer for %s: %w", name, err)
	}
	if a := Reply(b, false); a != nil {
		return a, nil
	}
	return nil, fmt.Errorf("pack answer for %s: too long", name)
}

// Reply makes an answer of a reply. With edns, its last record is OPT without
// options. Nil: the reply is too long.
func Reply(msg []byte, edns bool) *Answer {
	a := &Answer{AA: msg[2]&0x04 != 0}
	for i := range a.Counts {
		a.Counts[i] = binary.BigEndian.Uint16(msg[6+2*i:])
	}
	end := len(msg)
	if edns {
		a.Counts[2]--
		end -= OPTLen
	}
	if !a.Cut(msg, NameEnd(msg, HeaderLen)+4, end) {
		return nil
	}
	return a
}

// Cut fills in the records of a packed message, which lie between start and
// end, and its code. Counts are set. False: they cannot be read.
func (a *Answer) Cut(msg []byte, start, end int) bool {
	a.Rcode, a.AD = msg[3]&0xF, msg[3]&0x20 != 0
	a.Body = append(make([]byte, 0, end-start), msg[start:end]...)
	count, off := int(a.Counts[0])+int(a.Counts[1])+int(a.Counts[2]), 0
	if a.ttls = a.few[:0]; count > len(a.few) {
		a.ttls = make([]uint16, 0, count)
	}
	for i := range count {
		ttl, next := record(a.Body, off)
		if next < 0 || ttl > 0xFFFF {
			return false
		}
		a.ttls = append(a.ttls, uint16(ttl))
		if i < int(a.Counts[0]) {
			a.extendRun(off, next, binary.BigEndian.Uint16(a.Body[ttl-4:]), start)
		}
		off = next
	}
	return off == len(a.Body)
}

// extendRun looks at a record of the answer section for the addresses that
// loadbalance rotates.
func (a *Answer) extendRun(off, end int, rrType uint16, start int) {
	if rrType != wire.TypeA && rrType != wire.TypeAAAA {
		return
	}
	switch {
	case a.runN == 0:
		a.run, a.runN, a.runLen = off, 1, end-off
	case off == a.run+a.runN*a.runLen:
		a.runN++
		a.fixed = a.fixed || end-off != a.runLen
	case a.fixed:
		a.runN++
	}
	if a.Body[off]&0xC0 != 0xC0 || int(binary.BigEndian.Uint16(a.Body[off:])&0x3FFF) >= start+a.run {
		a.fixed = true
	}
}

// record returns where the TTL of the record at off is and where the record
// ends, which is -1 when it is cut off.
func record(b []byte, off int) (ttl, end int) {
	for off < len(b) && b[off] != 0 && b[off]&0xC0 != 0xC0 {
		off += 1 + int(b[off])
	}
	if off >= len(b) {
		return 0, -1
	}
	if off++; b[off-1] != 0 {
		off++
	}
	if off+10 > len(b) {
		return 0, -1
	}
	if end = off + 10 + int(binary.BigEndian.Uint16(b[off+8:])); end > len(b) {
		return 0, -1
	}
	return off + 4, end
}

// TTL returns for how many seconds an answer may be kept. A denial has an SOA
// in its authority section, whose MINIMUM counts too (RFC 2308 section 5).
func (a *Answer) TTL() (ttl uint32, denial bool) {
	if len(a.ttls) == 0 {
		return 0, false
	}
	ttl = 1<<31 - 1
	for i, off := range a.ttls {
		b := a.Body[off:]
		ttl = min(ttl, binary.BigEndian.Uint32(b))
		section := i - int(a.Counts[0])
		if section >= 0 && section < int(a.Counts[1]) && binary.BigEndian.Uint16(a.Body[off-4:]) == wire.TypeSOA {
			denial = true
			ttl = min(ttl, binary.BigEndian.Uint32(b[6+int(binary.BigEndian.Uint16(b[4:]))-4:]))
		}
	}
	return ttl, denial
}

// Freshness returns how long an HTTP cache may keep a response: the least TTL of its answer section, or else of its
// authority section (RFC 8484 section 5.1). False: it is an error, or has no such record.
func Freshness(msg []byte) (ttl uint32, ok bool) {
	count := cmp.Or(binary.BigEndian.Uint16(msg[6:]), binary.BigEndian.Uint16(msg[8:]))
	if rcode := msg[3] & 0xF; count == 0 || rcode != wire.RcodeSuccess && rcode != wire.RcodeNameError {
		return 0, false
	}
	ttl = math.MaxUint32
	off := NameEnd(msg, HeaderLen) + 4
	for range count {
		at, end := record(msg, off)
		if end < 0 {
			return 0, false
		}
		ttl = min(ttl, binary.BigEndian.Uint32(msg[at:]))
		off = end
	}
	return ttl, true
}

// SetTTLs sets the TTL of every record. The answer must not be published yet.
func (a *Answer) SetTTLs(ttl uint32) {
	for _, off := range a.ttls {
		binary.BigEndian.PutUint32(a.Body[off:], ttl)
	}
}

// age takes seconds off the TTLs in a copy of the body. Rotation does not move
// them: the records that change places have the same form.
func (a *Answer) age(body []byte, seconds uint32) {
	for _, off := range a.ttls {
		b := body[off:]
		ttl := binary.BigEndian.Uint32(b)
		binary.BigEndian.PutUint32(b, ttl-min(seconds, ttl))
	}
}

// Message unpacks the answer, that many seconds old. Its records are the
// caller's own.
func (a *Answer) Message(name string, seconds uint32) (*wire.Msg, error) {
	b := make([]byte, HeaderLen+256+4+len(a.Body))
	off, err := wire.PackDomainName(name, b, HeaderLen, nil, false)
	if err != nil {
		return nil, fmt.Errorf("pack name %s: %w", name, err)
	}
	off += 4
	b = b[:off+copy(b[off:], a.Body)]
	if seconds > 0 {
		a.age(b[off:], seconds)
	}
	m := &wire.Msg{MsgHdr: wire.MsgHdr{Rcode: int(a.Rcode), Authoritative: a.AA, AuthenticatedData: a.AD}}
	for i, section := range []*[]wire.RR{&m.Answer, &m.Ns, &m.Extra} {
		if a.Counts[i] > 0 {
			*section = make([]wire.RR, a.Counts[i])
		}
		for k := range *section {
			if (*section)[k], off, err = wire.UnpackRR(b, off); err != nil {
				return nil, fmt.Errorf("unpack answer for %s: %w", name, err)
			}
		}
	}
	return m, nil
}

// write appends the body to a message, with the addresses rotated by n.
func (a *Answer) write(out []byte, n int) int {
	if a.runN < 2 || n%a.runN == 0 {
		return copy(out, a.Body)
	}
	k := (n % a.runN) * a.runLen
	end := a.run + a.runN*a.runLen
	at := copy(out, a.Body[:a.run])
	at += copy(out[at:], a.Body[a.run+k:end])
	at += copy(out[at:], a.Body[a.run:a.run+k])
	return at + copy(out[at:], a.Body[end:])
}

// LowerOwners gives records that own the name of the question its lower-case
// form. They are compressed to a pointer to the question then, and so have the
// letter case of the question, which clients that mix cases against spoofing
// compare.
func LowerOwners(rrs []wire.RR, lower string) []wire.RR {
	out := rrs
	for i, rr := range rrs {
		if h := rr.Header(); h.Name != lower && strings.EqualFold(h.Name, lower) {
			if &out[0] == &rrs[0] {
				out = slices.Clone(rrs)
			}
			c := wire.Copy(rr)
			c.Header().Name = lower
			out[i] = c
		}
	}
	return out
}
