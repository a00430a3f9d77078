package packed

import (
	"encoding/binary"
	"net/netip"
	"time"
	"unsafe"

	wire "github.com/miekg/dns"
)

// Question is a plain question: one of class IN, for a name without escapes,
// with no EDNS option but padding. Its strings are valid as long as the message.
type Question struct {
	Msg          []byte    // as it came
	Name         string    // lower-case, fully qualified
	Key          string    // in a Store; clones only
	Asked        time.Time // when it arrived; clones only
	Type         uint16
	End          int // of the name in the message
	Client       netip.Addr
	EDNS, DO, CD bool
	Size         int    // of the answer at most, without OPT record
	Bufsize      uint16 // to advertise
	RA           bool   // recursion is available
	Rotate       bool   // addresses in random order
	Nearest      bool   // addresses that are near come first
}

// MaxName is how long a name without escapes may be in text (RFC 1035 section
// 3.1: 255 bytes on the wire).
const MaxName = 254

// plainByte is each byte of a name in lower case; 0: its text would need an
// escape, or it is so rare that the chain may have it.
var plainByte = func() (t [256]byte) {
	for c := range 26 {
		t['a'+c], t['A'+c] = byte('a'+c), byte('a'+c)
	}
	for _, c := range []byte("0123456789-_") {
		t[c] = c
	}
	return t
}()

// IsPlain reports whether a lower-case name is that of a plain question.
func IsPlain(name string) bool {
	for i := range len(name) {
		if name[i] != '.' && plainByte[name[i]] != name[i] {
			return false
		}
	}
	return true
}

// ReadName reads a question's name into text, which has room for 256 bytes,
// and returns how long it is there and where it ends in the question; 0: it is
// not plain.
func ReadName(msg, text []byte) (n, end int) {
	end = HeaderLen
	for {
		if end >= len(msg) {
			return 0, 0
		}
		l := int(msg[end])
		end++
		if l == 0 {
			break
		}
		if l > 63 || end+l > len(msg) || n+l+1 > MaxName {
			return 0, 0
		}
		label, to := msg[end:end+l], text[n:n+l]
		plain := true
		for i, c := range label {
			c = plainByte[c]
			plain = plain && c != 0
			to[i] = c
		}
		if !plain {
			return 0, 0
		}
		end += l
		text[n+l] = '.'
		n += l + 1
	}
	if n == 0 {
		text[0] = '.'
		n = 1
	}
	return n, end
}

// NameEnd returns where an uncompressed name ends, or -1.
func NameEnd(b []byte, off int) int {
	for off < len(b) {
		n := int(b[off])
		off += 1 + n
		switch {
		case n == 0:
			return off
		case n > 63:
			return -1
		}
	}
	return -1
}

// Read reads header, name and type of a message. False: it is not plain.
func (w *Writer) Read(msg []byte) bool {
	if len(msg) < HeaderLen+5 {
		return false
	}
	// QR 0, OPCODE 0; one question, nothing else but perhaps one OPT.
	if msg[2]&0xF8 != 0 || binary.BigEndian.Uint64(msg[4:])&^1 != 1<<48 {
		return false
	}
	if w.Ahead != nil {
		n := &w.Ahead.Names[w.At]
		w.Name, w.End = n.Text, n.end
	} else {
		n, end := ReadName(msg, w.key[:])
		w.Name, w.End = unsafe.String(&w.key[0], n), end
	}
	if w.End == 0 || w.End+4 > len(msg) || binary.BigEndian.Uint16(msg[w.End+2:]) != wire.ClassINET {
		return false
	}
	w.edeText = ""
	w.Msg, w.Type = msg, binary.BigEndian.Uint16(msg[w.End:])
	return true
}

// Limit reads EDNS and sets how long the answer may be. bufsize is the server
// block's; 0: the default. False: the question is not plain.
func (w *Writer) Limit(bufsize uint16) bool {
	off := w.End + 4
	w.CD, w.DO = w.Msg[3]&0x10 != 0, false
	w.Size, w.Bufsize = wire.MinMsgSize, Bufsize
	if w.EDNS = w.Msg[11] != 0; !w.EDNS {
		w.fitRoom()
		return len(w.Msg) == off
	}
	// Version 0; flags other than DO are ignored (RFC 6891 section 6.1.4).
	if len(w.Msg) < off+OPTLen {
		return false
	}
	opt := w.Msg[off:]
	if opt[0] != 0 || binary.BigEndian.Uint16(opt[1:]) != wire.TypeOPT ||
		opt[5] != 0 || opt[6] != 0 ||
		int(binary.BigEndian.Uint16(opt[9:])) != len(opt)-OPTLen || !isPadding(opt[OPTLen:]) {
		return false
	}
	w.DO = opt[7]&0x80 != 0
	if bufsize != 0 {
		w.Bufsize = bufsize
	}
	w.Size = max(w.Size, int(min(binary.BigEndian.Uint16(opt[3:]), w.Bufsize))) - OPTLen
	w.fitRoom()
	return true
}

// isPadding reports whether the options of a query are none, or only padding. Clients of TLS and HTTPS pad their
// queries (RFC 8467), and the response does not depend on it.
func isPadding(options []byte) bool {
	const head = 4 // code and length
	return len(options) == 0 || len(options) >= head && binary.BigEndian.Uint16(options) == wire.EDNS0PADDING &&
		int(binary.BigEndian.Uint16(options[2:])) == len(options)-head
}

// fitRoom bounds the answer by Out, which is the only bound on a stream.
func (w *Writer) fitRoom() {
	if room := len(w.Out) - OPTLen; w.Stream || w.Size > room {
		w.Size = room
	}
}

// BatchSize is how many questions are read together at most.
const BatchSize = 64

// Batch is the names of the questions that were read together. A plugin may
// look them all up before the first is answered.
type Batch struct {
	Names []Name
	// Found are the plugin's results. Forget is called after the batch, so that an
	// idle socket keeps no old data in memory.
	Found interface{ Forget() }

	names [BatchSize]Name
	text  [BatchSize * 256]byte // of the names, one after the other
}

// Name is the name of one question; empty: it is not plain.
type Name struct {
	Text string
	end  int
}

// Read reads the names of n questions.
func (b *Batch) Read(n int, msg func(i int) []byte) {
	b.Names = b.names[:n]
	at := 0
	for i := range b.Names {
		size, end := ReadName(msg(i), b.text[at:at+256])
		b.Names[i] = Name{unsafe.String(&b.text[at], size), end}
		at += size
	}
}
