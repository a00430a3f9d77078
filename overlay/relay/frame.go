package relay

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/netip"

	"nodenet/internal/state"
)

// A frame is its kind, the length of its body in two bytes, and the body. Unknown kinds are skipped.
type kind byte

const (
	kindHello   kind = 1 + iota // first of the caller: its sync port
	kindSeen                    // the address from which the caller's connection comes
	kindReached                 // 1 if a connection to that address and the sync port led to the caller, else 0
	kindPing                    // seconds until the caller's next one at the latest
	kindPong
	kindTo   // node ID and packet: pass it on, or take it
	kindFrom // node ID and packet: it was passed on
	kindGone // node ID: there is no connection to it
)

const (
	headerSize = 3
	idSize     = 26
	// MaxPacket is the size of the largest packet, in bytes.
	MaxPacket = 1<<16 - 1 - idSize
)

// frame is a parsed frame. Only the fields of its kind are set.
type frame struct {
	kind    kind
	number  uint16 // port, seconds or verdict
	addr    netip.Addr
	node    state.NodeID
	payload []byte
}

func (f frame) encode() []byte {
	b := append(make([]byte, 0, headerSize+idSize+len(f.payload)), byte(f.kind), 0, 0)
	switch f.kind {
	case kindHello, kindReached, kindPing:
		b = binary.BigEndian.AppendUint16(b, f.number)
	case kindSeen:
		b = append(b, f.addr.AsSlice()...)
	case kindTo, kindFrom, kindGone:
		b = append(append(b, f.node...), f.payload...)
	}
	binary.BigEndian.PutUint16(b[1:], uint16(len(b)-headerSize))
	return b
}

var errFrame = errors.New("damaged frame")

// reader reads frames. A frame's payload is valid until the next read.
type reader struct {
	*bufio.Reader
	body []byte
}

func (r *reader) next() (f frame, err error) {
	var header [headerSize]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return f, err
	}
	size := int(binary.BigEndian.Uint16(header[1:]))
	if size > cap(r.body) {
		r.body = make([]byte, size)
	}
	body := r.body[:size]
	if _, err := io.ReadFull(r, body); err != nil {
		return f, err
	}
	f.kind = kind(header[0])
	ok := true
	switch f.kind {
	case kindHello, kindReached, kindPing:
		if ok = size >= 2; ok {
			f.number = binary.BigEndian.Uint16(body)
		}
	case kindSeen:
		f.addr, ok = netip.AddrFromSlice(body)
		f.addr = f.addr.Unmap()
	case kindTo, kindFrom, kindGone:
		if ok = size >= idSize; ok {
			f.node, f.payload = state.NodeID(body[:idSize]), body[idSize:]
		}
	}
	if !ok {
		return frame{}, fmt.Errorf("%w: kind %d with %d bytes", errFrame, f.kind, size)
	}
	return f, nil
}
