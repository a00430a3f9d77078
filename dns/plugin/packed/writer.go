package packed

import (
	"encoding/binary"
	"net/netip"
	"time"

	wire "github.com/miekg/dns"
)

// Writer writes answers to plain questions. It belongs to one goroutine.
type Writer struct {
	Question        // in hand
	Out      []byte // room for the answer
	Stream   bool   // the client's UDP size does not apply
	Now      time.Time
	Clients  Clients // nil: none is known
	Ahead    *Batch  // that the question is of; nil: it was read by itself
	At       int     // its place there

	Scratch [256]byte // for the plugin in hand

	Turn  uint64 // of rotation, a xorshift generator; not 0
	key   [maxKey]byte
	order [Bufsize]byte

	edeCode uint16
	edeText string // empty: Finish adds no extended error
}

// Clients describes the addresses of workloads. It is replaced after
// each change of the cluster.
type Clients interface {
	// Namespace returns the namespace of a workload, or "", and whether the
	// questions of that address are completed.
	Namespace(netip.Addr) (namespace string, search bool)
	// Domain returns that of the DHCP network which an address lies in, without the final dot, or "".
	Domain(netip.Addr) string
	// Overrides reports whether the table of precedence may give a client another answer than the directives have.
	Overrides(client netip.Addr, name string) bool
	// Varies reports whether clients of one namespace may get different answers for the name of a workload.
	Varies(workload string) bool
	// Multihomed reports whether the first label of a name is that of a container on several networks of one
	// namespace.
	Multihomed(name string) bool
	// Reachable returns the address that the workload with address a has on a network of the client, or else a.
	Reachable(client, a netip.Addr) netip.Addr
	// Rank returns how far away an address is: Near, SameZone or Far.
	Rank(netip.Addr) uint8
}

// How far away an address is.
const (
	Near uint8 = iota
	SameZone
	Far
)

// Header writes header and question and returns how long they are.
func (w *Writer) Header(aa, ad bool, rcode uint8, an, ns, ar uint16) int {
	q, out := w.Msg, w.Out
	out[0], out[1] = q[0], q[1]
	out[2] = 0x80 | q[2]&0x01 // QR, RD
	if aa {
		out[2] |= 0x04
	}
	out[3] = q[3]&0x10 | rcode // CD
	if w.RA {
		out[3] |= 0x80
	}
	if ad && (w.DO || q[3]&0x20 != 0) {
		out[3] |= 0x20
	}
	binary.BigEndian.PutUint64(out[4:], 1<<48|uint64(an)<<32|uint64(ns)<<16|uint64(ar))
	return HeaderLen + copy(out[HeaderLen:], q[HeaderLen:w.End+4])
}

// Rcode returns the code of the response that was written last.
func (w *Writer) Rcode() uint8 { return w.Out[3] & 0xF }

// Fits reports whether so many bytes of records may be sent.
func (w *Writer) Fits(records int) bool { return w.End+4+records <= w.Size }

// Addresses writes A or AAAA records from a list of addresses, one after the
// other, and returns the length of the answer; 0: it does not fit.
func (w *Writer) Addresses(list string, size int, ttl uint32) int {
	count := len(list) / size
	if !w.Fits(count * (12 + size)) {
		return 0
	}
	start := w.Header(true, false, wire.RcodeSuccess, uint16(count), 0, 0)
	at, first := start, 0
	if count > 1 && w.Rotate {
		first = w.random() % count
	}
	for i := range count {
		item := list[(first+i)%count*size:][:size]
		rr := w.Out[at : at+12+size]
		binary.BigEndian.PutUint16(rr, PointerToQuestion)
		binary.BigEndian.PutUint16(rr[2:], w.Type)
		binary.BigEndian.PutUint16(rr[4:], wire.ClassINET)
		binary.BigEndian.PutUint32(rr[6:], ttl)
		binary.BigEndian.PutUint16(rr[10:], uint16(size))
		copy(rr[12:], item)
		at += len(rr)
	}
	if w.Nearest {
		w.nearestFirst(w.Out[start:at], count, size)
	}
	return at
}

