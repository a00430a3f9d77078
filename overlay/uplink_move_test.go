package overlay

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/net/ipv6"

	"nodenet/overlay/link"
	"nodenet/test/harness/needs"
)

// uplinkHost is a host with the cards eth0 and eth1, and a router behind eth0.
type uplinkHost struct {
	*testNS
	router *testNS
	o      *Overlay
	server leaseServer
}

func (n *testNS) sh(script string) (out string) {
	n.t.Helper()
	needs.Program(n.t, "ip")
	n.do(func() error {
		b, err := exec.Command("sh", "-ec", script).CombinedOutput()
		if out = string(b); err != nil {
			return fmt.Errorf("%s: %w\n%s", script, err, b)
		}
		return nil
	})
	return out
}

func newUplinkHost(t *testing.T, script string) *uplinkHost {
	h := &uplinkHost{testNS: newNS(t, "host"), router: newNS(t, "router")}
	for _, n := range []*testNS{h.testNS, h.router} {
		n.sh("echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad")
	}
	wire(h.testNS, "eth0", h.router, "eth0")
	wire(h.testNS, "eth1", h.router, "eth1")
	h.router.sh("ip link set eth0 up; ip link set eth1 up")
	h.sh("ip link set eth0 address 02:00:00:00:00:11 up; ip link set eth1 up\n" + script)
	h.do(func() (err error) {
		h.o, err = New(Options{StateDir: t.TempDir(), Guard: func() error { return nil }, Renew: h.server.renew})
		return err
	})
	t.Cleanup(h.o.Close)
	return h
}

// plan makes cards the uplinks of nn-lan, and confirms them. Without cards there is no such bridge.
func (h *uplinkHost) plan(cards ...string) {
	h.t.Helper()
	if err := h.tryPlan(cards...); err != nil {
		h.t.Fatal(err)
	}
}

func (h *uplinkHost) tryPlan(cards ...string) error {
	p := &Plan{}
	for _, dev := range cards {
		p.Links = []link.Link{{Name: "nn-lan", Network: "lan", Kind: link.Bridge{}, MTU: 1500, MAC: "02:00:00:00:00:11",
			Shared: true, Up: true}}
		p.Uplinks = append(p.Uplinks, Uplink{dev, "nn-lan"})
	}
	_, err := h.o.pass(h.t.Context(), p, 0)
	_, _, refused := h.o.Confirm(h.t.Context())
	return errors.Join(err, refused)
}

// has lists all addresses and routes, with CARD for a link.
func (h *uplinkHost) has(dev string) []string {
	h.t.Helper()
	out := h.sh("ip -o address show scope global; ip route show table all | grep -Ev 'table local|fe80::/64'")
	out = regexp.MustCompile(`(?m)^\d+: |nodad |linkdown |\\.*`).ReplaceAllString(out, "")
	out = regexp.MustCompile(` +`).ReplaceAllString(regexp.MustCompile(dev+`([^:]|$)`).ReplaceAllString(out, "CARD$1"), " ")
	return slices.Sorted(strings.Lines(out))
}

func (h *uplinkHost) want(script, pattern string) {
	h.t.Helper()
	if out := h.sh(script); !regexp.MustCompile(pattern).MatchString(out) {
		h.t.Errorf("%s: no %q in:\n%s", script, pattern, out)
	}
}

func TestUplinkKeepsWhatTheHostHasNow(t *testing.T) {
	h := newUplinkHost(t, `
		ip address add 192.168.1.11/24 dev eth0 noprefixroute
		ip route add 192.168.1.0/24 dev eth0 proto kernel src 192.168.1.11 metric 100
		ip address add 192.168.1.201/32 dev eth0 label eth0:vip
		ip address add 10.9.9.1 peer 10.9.9.2 dev eth0 noprefixroute
		ip address add 2001:db8:1::11/64 dev eth0 nodad
		ip address add 192.168.2.11/24 dev eth1
		ip route add default via 192.168.1.1
		ip route add default via 192.168.1.1 table 101
		ip route add 172.30.0.0/16 via 192.168.1.1 metric 50 mtu lock 1400 initcwnd 20
		ip route add 172.31.0.0/16 nexthop via 192.168.1.1 weight 2 nexthop via 192.168.2.1
		ip route add 172.29.0.0/16 via 192.168.2.1 src 192.168.1.11
		ip -6 route add default via fe80::1 dev eth0`)
	same := func(when string, want []string, dev string) {
		t.Helper()
		if d := cmp.Diff(want, h.has(dev)); d != "" {
			t.Errorf("%s (-want +got):\n%s", when, d)
		}
	}
	before := h.has("eth0")
	h.plan("eth0")
	same("as an uplink", before, "nn-lan")

	h.sh(`ip address del 192.168.1.201/32 dev nn-lan; ip route del default table 101
		ip address add 192.168.1.202/32 dev nn-lan; ip route add 172.30.9.0/24 via 192.168.1.1`)
	changed := h.has("nn-lan")
	h.plan()
	same("given back", changed, "eth0")
}

func TestUplinkRepairsItsBridge(t *testing.T) {
	for _, mistake := range []string{"ip link del nn-lan", "ip link set nn-lan down"} {
		h := newUplinkHost(t, "ip address add 192.168.1.11/24 dev eth0; ip route add default via 192.168.1.1")
		h.plan("eth0")
		h.sh("ip route replace default via 192.168.1.2; ip address add 2001:db8:1::11/64 dev nn-lan nodad")
		h.plan("eth0")
		want := h.has("nn-lan")
		h.sh(mistake)
		h.plan("eth0")
		if d := cmp.Diff(want, h.has("nn-lan")); d != "" {
			t.Errorf("%s (-want +got):\n%s", mistake, d)
		}
	}
}

