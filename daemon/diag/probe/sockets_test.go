package probe

import (
	"net"
	"net/netip"
	"testing"
)

// A probe over either version of IP has the size that was asked for, and arrives.
func TestSend(t *testing.T) {
	for _, lo := range []string{"127.0.0.1", "::1"} {
		c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(lo), 0)))
		if err != nil {
			t.Logf("%s: %v", lo, err) // IPv6 may be switched off
			continue
		}
		defer c.Close()
		a := netip.MustParseAddr(lo)
		s := newSockets(idA, nil)
		w := &Way{Node: idB, Local: a, Remote: a, Port: uint16(c.LocalAddr().(*net.UDPAddr).Port), TunnelID: 1}
		s.send(w, message{kind: kindLarge, number: 9}, 1400)
		b := make([]byte, 2000)
		n, err := c.Read(b)
		if err != nil {
			t.Fatal(err)
		}
		m, ok := parseMessage(b[8+14 : n])
		if headers := map[bool]int{true: 28, false: 48}[a.Is4()]; !ok || m.from != idA || m.number != 9 || n+headers != 1400 {
			t.Errorf("%s: %d bytes with %+v", lo, n, m)
		}
		s.udp.Close()
	}
}
