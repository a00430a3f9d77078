package fields

import (
	"strings"

	"golang.org/x/net/http2/hpack"
)

// frames follows the frames of HTTP/2 (RFC 9113 sections 4.1, 6.2 and 6.10) and decodes their header blocks.
type frames struct {
	header [9]byte // of the current frame
	have   int     // bytes of header
	at     int     // bytes of the payload that have passed
	pad    int     // bytes of padding at the payload's end

	decoder *hpack.Decoder
	limit   int  // of size
	count   int  // fields of the current block
	size    int  // their size by RFC 9113 section 6.5.2
	invalid bool // one of them is for HTTP/1
	te      bool // one of them is TE, which may come once
	refused int  // requests that net/http answers without its handler
}

const (
	typeHeaders      = 0x1
	typeContinuation = 0x9
	flagEndHeaders   = 0x4
	flagPadded       = 0x8
	flagPriority     = 0x20
)

// mostRefused lets a client that has made a mistake read why. Each such answer keeps its request in memory until then.
const mostRefused = 1

func newFrames(limit int) *frames {
	f := &frames{limit: limit}
	const tableSize = 4096 // the default of SETTINGS_HEADER_TABLE_SIZE
	f.decoder = hpack.NewDecoder(tableSize, f.field)
	f.decoder.SetMaxStringLength(2 * limit)
	return f
}

// scan takes the next bytes, and reports whether the connection may go on.
func (f *frames) scan(b []byte) bool {
	for len(b) > 0 {
		n := copy(f.header[f.have:], b)
		if f.have, b = f.have+n, b[n:]; f.have < len(f.header) {
			break
		}
		length := int(f.header[0])<<16 | int(f.header[1])<<8 | int(f.header[2])
		n = min(len(b), length-f.at)
		if kind := f.header[3]; (kind == typeHeaders || kind == typeContinuation) && !f.block(b[:n], length) {
			return false
		}
		if f.at, b = f.at+n, b[n:]; f.at == length {
			f.have, f.at, f.pad = 0, 0, 0
		}
	}
	return true
}

// block decodes a part of a payload that has a length.
func (f *frames) block(part []byte, length int) bool {
	flags, start := f.header[4], 0
	if f.header[3] == typeHeaders && flags&flagPadded != 0 {
		if start++; f.at == 0 && len(part) > 0 {
			f.pad = int(part[0])
		}
	}
	if f.header[3] == typeHeaders && flags&flagPriority != 0 {
		start += 5
	}
	if from, to := max(start-f.at, 0), min(length-f.pad-f.at, len(part)); from < to {
		if _, err := f.decoder.Write(part[from:to]); err != nil || f.count > Most {
			return false
		}
	}
	if f.at+len(part) < length || flags&flagEndHeaders == 0 {
		return true
	}
	if f.invalid || f.size > f.limit {
		f.refused++
	}
	f.count, f.size, f.invalid, f.te = 0, 0, false, false
	return f.decoder.Close() == nil && f.refused <= mostRefused
}

// field counts a field. RFC 9113 section 8.2.2 lists those that are for HTTP/1.
func (f *frames) field(h hpack.HeaderField) {
	f.count++
	f.size += int(h.Size())
	switch h.Name {
	case "connection", "proxy-connection", "keep-alive", "transfer-encoding", "upgrade":
		f.invalid = true
	case "te":
		f.invalid = f.invalid || f.te || h.Value != "trailers" && h.Value != ""
		f.te = true
	case "trailer": // each name in it becomes a field
		f.count += strings.Count(h.Value, ",")
	}
}
