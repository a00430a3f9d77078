package forward

import (
	"bytes"
	"encoding/binary"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/packed"
)

// answerInfo describes a packed answer, read without unpacking it.
type answerInfo struct {
	rcode     uint8
	truncated bool
	counts    [3]uint16 // answer, authority, additional without OPT
	start     int       // of the records
	end       int       // of the records without OPT
	options   []byte    // of OPT
	// regular: every record was read, owners that are the question's name are
	// compressed, OPT came last or not at all, its version and part of the
	// rcode are 0. Others have to be unpacked.
	regular bool
}

// matchesQuery reports whether a packed message can be the answer to a packed
// query: ID, opcode and question must be the same, letter case aside. Some
// servers leave the question out of errors.
func matchesQuery(query, msg []byte) bool {
	if len(msg) < packed.HeaderLen || msg[0] != query[0] || msg[1] != query[1] || msg[2]&0x80 == 0 ||
		(msg[2]^query[2])&0x78 != 0 {
		return false
	}
	switch binary.BigEndian.Uint16(msg[4:]) {
	case 0:
		return msg[3]&0xF != wire.RcodeSuccess
	case 1:
	default:
		return false
	}
	end := packed.NameEnd(query, packed.HeaderLen)
	if end < 0 || len(query) < end+4 || len(msg) < end+4 {
		return false
	}
	// Bytes of lengths are below 64 and have no case; type and class are
	// compared as they are.
	return equalFold(query[packed.HeaderLen:end], msg[packed.HeaderLen:end]) &&
		bytes.Equal(query[end:end+4], msg[end:end+4])
}

// equalFold compares ASCII without regard to letter case.
func equalFold(a, b []byte) bool {
	for i, c := range a {
		d := b[i]
		if c != d && (c|0x20 != d|0x20 || c|0x20 < 'a' || c|0x20 > 'z') {
			return false
		}
	}
	return true
}

// parseAnswer reads a message that matchesQuery has accepted.
func parseAnswer(msg []byte) (a answerInfo) {
	a.rcode, a.truncated = msg[3]&0xF, msg[2]&0x02 != 0
	off := packed.HeaderLen
	if msg[5] == 1 {
		off = packed.NameEnd(msg, off) + 4
	}
	a.start, a.end = off, off
	for i := range a.counts {
		a.counts[i] = binary.BigEndian.Uint16(msg[6+2*i:])
	}
	question := msg[packed.HeaderLen:max(packed.HeaderLen, off-4)]
	irregular := msg[5] != 1
	opts := uint16(0)
	for section, n := range a.counts {
		for range n {
			r, ok := parseRecord(msg, off)
			if !ok {
				return a
			}
			// An owner that spells the question's name out has the letter case
			// of another client's question.
			irregular = irregular || opts > 0 || r.rrType == wire.TypeTSIG || spells(msg[off:], question)
			if r.rrType == wire.TypeOPT {
				opts++
				// Owner, part of the rcode, version (RFC 6891 section 6.1.3).
				irregular = irregular || section != 2 || msg[off] != 0 || r.ttl>>16 != 0
				a.options = msg[r.data:r.end]
				off = r.end
				continue
			}
			off = r.end
			a.end = off
		}
	}
	a.counts[2] -= opts
	a.regular = !irregular && off == len(msg)
	return a
}

// spells reports whether a name that is not the root begins b, uncompressed.
func spells(b, name []byte) bool {
	return len(name) > 1 && len(b) >= len(name) && b[0] == name[0] && equalFold(name, b)
}

// packedRecord is a record in a packed message.
type packedRecord struct {
	rrType    uint16
	ttl       uint32
	data, end int // of the data
}

// parseRecord reads the record at off and checks names and addresses in it.
func parseRecord(msg []byte, off int) (r packedRecord, ok bool) {
	off = nameEnd(msg, off)
	if off < 0 || off+10 > len(msg) {
		return r, false
	}
	r.rrType, r.ttl = binary.BigEndian.Uint16(msg[off:]), binary.BigEndian.Uint32(msg[off+4:])
	r.data = off + 10
	r.end = r.data + int(binary.BigEndian.Uint16(msg[off+8:]))
	if r.end > len(msg) {
		return r, false
	}
	size := r.end - r.data
	switch r.rrType {
	case wire.TypeA:
		return r, size == 4
	case wire.TypeAAAA:
		return r, size == 16
	case wire.TypeCNAME, wire.TypeDNAME, wire.TypeNS, wire.TypePTR:
		return r, nameEnd(msg, r.data) == r.end
	case wire.TypeMX:
		return r, nameEnd(msg, r.data+2) == r.end
	case wire.TypeSRV:
		return r, nameEnd(msg, r.data+6) == r.end
	case wire.TypeSOA:
		n := nameEnd(msg, r.data)
		return r, n > 0 && nameEnd(msg, n)+20 == r.end
	}
	return r, true
}

// nameEnd returns where the name at off ends, or -1 when there is none. A pointer
// must lead backwards, to a name that ends before this one begins (RFC 1035
// section 4.1.4), so that no name is endless or reads what belongs to later records.
func nameEnd(msg []byte, off int) (end int) {
	limit, bound, length := off, len(msg), 0
	for off < bound {
		c := int(msg[off])
		switch c & 0xC0 {
		case 0:
			off += 1 + c
			if length += 1 + c; length > 255 || off > bound {
				return -1
			}
			if c == 0 {
				if end == 0 {
					end = off
				}
				return end
			}
		case 0xC0:
			if off+2 > bound {
				return -1
			}
			if end == 0 {
				end = off + 2
			}
			off = int(binary.BigEndian.Uint16(msg[off:]) & 0x3FFF)
			if off < packed.HeaderLen || off >= limit || msg[off]&0xC0 != 0 {
				return -1
			}
			limit, bound = off, limit
		default:
			return -1
		}
	}
	return -1
}

// unpacked returns the message. One that was cut off in the middle is only
// known to be truncated.
func unpacked(msg []byte) *wire.Msg {
	m := new(wire.Msg)
	if m.Unpack(msg) != nil {
		*m = wire.Msg{MsgHdr: wire.MsgHdr{Rcode: int(msg[3] & 0xF), Truncated: true}}
	}
	return m
}

// unpacks reports whether a message that was not read to its end is a message
// all the same.
func unpacks(msg []byte) bool { return new(wire.Msg).Unpack(msg) == nil }
