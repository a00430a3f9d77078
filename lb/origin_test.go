package lb

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// frame builds Ethernet frames to everybody.
type frame struct{ from net.HardwareAddr }

func (f frame) of(ethertype uint16, body ...byte) []byte {
	out := append([]byte{255, 255, 255, 255, 255, 255}, f.from...)
	return append(binary.BigEndian.AppendUint16(out, ethertype), body...)
}

// udp is a datagram without checksums, to a port.
func (f frame) udp(src string, port uint16) []byte {
	body := []byte{0, 9, byte(port >> 8), byte(port), 0, 8, 0, 0}
	a := addr(src)
	if a.Is6() {
		return f.ip6(a, nft.UDP, body)
	}
	head := []byte{0x45, 0, 0, 28, 0, 0, 0, 0, 64, nft.UDP, 0, 0}
	head = append(append(head, a.AsSlice()...), 255, 255, 255, 255)
	sum := uint32(0) // with br_netfilter the bridge drops headers that have it wrong
	for i := 0; i < len(head); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(head[i:]))
	}
	binary.BigEndian.PutUint16(head[10:], ^uint16(sum+sum>>16))
	return f.of(unix.ETH_P_IP, append(head, body...)...)
}

func (f frame) ip6(src netip.Addr, next uint8, body []byte) []byte {
	head := append([]byte{0x60, 0, 0, 0, 0, byte(len(body)), next, 255}, src.AsSlice()...)
	head = append(head, addr("ff02::1").AsSlice()...)
	return f.of(unix.ETH_P_IPV6, append(head, body...)...)
}

// icmp6 is a message of neighbour discovery about a target.
func (f frame) icmp6(kind byte, src, target string) []byte {
	return f.ip6(addr(src), nft.ICMPv6, append([]byte{kind, 0, 0, 0, 0, 0, 0, 0}, addr(target).AsSlice()...))
}

func (f frame) arp(op byte, sender net.HardwareAddr, src string) []byte {
	body := append([]byte{0, 1, 8, 0, 6, 4, 0, op}, sender...)
	body = append(append(body, addr(src).AsSlice()...), 0, 0, 0, 0, 0, 0)
	return f.of(unix.ETH_P_ARP, append(body, 10, 244, 0, 3)...)
}

// wire is a packet socket on an interface.
type wire struct {
	t  *testing.T
	fd int
}

func (s *space) wire(dev string) *wire {
	s.t.Helper()
	w := &wire{t: s.t.(*testing.T)}
	s.do(func() {
		link, err := net.InterfaceByName(dev)
		s.must("find "+dev, err)
		all := binary.BigEndian.Uint16(binary.NativeEndian.AppendUint16(nil, unix.ETH_P_ALL))
		w.fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, int(all))
		s.must("open a packet socket", err)
		s.must("bind it", unix.Bind(w.fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: link.Index}))
		tv := unix.NsecToTimeval(int64(patience))
		s.must("limit its patience", unix.SetsockoptTimeval(w.fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &tv))
	})
	s.t.Cleanup(func() { unix.Close(w.fd) })
	return w
}

func (w *wire) send(b []byte) {
	w.t.Helper()
	if _, err := unix.Write(w.fd, b); err != nil {
		w.t.Fatalf("send a frame: %v", err)
	}
}

// hears reports whether a frame comes before the last one, which must come.
func (w *wire) hears(b, last []byte) (found bool) {
	w.t.Helper()
	buf := make([]byte, 2000)
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); {
		n, err := unix.Read(w.fd, buf)
		if err != nil {
			break
		}
		switch string(buf[:n]) {
		case string(last):
			return found
		case string(b):
			found = true
		}
	}
	w.t.Fatal("an allowed frame does not arrive")
	return false
}

// tagged puts a frame into VLAN 0, twice.
func (f frame) tagged(b []byte, second ...byte) []byte {
	return slices.Concat(b[:12], []byte{0x81, 0, 0, 0}, second, []byte{0, 0}, b[12:])
}

