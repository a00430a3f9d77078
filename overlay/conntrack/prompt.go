package conntrack

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// Prompt makes some IPv4 clients send a packet on each of their open TCP connections. That does no harm to one that
// the rules allow.
func (Table) Prompt(clients []netip.Addr) (first error) {
	var open []Connection
	for _, filter := range endFilters(unix.AF_INET, clients) {
		first = cmp.Or(first, eachFlow(unix.AF_INET, unix.IPPROTO_TCP, filter, func(msg []byte, c Connection) {
			if slices.Contains(clients, c.Src.Addr()) && answered(msg) && !closed(msg) {
				open = append(open, c)
			}
		}))
	}
	for _, c := range open {
		first = cmp.Or(first, prompt(c))
	}
	return first
}

// PromptClient is prompt for a connection that this host does not track.
func PromptClient(client, server netip.AddrPort) error {
	return prompt(Connection{Src: client, Dest: server})
}

// prompt makes the client of a connection send a packet, which the kernel can then answer with a reset. A client that
// waits for a reply sends none by itself, and accepts no reset without the right sequence number.
//
// The prompt is a SYN+ACK from the address that the client connected to. The client must answer it with an ACK
// (RFC 5961 section 4.2). Connection tracking makes no entry for such a segment, and so does not translate it.
func prompt(c Connection) error {
	family := unix.AF_INET6
	var to unix.Sockaddr = &unix.SockaddrInet6{Addr: c.Src.Addr().As16()}
	if c.Src.Addr().Is4() {
		family, to = unix.AF_INET, &unix.SockaddrInet4{Addr: c.Src.Addr().As4()}
	}
	fd, err := unix.Socket(family, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.IPPROTO_RAW)
	if err != nil {
		return fmt.Errorf("open a raw socket: %w", err)
	}
	defer func() { _ = unix.Close(fd) }()
	if err := unix.Sendto(fd, synAck(c.Dest, c.Src), 0, to); err != nil {
		return fmt.Errorf("send to %s: %w", c.Src, err)
	}
	return nil
}

// synAck returns the IP packet. The kernel fills in the length and the checksum of an IPv4 header (raw(7)).
func synAck(from, to netip.AddrPort) []byte {
	const length, hops, synAndAck = 20, 64, 0x12
	addrs := slices.Concat(from.Addr().AsSlice(), to.Addr().AsSlice())
	tcp := make([]byte, length)
	binary.BigEndian.PutUint16(tcp, from.Port())
	binary.BigEndian.PutUint16(tcp[2:], to.Port())
	tcp[12], tcp[13] = length/4<<4, synAndAck
	sum := uint32(unix.IPPROTO_TCP + length) // RFC 9293 section 3.1
	for word := range slices.Chunk(slices.Concat(addrs, tcp), 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	binary.BigEndian.PutUint16(tcp[16:], ^uint16(sum))
	if to.Addr().Is4() {
		return slices.Concat([]byte{0x45, 0, 0, 0, 0, 0, 0, 0, hops, unix.IPPROTO_TCP, 0, 0}, addrs, tcp)
	}
	return slices.Concat([]byte{0x60, 0, 0, 0, 0, length, unix.IPPROTO_TCP, hops}, addrs, tcp)
}
