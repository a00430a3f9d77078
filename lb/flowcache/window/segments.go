package window

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"golang.org/x/sys/unix"
)

// Priority marks the segments that are for conntrack alone.
const Priority = 0x6e770000

// segments sends them by raw sockets.
type segments struct {
	ipv4, ipv6 int // -1: the kernel has no IPv6
}

func openSegments() (segments, error) {
	ipv4, err := openRaw(unix.AF_INET)
	if err != nil {
		return segments{}, err
	}
	ipv6, err := openRaw(unix.AF_INET6)
	if err != nil && !errors.Is(err, unix.EAFNOSUPPORT) {
		_ = unix.Close(ipv4)
		return segments{}, err
	}
	return segments{ipv4, ipv6}, nil
}

func openRaw(family int) (int, error) {
	fd, err := unix.Socket(family, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.IPPROTO_RAW)
	if err != nil {
		return -1, fmt.Errorf("open a raw socket: %w", err)
	}
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PRIORITY, Priority); err != nil {
		_ = unix.Close(fd)
		return -1, fmt.Errorf("set the priority of a raw socket: %w", err)
	}
	return fd, nil
}

func (s segments) close() {
	_ = unix.Close(s.ipv4)
	_ = unix.Close(s.ipv6)
}

// Flags of TCP.
const (
	fin = 0x01
	syn = 0x02
	ack = 0x10
)

// send shows conntrack an empty segment with the sender's acknowledgement.
func (s segments) send(from Sender, sequence uint32, window uint16) error {
	return s.sendWith(ack, nil, from, sequence, window)
}

// sendSYN is send for a segment of the handshake. It offers selective acknowledgements and the largest scale.
func (s segments) sendSYN(flags byte, from Sender, sequence uint32) error {
	const sackPermitted, windowScale, padding = 4, 3, 1 // RFC 2018, RFC 7323
	options := []byte{sackPermitted, 2, windowScale, 3, largestScale, padding, padding, padding}
	return s.sendWith(flags, options, from, sequence, math.MaxUint16)
}

// sendWith leaves out the checksum. Conntrack checks none of the host's own packets, and no receiver would accept the
// segment. It is routed like one to the loopback address.
func (s segments) sendWith(flags byte, options []byte, from Sender, sequence uint32, window uint16) error {
	const hops = 64
	length := byte(20 + len(options))
	tcp := binary.BigEndian.AppendUint16(nil, from.From.Port())
	tcp = binary.BigEndian.AppendUint16(tcp, from.To.Port())
	tcp = binary.BigEndian.AppendUint32(tcp, sequence)
	tcp = binary.BigEndian.AppendUint32(tcp, from.Ack)
	tcp = append(tcp, length/4<<4, flags)
	tcp = binary.BigEndian.AppendUint16(tcp, window)
	tcp = append(tcp, 0, 0, 0, 0)
	rest := slices.Concat(from.From.Addr().AsSlice(), from.To.Addr().AsSlice(), tcp, options)

	var err error
	if from.From.Addr().Is4() {
		ip := []byte{0x45, 0, 0, 0, 0, 0, 0, 0, hops, unix.IPPROTO_TCP, 0, 0} // the kernel completes it (raw(7))
		err = unix.Sendto(s.ipv4, append(ip, rest...), 0, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}})
	} else {
		ip := []byte{0x60, 0, 0, 0, 0, length, unix.IPPROTO_TCP, hops}
		err = unix.Sendto(s.ipv6, append(ip, rest...), 0, &unix.SockaddrInet6{Addr: [16]byte{15: 1}})
	}
	switch {
	case errors.Is(err, unix.EPERM): // a rule has dropped it
		return nil
	case err == nil:
		return errors.New("no rule drops the segments for conntrack")
	}
	return fmt.Errorf("send a segment to conntrack: %w", err)
}
