package tunnel

import (
	"encoding/binary"

	"nodenet/internal/state"
)

// Kinds of messages.
const (
	kindSmall  = iota + 1 // asks for an answer
	kindLarge             // likewise, and is not counted: it may be larger than what passes
	kindAnswer            // has the number of the probe
	kindKnock             // asks for nothing
)

// message is what a probe carries.
type message struct {
	kind   byte
	from   state.NodeID
	port   uint16 // of the tunnel
	number uint64
	run    uint32 // a random number of the daemon that sends
	heard  uint32 // small probes that the sender of an answer has received from the addressee
}

const (
	idSize      = 26 // of a node ID
	messageSize = 1 + idSize + 2 + 8 + 4 + 4
)

func (m *message) append(b []byte) []byte {
	b = append(append(b, m.kind), m.from...)
	b = binary.BigEndian.AppendUint16(b, m.port)
	b = binary.BigEndian.AppendUint64(b, m.number)
	b = binary.BigEndian.AppendUint32(b, m.run)
	return binary.BigEndian.AppendUint32(b, m.heard)
}

func parseMessage(b []byte) (message, bool) {
	if len(b) < messageSize || b[0] < kindSmall || b[0] > kindKnock || !state.NodeID(b[1:1+idSize]).Valid() {
		return message{}, false
	}
	rest := b[1+idSize:]
	return message{kind: b[0], from: state.NodeID(b[1 : 1+idSize]), port: binary.BigEndian.Uint16(rest),
		number: binary.BigEndian.Uint64(rest[2:]), run: binary.BigEndian.Uint32(rest[10:]),
		heard: binary.BigEndian.Uint32(rest[14:])}, true
}

// tunnelPacket is a message in an Ethernet frame in a VXLAN packet (RFC 7348 section 5),
// from the VXLAN header on. size is that of the whole IP packet.
func tunnelPacket(w *Way, m message, size int) []byte {
	to, from := w.Node.VTEPMAC(), m.from.VTEPMAC()
	b := make([]byte, 0, max(size, 128))
	b = append(b, 0x08, 0, 0, 0)
	b = binary.BigEndian.AppendUint32(b, w.TunnelID<<8)
	b = append(append(b, to[:]...), from[:]...)
	b = binary.BigEndian.AppendUint16(b, etherType)
	b = m.append(b)
	if pad := size - ipHeader(w.Remote) - udpHeader - len(b); pad > 0 {
		b = append(b, make([]byte, pad)...)
	}
	return b
}
