package tunnel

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

// A bond chooses the link by the source port.
func TestProbesVaryTheirSourcePort(t *testing.T) {
	lo := netip.MustParseAddr("127.0.0.1")
	c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(lo, 0)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	s := newSockets(idA, nil)
	w := &Way{Node: idB, Local: lo, Remote: lo, Port: c.LocalAddr().(*net.UDPAddr).AddrPort().Port(), TunnelID: 1}
	ports := map[uint16]bool{}
	for number := range uint64(2 * sourcePorts) {
		s.send(w, message{kind: kindSmall, number: number}, 0)
		_, from, err := c.ReadFromUDPAddrPort(make([]byte, 200))
		if err != nil {
			t.Fatal(err)
		}
		ports[from.Port()] = true
	}
	if err := s.udp.Close(); err != nil {
		t.Error(err)
	}
	if len(ports) < sourcePorts/2 || len(ports) > sourcePorts { // other programs may hold some
		t.Errorf("%d source ports, want about %d", len(ports), sourcePorts)
	}
}
