package lan

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/mdlayher/ndp"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/arp"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/nd"
	"nodenet/internal/paths"
	"nodenet/internal/paths/neighbor"
	"nodenet/internal/paths/synprobe"
)

const (
	// responseTime is how long a host on the LAN may take. It ends before TCP repeats a SYN.
	responseTime = 500 * time.Millisecond
	// broadcastRounds is for how many rounds requests go to all hosts after a unicast one got no response. The gateway
	// may have a new MAC, or ignore unicast requests.
	broadcastRounds = 60
)

// Attachment is where this node is on a LAN.
type Attachment struct {
	index int
	mac   neighbor.MAC
	addr  netip.Addr
}

// Wire is how the checks of one LAN reach the host. An error is one of this host, and says nothing about the LAN.
type Wire interface {
	// DefaultRoute is paths.DefaultRoute.
	DefaultRoute(from netip.Addr, link int) (index int, gateway netip.Addr, err error)
	// Solicit sends ARP requests or neighbor solicitations, and counts the responses.
	Solicit(ctx context.Context, at Attachment, gateway netip.Addr, requests int) (int, error)
	// Connect sends SYNs from different ports, and counts the responses. It is safe for concurrent use.
	Connect(ctx context.Context, at Attachment, to netip.AddrPort, flows int) (int, error)
	Close()
}

// hostWire asks the gateway by ARP or neighbor discovery, which it must answer even if it ignores or limits pings. A
// packet socket leaves the kernel's neighbor entry alone, and needs no conntrack entry.
type hostWire struct {
	fd        int
	at        Attachment // for which fd is open; zero: it is not
	gateway   netip.Addr
	mac       neighbor.MAC // of the gateway
	broadcast int          // rounds until mac is used
}

// HostWire returns the Wire of this host.
func HostWire() Wire { return new(hostWire) }

func (*hostWire) DefaultRoute(from netip.Addr, link int) (int, netip.Addr, error) {
	return paths.DefaultRoute(from, link)
}

func (*hostWire) Connect(ctx context.Context, at Attachment, to netip.AddrPort, flows int) (int, error) {
	responded, err := synprobe.Series(ctx, synprobe.Target{From: at.addr, To: to, Link: at.index}, flows, 0, responseTime)
	return len(slices.DeleteFunc(responded, func(yes bool) bool { return !yes })), err
}

func (w *hostWire) Close() {
	if w.at.index != 0 {
		_ = unix.Close(w.fd) // nothing is buffered
	}
	*w = hostWire{}
}

func (w *hostWire) Solicit(ctx context.Context, at Attachment, gateway netip.Addr, requests int) (int, error) {
	if w.at != at || w.gateway != gateway {
		if err := w.open(at, gateway); err != nil {
			return 0, fmt.Errorf("open packet socket on interface %d: %w", at.index, err)
		}
	}
	w.receive() // responses to the kernel's own requests
	packet, to := w.request()
	for range requests {
		if err := unix.Sendto(w.fd, packet, 0, to); err != nil && !errors.Is(err, unix.ENOBUFS) { // that is a loss
			return 0, fmt.Errorf("ask for %s: %w", gateway, err)
		}
	}
	// The socket is read after each sleep, so a daemon that is short of CPU misses no response.
	responses := w.receive()
	for i := 0; i < 5 && responses < requests; i++ {
		if !backoff.Sleep(ctx, responseTime/5) {
			return 0, ctx.Err()
		}
		responses += w.receive()
	}
	w.broadcast = max(0, w.broadcast-1)
	if responses == 0 {
		w.broadcast = broadcastRounds
	}
	return min(responses, requests), nil
}

func (w *hostWire) open(at Attachment, gateway netip.Addr) error {
	w.Close()
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	filter := responseFilter(gateway)
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if err := unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, program); err != nil {
		return errors.Join(err, unix.Close(fd))
	}
	if err := unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: etherType(gateway), Ifindex: at.index}); err != nil {
		return errors.Join(err, unix.Close(fd))
	}
	*w = hostWire{fd: fd, at: at, gateway: gateway, broadcast: 1}
	return nil
}