func (s *space) mac(dev string) (mac net.HardwareAddr) {
	s.do(func() {
		l, err := net.InterfaceByName(dev)
		if s.must("find "+dev, err); err == nil {
			mac = l.HardwareAddr
		}
	})
	return mac
}

// TestOrigin sends frames from a workload that we attached, and from a virtual
// machine, and looks whether a neighbour gets them.
func TestOrigin(t *testing.T) {
	tp := newTopology(t, testView())
	w1, w2 := tp.w1.mac("eth0"), tp.w2.mac("eth0")
	attached := func(id, port string, m net.HardwareAddr, addrs ...string) *state.EndpointView {
		e := &state.EndpointView{Owner: selfID, Endpoint: &state.Endpoint{ID: id, Network: "pods", MAC: m.String(), HostIf: port}}
		for _, a := range addrs {
			e.Addrs = append(e.Addrs, addr(a))
		}
		return e
	}
	first := attached("w1/eth0", "p1", w1, "10.244.0.2", "fd00:10:244::2")
	second := attached("w1/eth1", "p9", mac(9), "172.30.0.2") // of the same workload
	second.Network = "lab"
	neighbour := attached("w2/eth0", "p2", w2, "10.244.0.3", "fd00:10:244::3")
	lease := attached("dhcp/pods/10.244.0.2", "", w1, "10.244.0.2")
	lease.Lease = true
	own, stranger := frame{w1}, frame{mac(7)}
	const router = "fe80::ff:fe00:1" // of the bridge
	tests := []struct {
		name   string
		frame  []byte
		passes string // from: a(ttached), l(eased), r(eserved), n(ew virtual machine), t(rusted)
	}{
		{"own address", own.udp("10.244.0.2", 9), "alrt"},
		{"own IPv6 address", own.udp("fd00:10:244::2", 9), "alrnt"},
		{"address of its other interface", own.udp("172.30.0.2", 9), "at"},
		{"free address", own.udp("10.244.0.77", 9), "t"},
		{"free IPv6 address", own.udp("fd00:10:244::77", 9), "lrnt"},
		{"neighbour's address", own.udp("10.244.0.3", 9), "t"},
		{"neighbour's IPv6 address", own.udp("fd00:10:244::3", 9), "t"},
		{"address on another node", own.udp("10.244.1.2", 9), "t"},
		{"IPv6 address on another node", own.udp("fd00:10:244::102", 9), "t"},
		{"address on the internet", own.udp("192.0.2.1", 9), "t"},
		{"IPv6 address on the internet", own.udp("2001:db8::77", 9), "t"},
		{"gateway's address", own.udp("10.244.0.1", 9), "t"},
		{"neighbour's MAC", frame{w2}.of(0x88b5, 1), "t"},
		{"another MAC", stranger.of(0x88b5, 1), "lrnt"},
		{"own address, another MAC", stranger.udp("10.244.0.2", 9), "t"},
		{"DHCP client", own.udp("0.0.0.0", 67), "alrnt"},
		{"DHCP server", own.udp("10.244.0.2", 68), "t"},
		{"DHCPv6 server", own.udp("fe80::2", 546), "t"},
		{"ARP for its address", own.arp(1, w1, "10.244.0.2"), "alrt"},
		{"ARP for a free address", own.arp(1, w1, "10.244.0.77"), "t"},
		{"ARP probe", own.arp(1, w1, "0.0.0.0"), "alrnt"},
		{"ARP for the gateway", own.arp(2, w1, "10.244.0.1"), "t"},
		{"ARP for a neighbour", own.arp(2, w1, "10.244.0.3"), "t"},
		{"duplicate address detection", own.icmp6(135, "::", "fd00:10:244::2"), "alrnt"},
		{"link-local address", own.icmp6(135, "fe80::2", "fd00:10:244::3"), "alrnt"},
		{"neighbour advertisement", own.icmp6(136, "fe80::2", "fd00:10:244::2"), "alrnt"},
		{"neighbour advertisement for the gateway", own.icmp6(136, "fe80::2", "fd00:10:244::1"), "t"},
		{"neighbour advertisement for the router", own.icmp6(136, "fe80::2", router), "t"},
		{"the router's link-local address", own.icmp6(135, router, "fd00:10:244::3"), "t"},
		{"router advertisement", own.icmp6(134, "fe80::2", "::"), "t"},
		{"gateway's address behind tags", own.tagged(own.arp(2, w1, "10.244.0.1"), 0x81, 0), "t"},
		{"gateway's address behind provider's tags", own.tagged(own.arp(2, w1, "10.244.0.1"), 0x88, 0xa8), "t"},
		{"redirect", own.icmp6(137, "fe80::2", "::"), "t"},
	}
	local := testLocal()
	local.NodeAddrs = append(local.NodeAddrs, addr(router))
	from, to := tp.w1.wire("eth0"), tp.w2.wire("eth0")
	rev := uint64(100)
	port := []GuestPort{{Name: "p1", MACs: []string{w1.String()}}}
	for _, kind := range []struct {
		name   string
		ends   []*state.EndpointView
		guests Guests
	}{
		{"attached", []*state.EndpointView{first, second, neighbour}, Guests{}},
		{"leased", []*state.EndpointView{lease, neighbour}, Guests{Ports: port}},
		{"reserved", []*state.EndpointView{neighbour}, Guests{Ports: port,
			Reserved: []spec.Reservation{{Addr: addr("10.244.0.2"), MAC: w1.String()}}}},
		{"new", []*state.EndpointView{neighbour}, Guests{Ports: []GuestPort{{Name: "p1"}}}},
		{"trusted", []*state.EndpointView{first, neighbour}, Guests{}},
	} {
		t.Run(kind.name, func(t *testing.T) {
			if kind.name == "trusted" {
				tp.node.do(func() {
					l, err := netlink.LinkByName("p1")
					tp.node.must("find p1", err)
					tp.node.must("trust p1", netlink.LinkSetGroup(l, spec.TrustedGroup))
				})
			}
			rev++
			v := state.NewView(state.View{Rev: rev, Self: selfID, Networks: testView().Networks}, kind.ends, nil)
			local.Guests = kind.guests
			tp.lb.Set(v, local)
			eventually(t, "the view is applied", func() bool { s := tp.lb.Status().Line(); return s.OK && s.Applied == rev })
			for i, tt := range tests {
				last := own.of(0x88b5, byte(i), 99) // a protocol for experiments
				from.send(tt.frame)
				from.send(last)
				arrives := tt.frame
				if arrives[12] == 0x81 { // packet sockets get it without the first tag
					arrives = slices.Concat(arrives[:12], arrives[16:])
				}
				if got, want := to.hears(arrives, last), strings.Contains(tt.passes, kind.name[:1]); got != want {
					t.Errorf("%s: arrives %t, want %t", tt.name, got, want)
				}
			}
		})
	}
}

// TestOriginFollows: the sets follow one endpoint like all of them.
func TestOriginFollows(t *testing.T) {
	v, l := testView(), testLocal()
	ix := newIndex(v, l, slots{})
	e := &state.EndpointView{Owner: selfID, Endpoint: &state.Endpoint{ID: "a/eth0", Network: "pods", MAC: mac(8).String(),
		HostIf: "p8", Addrs: []netip.Addr{addr("10.244.0.8")}}}
	o := *e
	o.Endpoint = &state.Endpoint{ID: "a/eth1", Network: "lab", MAC: mac(9).String(), HostIf: "p9", Addrs: []netip.Addr{addr("172.30.0.9")}}
	before := ix.live.elements()
	ix.from.replace(nil, e)
	ix.from.replace(nil, &o)
	if n := len(ix.live[setOwn][nft.V4].now); n != 4 {
		t.Errorf("%d pairs of MAC and address, want 4", n)
	}
	ix.from.replace(e, e)
	ix.from.replace(&o, nil)
	ix.from.replace(e, nil)
	if after := ix.live.elements(); after.diff(before) != nil || len(ix.from.workloads) != 0 {
		t.Errorf("left over: %v", after.diff(before))
	}
}