func TestUplinksGetTheirOwnBack(t *testing.T) {
	h := newUplinkHost(t, "ip address add 192.168.1.11/24 dev eth0; ip address add 192.168.2.11/24 dev eth1")
	h.plan("eth0", "eth1")
	h.sh("ip route add 172.30.0.0/16 via 192.168.2.1; ip route add default via 192.168.1.1")
	h.plan("eth0")
	h.want("ip route", `^default via 192.168.1.1 dev nn-lan.*\n172.30.0.0/16 via 192.168.2.1 dev eth1.*\n`+
		`192.168.1.0/24 dev nn-lan.*\n192.168.2.0/24 dev eth1.*\n$`)
}

// The network was removed while the host was off, and the host has another address since.
func TestUplinkOfAnEarlierBoot(t *testing.T) {
	h := newUplinkHost(t, "ip address add 192.168.1.12/24 dev eth0")
	want := h.has("eth0")
	old := &card{Bridge: "nn-lan", Up: true, Boot: "another", Addrs: []netip.Prefix{pfx("192.168.1.11/24")}}
	if err := h.o.cards.record().save(map[string]*card{"eth0": old}); err != nil {
		t.Fatal(err)
	}
	h.plan()
	if d := cmp.Diff(want, h.has("eth0")); d != "" {
		t.Errorf("(-want +got):\n%s", d)
	}
}

// advertise sends router advertisements for 2001:db8:1::/64 until the output of a script on the host matches.
func (h *uplinkHost) advertise(script, pattern string) {
	h.t.Helper()
	const day = "\x00\x01\x51\x80"
	msg := "\x86\x00\x00\x00\x40\x00\x07\x08" + strings.Repeat("\x00", 8) + "\x03\x04\x40\xc0" + day + day +
		"\x00\x00\x00\x00" + string(netip.MustParseAddr("2001:db8:1::").AsSlice())
	deadline := time.Now().Add(time.Minute)
	for tick := time.Tick(20 * time.Millisecond); ; <-tick {
		h.router.do(func() error {
			c, err := net.ListenPacket("ip6:ipv6-icmp", "::")
			if err != nil {
				return err
			}
			dev, err := net.InterfaceByName("eth0")
			if err == nil { // it fails until the router has its address
				_, _ = ipv6.NewPacketConn(c).WriteTo([]byte(msg), &ipv6.ControlMessage{HopLimit: 255, IfIndex: dev.Index},
					&net.IPAddr{IP: net.IPv6linklocalallnodes})
			}
			return errors.Join(err, c.Close())
		})
		out := h.sh(script)
		if regexp.MustCompile(pattern).MatchString(out) {
			return
		}
		if time.Now().After(deadline) {
			h.t.Fatalf("%s: no %q in:\n%s", script, pattern, out)
		}
	}
}

func TestUplinkKeepsAutoconfiguration(t *testing.T) {
	const forward = "echo 1 >/proc/sys/net/ipv6/conf/all/forwarding"
	for name, script := range map[string]string{
		"by the kernel": "ip token set ::77 dev eth0",
		"by a network manager": `echo 0 >/proc/sys/net/ipv6/conf/eth0/accept_ra
			ip address add 2001:db8:1::77/64 dev eth0 valid_lft 600 preferred_lft 600 noprefixroute
			ip route add 2001:db8:1::/64 dev eth0 proto ra metric 100
			ip route add default via fe80::1 dev eth0 proto ra metric 100`,
	} {
		t.Run(name, func(t *testing.T) {
			h := newUplinkHost(t, script)
			h.advertise("ip -6 route get 2001:db8:9::1 || true", "dev eth0 .*src 2001:db8:1::77")
			h.plan("eth0")
			h.want("ip -6 route get 2001:db8:9::1", "dev nn-lan .*src 2001:db8:1::77") // before any advertisement
			h.want("ip -6 route show dev eth0", `^(fe80::/64 .*\n)?$`)

			h.sh(forward + "; ip address change 2001:db8:1::77/64 dev nn-lan valid_lft 600 preferred_lft 600")
			h.advertise("ip -6 -o address show nn-lan scope global", `^[^\n]*2001:db8:1::77/64[^\n]*valid_lft 8\d{4}sec[^\n]*\n$`)
			h.want("ip -6 route show default", "dev nn-lan proto ra metric 1024 expires")

			h.plan()
			h.want("ip -6 route get 2001:db8:9::1", "dev eth0 .*src 2001:db8:1::77")
			h.want("cat /proc/sys/net/ipv6/conf/eth0/accept_ra", "[02]")
		})
	}
}

// A host that ignores advertisements does so on the bridge too. Without nodad, the address would be tentative until a
// kernel worker has run, whatever accept_dad is.
func TestUplinkKeepsStaticIPv6(t *testing.T) {
	h := newUplinkHost(t, `echo 0 >/proc/sys/net/ipv6/conf/eth0/accept_ra
		ip address add 2001:db8:2::11/64 dev eth0 nodad; ip route add default via 2001:db8:2::1`)
	want := h.has("eth0")
	h.plan("eth0")
	h.advertise("grep Icmp6InRouterAdvertisements /proc/thread-self/net/dev_snmp6/nn-lan", `\s([2-9]|\d\d+)\n`)
	if d := cmp.Diff(want, h.has("nn-lan")); d != "" {
		t.Errorf("(-want +got):\n%s", d)
	}
}
