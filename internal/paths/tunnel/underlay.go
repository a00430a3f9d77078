package tunnel

import (
	"context"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"
)

// A probe inside WireGuard arrives even if the packet around it is fragmented. Bulk traffic then needs twice the
// packets, and some routers drop fragments. So the path to the peer's endpoint gets classic path MTU discovery
// too (RFC 1191, RFC 8201). Where its ICMP errors are dropped, the probes inside find the limit.

const (
	udpHeader = 8
	// wireGuardHeaders are those of UDP and WireGuard, in bytes.
	wireGuardHeaders = udpHeader + 32
	// leastMTU is the lowest path MTU that Linux believes (net.ipv4.route.min_pmtu).
	leastMTU = 552
	// wireGuardBlock is the multiple to which WireGuard pads a packet, up to the MTU of its device.
	wireGuardBlock = 16
	// maxNarrowings bounds the routers with ever smaller MTUs that one try finds.
	maxNarrowings = 4
)

func ipHeader(a netip.Addr) int {
	if a.Is6() {
		return 40
	}
	return 20
}

// unfragmentedSize returns the largest packet that WireGuard carries by a way without fragments, as far as routers
// report it. full is the MTU of its device.
func (p *Prober) unfragmentedSize(ctx context.Context, w *Way, full int) int {
	if !w.endpoint.IsValid() { // a relay takes any size
		return full
	}
	headers := ipHeader(w.endpoint.Addr()) + wireGuardHeaders
	size := full
	for range maxNarrowings {
		// A router's error returns before the peer's answer to a probe.
		mtu := p.wire.discover(w.endpoint, size+headers, func() { p.wire.volley(ctx, w, 0) })
		if mtu == 0 {
			break
		}
		size = (mtu - headers) / wireGuardBlock * wireGuardBlock
	}
	return size
}

// discover sends zeros, which WireGuard ignores. The kernel refuses them at once if it knows that they do not fit.
func (*sockets) discover(to netip.AddrPort, size int, wait func()) (mtu int) {
	level, mode, get := unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_MTU
	if to.Addr().Is6() {
		level, mode, get = unix.IPPROTO_IPV6, unix.IPV6_MTU_DISCOVER, unix.IPV6_MTU
	}
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to))
	if err != nil {
		return 0 // the probes report a missing route
	}
	defer func() { _ = c.Close() }()
	raw, err := c.SyscallConn()
	if err != nil {
		return 0
	}
	// Where an option fails, no limit is known. The constant has one value for both IP versions.
	_ = raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), level, mode, unix.IP_PMTUDISC_DO) })
	if _, err := c.Write(make([]byte, max(size-ipHeader(to.Addr())-udpHeader, 0))); err == nil {
		wait() // the kernel takes an ICMP error only while its socket is open
	}
	_ = raw.Control(func(fd uintptr) { mtu, _ = unix.GetsockoptInt(int(fd), level, get) })
	if mtu < leastMTU || mtu >= size {
		return 0
	}
	return mtu
}
