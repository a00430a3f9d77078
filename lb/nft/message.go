package nft

import (
	"bytes"
	"encoding/binary"
	"iter"

	"golang.org/x/sys/unix"
)

// message is a netlink message of the kernel's.
type message struct {
	kind uint16
	seq  uint32
	body []byte
}

// messages are those of a datagram.
func messages(b []byte) iter.Seq[message] {
	return func(yield func(message) bool) {
		for len(b) >= unix.SizeofNlMsghdr {
			size := int(binary.NativeEndian.Uint32(b))
			if size < unix.SizeofNlMsghdr || size > len(b) || !yield(message{
				kind: binary.NativeEndian.Uint16(b[4:]), seq: binary.NativeEndian.Uint32(b[8:]),
				body: b[unix.SizeofNlMsghdr:size],
			}) {
				return
			}
			b = b[min(len(b), (size+3)&^3):]
		}
	}
}

// attributes are those of a message or of another attribute, by type.
func attributes(b []byte) iter.Seq2[uint16, []byte] {
	return func(yield func(uint16, []byte) bool) {
		for len(b) >= unix.NLA_HDRLEN {
			size := int(binary.NativeEndian.Uint16(b))
			if size < unix.NLA_HDRLEN || size > len(b) ||
				!yield(binary.NativeEndian.Uint16(b[2:])&0x3fff, b[unix.NLA_HDRLEN:size]) {
				return
			}
			b = b[min(len(b), (size+3)&^3):]
		}
	}
}

// changed is the content of a message about nftables.
type changed struct {
	kind   uint16 // NFT_MSG_…
	ours   bool   // it is about a table of ours
	others bool   // it is about a table of another program
	attrs  []byte
}

// nftables reads a message of nftables; false: it is none.
func (m message) nftables() (c changed, ok bool) {
	const head = 4 // struct nfgenmsg, which begins with the family
	if m.kind>>8 != unix.NFNL_SUBSYS_NFTABLES || len(m.body) < head {
		return c, false
	}
	c = changed{kind: m.kind & 0xff, attrs: m.body[head:]}
	// Table netdev nodenet is package announce's, which renews its elements
	// every few seconds.
	lasting := m.body[0] == unix.NFPROTO_INET || m.body[0] == unix.NFPROTO_BRIDGE
	for kind, v := range attributes(c.attrs) {
		if kind == 1 { // the table's name, in every object
			c.ours, c.others = lasting && string(v) == TableName+"\x00", !bytes.HasPrefix(v, []byte(TableName))
			break
		}
	}
	return c, true
}