// etherType returns that of the requests for an address, in network byte order.
func etherType(a netip.Addr) uint16 {
	proto := uint16(unix.ETH_P_IPV6)
	if a.Is4() {
		proto = unix.ETH_P_ARP
	}
	return binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, proto))
}

// Offsets in an ARP packet and in an IPv6 packet with a neighbor advertisement.
const (
	arpOperation, arpSenderMAC, arpSenderAddr = 6, 8, 14
	ndNextHeader, ndType, ndTarget            = 6, ipv6.HeaderLen, ipv6.HeaderLen + 8
)

// responseFilter passes the ARP replies or neighbor advertisements for an address.
func responseFilter(a netip.Addr) (filter []unix.SockFilter) {
	require := func(size uint16, offset int, value uint32) {
		filter = append(filter,
			unix.SockFilter{Code: unix.BPF_LD | unix.BPF_ABS | size, K: uint32(offset)},
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ, K: value, Jt: 1},
			unix.SockFilter{Code: unix.BPF_RET})
	}
	offset := arpSenderAddr
	if a.Is4() {
		require(unix.BPF_H, arpOperation, 2)
	} else {
		offset = ndTarget
		require(unix.BPF_B, ndNextHeader, unix.IPPROTO_ICMPV6)
		require(unix.BPF_B, ndType, uint32(ipv6.ICMPTypeNeighborAdvertisement))
	}
	for addr := a.AsSlice(); len(addr) > 0; addr = addr[4:] {
		require(unix.BPF_W, offset, binary.BigEndian.Uint32(addr))
		offset += 4
	}
	return append(filter, unix.SockFilter{Code: unix.BPF_RET, K: 0xffff})
}

// request returns a packet and its destination. It is unicast where possible, as the kernel's own probes are.
func (w *hostWire) request() ([]byte, *unix.SockaddrLinklayer) {
	to := &unix.SockaddrLinklayer{Protocol: etherType(w.gateway), Ifindex: w.at.index, Halen: 6}
	copy(to.Addr[:], w.mac[:])
	if w.gateway.Is4() {
		if w.broadcast > 0 {
			copy(to.Addr[:], arp.Broadcast[:])
		}
		return arp.Request(w.at.mac, w.at.addr, w.gateway), to
	}
	dst := w.gateway.As16()
	if w.broadcast > 0 { // the solicited-node group (RFC 4291 §2.7.1) and its MAC (RFC 2464 §7)
		dst = [16]byte{0: 0xff, 1: 2, 11: 1, 12: 0xff, 13: dst[13], 14: dst[14], 15: dst[15]}
		copy(to.Addr[:], []byte{0x33, 0x33, dst[12], dst[13], dst[14], dst[15]})
	}
	solicitation := &ndp.NeighborSolicitation{TargetAddress: w.gateway,
		Options: []ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Source, Addr: bytes.Clone(w.at.mac[:])}}}
	return nd.Packet(solicitation, w.at.addr, netip.AddrFrom16(dst)), to
}

// receive counts the waiting responses that were sent to this host, and notes the gateway's MAC.
func (w *hostWire) receive() (responses int) {
	var b [arpSenderAddr]byte
	for range 256 {
		_, from, err := unix.Recvfrom(w.fd, b[:], 0)
		if errors.Is(err, unix.EAGAIN) {
			break
		}
		sender, ok := from.(*unix.SockaddrLinklayer)
		if err != nil || !ok || sender.Pkttype != unix.PACKET_HOST { // a link that went down leaves one error
			continue
		}
		responses++
		w.mac = neighbor.MAC(sender.Addr[:6])
		if w.gateway.Is4() { // with VRRP it differs from the frame's source
			w.mac = neighbor.MAC(b[arpSenderMAC:])
		}
	}
	return responses
}
