package lab

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
)

// socket is a UDP socket on a machine of a lab.
type socket struct {
	*net.UDPConn
	t *testing.T
}

func listen(t *testing.T, ns string, port int) socket {
	t.Helper()
	s := socket{t: t}
	err := netns.In(ns, func() (err error) {
		s.UDPConn, err = net.ListenUDP("udp4", &net.UDPAddr{Port: port})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// send returns the source with which a datagram arrives at another socket; invalid: none arrives within the limit.
func (s socket) send(to socket, addr netip.Addr, limit time.Duration) netip.AddrPort {
	s.t.Helper()
	port := to.LocalAddr().(*net.UDPAddr).Port
	if _, err := s.WriteToUDP([]byte("x"), &net.UDPAddr{IP: addr.AsSlice(), Port: port}); err != nil {
		s.t.Fatal(err)
	}
	_ = to.SetReadDeadline(time.Now().Add(limit))
	_, from, _ := to.ReadFromUDPAddrPort(make([]byte, 8))
	return from
}

func TestRouters(t *testing.T) {
	const lost = "invalid AddrPort"
	cases := []struct {
		kind, local string
		seen        string // the source of its packets from port 5000; without a port: another one
		open        []int  // of the ports 7947 and 6000
	}{
		{SitePublic, "198.19.1.11", "198.19.1.11:5000", []int{7947, 6000}},
		{SiteFirewall, "198.19.2.11", "198.19.2.11:5000", []int{7947}},
		{SiteElastic, "192.168.1.11", "198.19.3.11:5000", []int{7947}},
		{SiteHome, "192.168.1.11", "198.18.4.2:5000", nil},
		{SiteOpen, "192.168.1.11", "198.18.5.2", nil}, // the unsolicited packet has taken the port
		{SiteRandom, "192.168.1.11", "198.18.6.2", nil},
		{SiteTCP, "192.168.1.11", lost, nil},
	}
	o := Options{Idle: true}
	for _, c := range cases {
		o.Sites = append(o.Sites, Site{Kind: c.kind, Nodes: 1})
	}
	l := up(t, o)
	sites, err := l.Sites()
	if err != nil {
		t.Fatal(err)
	}
	limit := map[bool]time.Duration{true: waitLimit, false: 50 * time.Millisecond}
	outside, own := listen(t, netnsPath(l.Name(), nsOutside), 9), map[string]socket{}
	for i, c := range cases {
		n := l.Node(i + 1)
		if n.Addr.String() != c.local {
			t.Errorf("%s: the node has %s, want %s", c.kind, n.Addr, c.local)
		}
		for k, port := range []int{7947, 6000} {
			want := k < len(c.open)
			if got := outside.send(listen(t, n.Netns, port), sites[i].Public(1), limit[want]).IsValid(); got != want {
				t.Errorf("%s: port %d is open: %t, want %t", c.kind, port, got, want)
			}
		}
		own[c.kind] = listen(t, n.Netns, 5000)
		outside.send(own[c.kind], sites[i].Public(1), limit[false])
		from := own[c.kind].send(outside, outsideAddr, limit[c.seen != lost])
		got := from.String()
		if from.IsValid() && from.Port() != 5000 {
			got = from.Addr().String()
		}
		if got != c.seen {
			t.Errorf("%s: its packets come from %s, want %s", c.kind, from, c.seen)
		}
	}

	for _, c := range []struct {
		kind, want string
		change     func() (Site, error)
	}{
		{SiteHome, "198.18.4.3:5000", func() (Site, error) { return l.Renumber("site4") }},
		{SiteElastic, "198.19.3.111:5000", func() (Site, error) { return l.Renumber("site3") }},
		{SiteTCP, "198.18.7.2:5000", func() (Site, error) { return l.SetSite("site7", SiteHome) }},
	} {
		if _, err := c.change(); err != nil {
			t.Fatal(err)
		}
		if got := own[c.kind].send(outside, outsideAddr, waitLimit).String(); got != c.want {
			t.Errorf("%s after the change: its packets come from %s, want %s", c.kind, got, c.want)
		}
	}
	if _, err := l.Renumber("site1"); err == nil {
		t.Error("a public site was renumbered")
	}
	if _, err := l.SetSite("site4", SitePublic); err == nil {
		t.Error("a site behind NAT became public")
	}
	if err := l.Cut("node4", "node5", false); err == nil {
		t.Error("nodes without a common LAN were cut")
	}
	if err := l.Cut("node4", "", false); err != nil {
		t.Fatal(err)
	}
	if cuts, err := l.Cuts(); err != nil || len(cuts) != 1 || cuts[0] != (Cut{From: "node4"}) {
		t.Errorf("cuts: %v, %v; want node4 alone", cuts, err)
	}
}

// Down ends the WireGuard processes in the lab's nodes, and no other process there.
func TestDownEndsWireGuard(t *testing.T) {
	l := up(t, Options{Nodes: 1, Idle: true})
	n, log := l.Node(1), filepath.Join(t.TempDir(), "log")
	wireGuard, err := start(netns.View{Netns: n.Netns}, log, "/proc/self/exe", "wireguard")
	if err != nil {
		t.Fatal(err)
	}
	other, err := start(netns.View{Netns: n.Netns}, log, "sleep", "600")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = wireGuard.signal(unix.SIGKILL), other.signal(unix.SIGKILL) })
	var ns unix.Stat_t
	if err := unix.Stat(n.Netns, &ns); err != nil {
		t.Fatal(err)
	}
	sock := fmt.Sprintf("/run/wireguard/nw-%x.sock", ns.Ino)
	if err := os.MkdirAll(filepath.Dir(sock), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(sock, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := l.Down(t.Context()); err != nil {
		t.Fatal(err)
	}
	if wireGuard.Alive() || fileExists(sock) || !other.Alive() {
		t.Errorf("WireGuard runs: %t, its socket exists: %t, the other process runs: %t; want only the last",
			wireGuard.Alive(), fileExists(sock), other.Alive())
	}
}