// Answer writes an answer that is that many seconds old and returns its length;
// 0: it does not fit or its order cannot be changed. Own answers are those of
// the cluster, whose nearest addresses come first.
func (w *Writer) Answer(a *Answer, seconds uint32, own bool) int {
	near := own && w.Nearest && a.runN > 1
	if !w.Fits(len(a.Body)) || a.fixed && a.runN > 1 && (w.Rotate || near) {
		return 0
	}
	start := w.Header(a.AA, a.AD, a.Rcode, a.Counts[0], a.Counts[1], a.Counts[2])
	turn := 0
	if w.Rotate && a.runN > 1 {
		turn = w.random()
	}
	at := start + a.write(w.Out[start:], turn)
	if near {
		run := w.Out[start+a.run : start+a.run+a.runN*a.runLen]
		w.nearestFirst(run, a.runN, int(binary.BigEndian.Uint16(run[10:])))
	}
	if seconds > 0 {
		a.age(w.Out[start:at], seconds)
	}
	return at
}

// edeLen is the length of an extended error without its text (RFC 8914 section 2).
const edeLen = 6

// Explained is Answer with an extended error, whose text is not empty.
func (w *Writer) Explained(a *Answer, code uint16, text string) int {
	if !w.Fits(len(a.Body) + edeLen + len(text)) {
		return 0
	}
	w.edeCode, w.edeText = code, text
	return w.Answer(a, 0, false)
}

// Finish appends the OPT record to an answer of n bytes, if the client sent
// one.
func (w *Writer) Finish(n int) int {
	if !w.EDNS {
		return n
	}
	opt := w.Out[n : n+OPTLen]
	copy(opt, "\x00\x00\x29\x00\x00\x00\x00\x00\x00\x00\x00")
	binary.BigEndian.PutUint16(opt[3:], w.Bufsize)
	if w.DO {
		opt[7] = 0x80
	}
	w.Out[11]++ // ARCOUNT, at most 255: the answer is that short
	if w.Out[11] == 0 {
		w.Out[10]++
	}
	if w.edeText == "" {
		return n + OPTLen
	}
	out := w.Out[:n+OPTLen-2] // up to RDLENGTH
	for _, v := range [...]int{edeLen + len(w.edeText), wire.EDNS0EDE, 2 + len(w.edeText), int(w.edeCode)} {
		out = binary.BigEndian.AppendUint16(out, uint16(v))
	}
	return len(append(out, w.edeText...))
}

// Fail writes a SERVFAIL for a message that was not read yet; 0: it is no
// question.
func (w *Writer) Fail(msg, out []byte) int {
	_, end := ReadName(msg, w.key[:])
	if end == 0 || end+4 > len(msg) || msg[2]&0xF8 != 0 {
		return 0
	}
	w.Msg, w.Out, w.End, w.RA = msg, out, end, false
	return w.Header(false, false, wire.RcodeServerFailure, 0, 0, 0)
}

func (w *Writer) random() int { return int(w.Random() >> 33) }

// Random draws a number (xorshift): the upper bits are good.
func (w *Writer) Random() uint64 {
	w.Turn ^= w.Turn << 13
	w.Turn ^= w.Turn >> 7
	w.Turn ^= w.Turn << 17
	return w.Turn
}

// maxOrdered is how many addresses an answer on the packed path has at most.
const maxOrdered = Bufsize / 16

// nearestFirst puts n address records of the same length in order, by how far
// away their addresses are. The address is at the end of each.
func (w *Writer) nearestFirst(records []byte, n, size int) {
	if n < 2 || n > maxOrdered || w.Clients == nil {
		return
	}
	var ranks [maxOrdered]uint8
	each := len(records) / n
	least, most := Far, Near
	for i := range n {
		a, _ := netip.AddrFromSlice(records[(i+1)*each-size : (i+1)*each])
		ranks[i] = w.Clients.Rank(a.Unmap())
		least, most = min(least, ranks[i]), max(most, ranks[i])
	}
	if least >= most {
		return
	}
	moved := w.order[:copy(w.order[:], records)]
	at := 0
	for rank := least; rank <= most; rank++ {
		for i := range n {
			if ranks[i] == rank {
				at += copy(records[at:], moved[i*each:(i+1)*each])
			}
		}
	}
}
