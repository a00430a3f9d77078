package sockets

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	"nodenet/test/harness/needs"

	"github.com/google/go-cmp/cmp"
)

// TestSCTPSockets reads what the kernel's sctp module lists.
func TestSCTPSockets(t *testing.T) {
	list, err := sctpSockets("testdata/sctp-eps")
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, s := range list {
		got = append(got, fmt.Sprintf("%s %s %d", s.Proto, s.At, s.Inode))
	}
	want := []string{"sctp 0.0.0.0:3868 24011", "sctp 192.0.2.1:36412 24013", "sctp 198.51.100.1:36412 24013", "sctp [::]:2905 24017"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("sockets (-want +got):\n%s", diff)
	}
	if list, err := sctpSockets("testdata/not-there"); err != nil || list != nil {
		t.Errorf("without SCTP in the kernel: %v, %v", list, err)
	}
}

// TestKernelSockets finds sockets of this process, with its own name.
func TestKernelSockets(t *testing.T) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dual, err := net.Listen("tcp", "[::]:0")
	if err != nil {
		t.Fatal(err)
	}
	defer dual.Close()
	only, err := net.Listen("tcp6", "[::1]:0")
	if err != nil {
		needs.Missing(t, "IPv6 on loopback: "+err.Error())
	}
	defer only.Close()
	u, err := net.ListenPacket("udp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer u.Close()
	connected, err := net.Dial("udp4", u.LocalAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer connected.Close()
	list, err := Kernel{}.Bound()
	if err != nil {
		t.Fatal(err)
	}
	find := func(proto, at string) *Socket {
		for _, s := range list {
			if s.Proto == proto && s.At.String() == at {
				return &s
			}
		}
		return nil
	}
	for _, c := range []struct {
		proto, at string
		there, v6 bool
	}{
		{"tcp", l.Addr().String(), true, false},
		{"tcp", dual.Addr().String(), true, false},
		{"tcp", only.Addr().String(), true, true},
		{"udp", u.LocalAddr().String(), true, false},
		{"udp", connected.LocalAddr().String(), false, false},
	} {
		s := find(c.proto, c.at)
		if (s != nil) != c.there || s != nil && s.V6 != c.v6 {
			t.Errorf("%s %s: found %+v, want %t, IPv6 only %t", c.proto, c.at, s, c.there, c.v6)
			continue
		}
		if s == nil {
			continue
		}
		if who := (Kernel{}).Owners(0, s.Inode)[s.Inode]; !strings.HasPrefix(who, "sockets.test (pid ") || !(Kernel{}).Own()[s.Inode] {
			t.Errorf("%s %s: held by %q", c.proto, c.at, who)
		}
	}
	if who := (Kernel{}).Owners(0)[0]; who != "" || (Kernel{}).Own()[0] {
		t.Errorf("nobody's socket is held by %q", who)
	}
}

// TestExplain: the error of a port that is taken names the process that has it.
func TestExplain(t *testing.T) {
	for _, network := range []string{"tcp", "udp"} {
		listen := func(at string) (string, error) {
			if network == "udp" {
				c, err := net.ListenPacket("udp", at)
				if err != nil {
					return "", err
				}
				t.Cleanup(func() { c.Close() })
				return c.LocalAddr().String(), nil
			}
			l, err := net.Listen("tcp", at)
			if err != nil {
				return "", err
			}
			t.Cleanup(func() { l.Close() })
			return l.Addr().String(), nil
		}
		at, err := listen("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		_, port, _ := net.SplitHostPort(at)
		for _, second := range []string{at, ":" + port} {
			_, err := listen(second)
			if got := fmt.Sprint(Explain(err)); !strings.Contains(got, "address already in use by sockets.test (pid ") {
				t.Errorf("%s %s: %s", network, second, got)
			}
		}
	}
	_, err := net.Listen("tcp", "192.0.2.1:80")
	if got := Explain(err); got != err {
		t.Errorf("an address that is not there: %v", got)
	}
}

// TestIgnored: a socket that only reserves its port is told from one of a server, and
// stays recognisable.
func TestIgnored(t *testing.T) {
	for _, at := range []string{"0.0.0.0:0", "127.0.0.1:0", "[::]:0", "[::1]:0"} {
		l, err := net.Listen("tcp", at)
		if err != nil {
			needs.Missing(t, "IPv6 on loopback: "+err.Error())
		}
		defer l.Close()
		u, err := net.ListenPacket("udp", at)
		if err != nil {
			t.Fatal(err)
		}
		defer u.Close()
		find := func(a net.Addr) Socket {
			t.Helper()
			list, err := Kernel{}.Bound()
			if err != nil {
				t.Fatal(err)
			}
			want := netip.MustParseAddrPort(a.String())
			for _, s := range list {
				if s.Proto == a.Network() && s.At == want {
					return s
				}
			}
			t.Fatalf("%s %s is not listed", a.Network(), a)
			return Socket{}
		}
		for _, a := range []net.Addr{l.Addr(), u.LocalAddr()} {
			if s := find(a); s.Waiting != 0 || !(Kernel{}).Ignored(s) || find(a).Waiting == 0 {
				t.Errorf("%s %s is not seen to be a reservation: before %+v, now %+v", a.Network(), a, s, find(a))
			}
		}
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				c.Close()
			}
		}()
		go func() {
			for {
				if _, _, err := u.ReadFrom(make([]byte, 1)); err != nil {
					return
				}
			}
		}()
		for _, a := range []net.Addr{l.Addr(), u.LocalAddr()} {
			if (Kernel{}).Ignored(find(a)) {
				t.Errorf("%s %s has a server, and is taken for a reservation", a.Network(), a)
			}
		}
	}
}
