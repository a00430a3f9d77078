package nft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"
)

// SetTrace makes the kernel report the rules that a packet matches from here on, in the tables of all programs. It
// lasts until the packet leaves the network namespace or enters a tunnel.
type SetTrace struct{}

func (SetTrace) String() string { return "meta nftrace set 1" }

// TracedPacket is a packet as it entered a base chain.
type TracedPacket struct {
	From, To netip.AddrPort
	Iif      int // 0: it was sent by this host
	Oif      int // 0: it is not routed yet
	Mark     uint32
}

// TraceEvent is a rule that a packet matched, or the end of a chain.
type TraceEvent struct {
	TracedPacket
	Family, Table, Chain string
	Handle               uint64 // of the rule; 0: none, so the chain's policy decides
	Drops                bool   // also by a reject
}

// Monitor receives the events of SetTrace, like `nft monitor trace`. It is not safe for concurrent use.
type Monitor struct{ fd int }

// OpenMonitor subscribes in the calling thread's network namespace.
func OpenMonitor() (*Monitor, error) {
	const buffer = 1 << 20

	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_NETFILTER)
	if err != nil {
		return nil, fmt.Errorf("subscribe to nftables traces: %w", err)
	}
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, buffer) // or the default is used
	group := &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: 1 << (unix.NFNLGRP_NFTRACE - 1)}
	if err := unix.Bind(fd, group); err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("subscribe to nftables traces: %w", Explain(err))
	}
	return &Monitor{fd}, nil
}

// Close ends the subscription. It may be called once.
func (m *Monitor) Close() { unix.Close(m.fd) }

// Events returns the events that are queued, also those of packets that other programs trace. It does not wait.
func (m *Monitor) Events() (events []TraceEvent, _ error) {
	const (
		kind      = unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_TRACE
		header    = 4 // struct nfgenmsg
		maxEvents = 10000
	)
	packets := map[uint32]TracedPacket{}
	buf := make([]byte, 1<<16)
	for range maxEvents {
		n, err := unix.Read(m.fd, buf)
		if errors.Is(err, unix.EAGAIN) {
			return events, nil
		} else if err != nil {
			return nil, fmt.Errorf("read nftables traces: %w", err)
		}
		for msg := range messages(buf[:n]) {
			if msg.kind == kind && len(msg.body) >= header {
				events = append(events, parseTraceEvent(msg.body[0], msg.body[header:], packets))
			}
		}
	}
	return nil, errors.New("another program traces too many packets")
}

// parseTraceEvent reads one event. Only the first one of a base chain has the packet, so packets keeps it by trace ID.
func parseTraceEvent(family uint8, attrs []byte, packets map[uint32]TracedPacket) (e TraceEvent) {
	var id uint32
	var network, transport []byte
	for kind, value := range attributes(attrs) {
		switch kind {
		case unix.NFTA_TRACE_ID:
			id = uint32(bigEndian(value))
		case unix.NFTA_TRACE_TABLE:
			e.Table = unix.ByteSliceToString(value)
		case unix.NFTA_TRACE_CHAIN:
			e.Chain = unix.ByteSliceToString(value)
		case unix.NFTA_TRACE_RULE_HANDLE:
			e.Handle = bigEndian(value)
		case unix.NFTA_TRACE_POLICY:
			e.Drops = isDrop(value)
		case unix.NFTA_TRACE_VERDICT:
			for kind, code := range attributes(value) {
				e.Drops = e.Drops || kind == unix.NFTA_VERDICT_CODE && isDrop(code)
			}
		case unix.NFTA_TRACE_IIF:
			e.Iif = int(bigEndian(value))
		case unix.NFTA_TRACE_OIF:
			e.Oif = int(bigEndian(value))
		case unix.NFTA_TRACE_MARK:
			e.Mark = uint32(bigEndian(value))
		case unix.NFTA_TRACE_NETWORK_HEADER:
			network = value
		case unix.NFTA_TRACE_TRANSPORT_HEADER:
			transport = value
		}
	}
	for name, number := range Families {
		if uint8(number) == family {
			e.Family = name
		}
	}
	if network != nil {
		e.From, e.To = endsOf(network, transport)
		packets[id] = e.TracedPacket
	}
	e.TracedPacket = packets[id]
	return e
}

// isDrop reports whether a verdict is NF_DROP. Its upper bits may hold an error number.
func isDrop(verdict []byte) bool { return bigEndian(verdict)&0xff == 0 }

func bigEndian(b []byte) (n uint64) {
	for _, c := range b {
		n = n<<8 | uint64(c)
	}
	return n
}

// endsOf returns the source and the destination in a packet's headers; invalid: it has no addresses and ports.
func endsOf(network, transport []byte) (from, to netip.AddrPort) {
	var src, dst netip.Addr
	switch {
	case len(transport) < 4:
		return from, to
	case len(network) >= 20 && network[0]>>4 == 4:
		src = netip.AddrFrom4([4]byte(network[12:]))
		dst = netip.AddrFrom4([4]byte(network[16:]))
	case len(network) >= 40 && network[0]>>4 == 6:
		src = netip.AddrFrom16([16]byte(network[8:]))
		dst = netip.AddrFrom16([16]byte(network[24:]))
	}
	from = netip.AddrPortFrom(src, binary.BigEndian.Uint16(transport))
	to = netip.AddrPortFrom(dst, binary.BigEndian.Uint16(transport[2:]))
	return from, to
}
