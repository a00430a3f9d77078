package dns

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	wire "github.com/miekg/dns"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"

	"nodenet/internal/access"
	"nodenet/internal/base/hoplimit"
)

// loopWildcard serves a socket on a wildcard address. An answer has to come from the
// address that was asked, which the kernel tells with each datagram (IP_PKTINFO,
// ip(7)).
func (u *udpServer) loopWildcard(c *net.UDPConn) error {
	err4 := ipv4.NewPacketConn(c).SetControlMessage(ipv4.FlagDst, true)
	err6 := ipv6.NewPacketConn(c).SetControlMessage(ipv6.FlagDst, true)
	if err4 != nil && err6 != nil {
		return errors.Join(err4, err6)
	}
	if err := hoplimit.Request(c); err != nil {
		return err
	}
	buf := make([]byte, wire.DefaultMsgSize)
	control := slices.Concat(ipv4.NewControlMessage(ipv4.FlagDst), ipv6.NewControlMessage(ipv6.FlagDst),
		make([]byte, hoplimit.Space))
	for {
		n, controlled, _, peer, err := c.ReadMsgUDPAddrPort(buf, control)
		if isTimeout(err) {
			return errDrained
		} else if err != nil {
			return err
		}
		from := netip.AddrPortFrom(peer.Addr().Unmap(), peer.Port())
		if !u.srv.table(u.at).limit.Allow(from.Addr(), time.Now()) {
			u.srv.metrics.limited.Inc()
			continue
		}
		ctx := u.ctx
		if access.IsMasqueraded(hoplimit.In(control[:controlled])) {
			ctx = asMasqueraded(ctx)
		}
		source := fromAsked(control[:controlled], from.Addr())
		if !u.chain(ctx, buf[:n], from, func(b []byte) { _, _, _ = c.WriteMsgUDPAddrPort(b, source, peer) }) {
			u.srv.metrics.busy.Inc()
		}
	}
}

// fromAsked returns the control message that sends a response from the destination of its query. Without one in the
// query's control messages, the kernel chooses.
func fromAsked(control []byte, client netip.Addr) []byte {
	if client.Is4() {
		var asked ipv4.ControlMessage
		_ = asked.Parse(control)
		return (&ipv4.ControlMessage{Src: asked.Dst}).Marshal()
	}
	var asked ipv6.ControlMessage
	_ = asked.Parse(control)
	return (&ipv6.ControlMessage{Src: asked.Dst}).Marshal()
}
