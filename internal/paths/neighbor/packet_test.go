package neighbor

import (
	"encoding/hex"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/mdlayher/ndp"
	"golang.org/x/net/icmp"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/arp"
)

// The LAN of these tests: external address 192.0.2.200 and 2001:db8::200, this
// node 02:…:01, an asker 192.0.2.9 and 2001:db8::9 at 02:…:09.
var (
	ext4, ext6     = netip.MustParseAddr("192.0.2.200"), netip.MustParseAddr("2001:db8::200")
	asker4, asker6 = netip.MustParseAddr("192.0.2.9"), netip.MustParseAddr("2001:db8::9")
	own6           = netip.MustParseAddr("fe80::1")
	nodeMAC        = MAC{2, 0, 0, 0, 0, 1}
	askerMAC       = MAC{2, 0, 0, 0, 0, 9}
)

var cmpMessage = cmp.Options{cmp.Comparer(func(a, b netip.Addr) bool { return a == b })}

func TestFramesARP(t *testing.T) {
	for _, tt := range []struct {
		name string
		f    Frame
		to   MAC
		want string // hexadecimal
	}{
		{"probe", ConflictProbe(ext4, nodeMAC), Broadcast,
			"0001 0800 06 04 0001 020000000001 00000000 000000000000 c00002c8"},
		{"answer", Answer(&Message{Addr: ext4, Sender: asker4, MAC: askerMAC}, nodeMAC, own6), askerMAC,
			"0001 0800 06 04 0002 020000000001 c00002c8 020000000009 c0000209"},
		{"answer to a probe", Answer(&Message{Addr: ext4, MAC: askerMAC}, nodeMAC, own6), askerMAC,
			"0001 0800 06 04 0002 020000000001 c00002c8 020000000009 00000000"},
		{"announcement, request", Announcement(ext4, nodeMAC, own6)[0], Broadcast,
			"0001 0800 06 04 0001 020000000001 c00002c8 000000000000 c00002c8"},
		{"announcement, reply", Announcement(ext4, nodeMAC, own6)[1], Broadcast,
			"0001 0800 06 04 0002 020000000001 c00002c8 ffffffffffff c00002c8"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if tt.f.Proto != unix.ETH_P_ARP || tt.f.To != tt.to {
				t.Errorf("type %#x to %s, want ARP to %s", tt.f.Proto, tt.f.To, tt.to)
			}
			if diff := cmp.Diff(strings.ReplaceAll(tt.want, " ", ""), hex.EncodeToString(tt.f.Payload)); diff != "" {
				t.Errorf("packet (-want +got):\n%s", diff)
			}
		})
	}
}

func TestFramesND(t *testing.T) {
	const (
		header  = "60000000 0018 3a ff"
		header8 = "60000000 0020 3a ff"
		zero    = "00000000000000000000000000000000"
		ext     = "20010db8000000000000000000000200"
		asker   = "20010db8000000000000000000000009"
		local   = "fe800000000000000000000000000001"
		group   = "ff0200000000000000000001ff000200"
		all     = "ff020000000000000000000000000001"
	)
	for _, tt := range []struct {
		name string
		f    Frame
		to   string
		want string // the checksum as ....
	}{
		{"probe", ConflictProbe(ext6, nodeMAC), "33:33:ff:00:02:00", header + zero + group + "87 00 .... 00000000" + ext},
		{"answer", Answer(&Message{Addr: ext6, Sender: asker6, MAC: askerMAC}, nodeMAC, own6), askerMAC.String(),
			header8 + local + asker + "88 00 .... 60000000" + ext + "0201020000000001"},
		{"answer to a probe", Answer(&Message{Addr: ext6, MAC: askerMAC}, nodeMAC, own6), "33:33:00:00:00:01",
			header8 + local + all + "88 00 .... 20000000" + ext + "0201020000000001"},
		{"announcement without a link-local address", Announcement(ext6, nodeMAC, netip.Addr{})[0], "33:33:00:00:00:01",
			header8 + ext + all + "88 00 .... 20000000" + ext + "0201020000000001"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if tt.f.Proto != unix.ETH_P_IPV6 || tt.f.To.String() != tt.to {
				t.Errorf("type %#x to %s, want IPv6 to %s", tt.f.Proto, tt.f.To, tt.to)
			}
			got := hex.EncodeToString(tt.f.Payload)
			got = got[:84] + "...." + got[88:]
			if diff := cmp.Diff(strings.ReplaceAll(tt.want, " ", ""), got); diff != "" {
				t.Errorf("packet (-want +got):\n%s", diff)
			}
		})
	}
}

// TestChecksum compares with one that was computed by hand: the solicitation
// fe80::1 → ff02::1:ff00:2 for fe80::2 without options.
func TestChecksum(t *testing.T) {
	a, b := netip.MustParseAddr("fe80::1"), netip.MustParseAddr("fe80::2")
	f := NDFrame(&ndp.NeighborSolicitation{TargetAddress: b}, a, Group(b), MAC{})
	// fe80+1 + ff02+1+ff00+2 + 18 + 3a + 8700 + fe80+2 = 4825a, folded 825e, inverted
	if got := hex.EncodeToString(f.Payload[42:44]); got != "7da1" {
		t.Errorf("checksum %s, want 7da1", got)
	}
}

func TestParse(t *testing.T) {
	arpOf := func(change func(b []byte)) Frame {
		f := ARPFrame(arp.Request(askerMAC, asker4, ext4), Broadcast)
		change(f.Payload)
		return f
	}
	ndOf := func(change func(b []byte)) Frame {
		f := solicitation6(ext6, askerMAC)
		change(f.Payload)
		return summed(t, f)
	}
	same := func([]byte) {}
	padded := arpOf(same)
	padded.Payload = append(padded.Payload, make([]byte, 18)...)
	bad := solicitation6(ext6, askerMAC)
	bad.Payload[43] ^= 1
	plain := NDFrame(&ndp.NeighborSolicitation{TargetAddress: ext6}, asker6, Group(ext6), MAC{})
	plain.From = nodeMAC
	solicitedToAll := NDFrame(&ndp.NeighborAdvertisement{Solicited: true, TargetAddress: ext6}, asker6, netip.IPv6LinkLocalAllNodes(), MAC{})
	solicitedToAll.From = askerMAC
	for _, tt := range []struct {
		name string
		f    Frame
		want Message
		err  string
	}{
		{"ARP request", arpOf(same), Message{Addr: ext4, Sender: asker4, MAC: askerMAC}, ""},
		{"padded to the shortest frame", padded, Message{Addr: ext4, Sender: asker4, MAC: askerMAC}, ""},
		{"ARP probe", ConflictProbe(ext4, askerMAC), Message{Addr: ext4, MAC: askerMAC}, ""},
		{"ARP reply", ARPFrame(arp.Reply(askerMAC, ext4, nodeMAC, asker4), nodeMAC), Message{Addr: ext4, Sender: ext4, MAC: askerMAC}, ""},
		{"gratuitous request", Announcement(ext4, askerMAC, own6)[0], Message{Addr: ext4, Sender: ext4, MAC: askerMAC}, ""},
		{"cut short", Frame{Proto: unix.ETH_P_ARP, Payload: padded.Payload[:27]}, Message{}, "EOF"},
		{"reverse ARP", arpOf(func(b []byte) { b[7] = 3 }), Message{}, "operation 3"},
		{"not Ethernet", arpOf(func(b []byte) { b[1] = 6 }), Message{}, "neither"},
		{"longer addresses than there is room for", arpOf(func(b []byte) { b[4] = 255 }), Message{}, "EOF"},
		{"a group as sender", arpOf(func(b []byte) { b[8] = 1 }), Message{}, "not the address of a host"},
		{"about nothing", ARPFrame(arp.Reply(askerMAC, netip.IPv4Unspecified(), nodeMAC, asker4), nodeMAC), Message{}, "0.0.0.0"},

		{"solicitation", ndOf(same), Message{Addr: ext6, Sender: asker6, MAC: askerMAC}, ""},
		{"solicitation without option", plain, Message{Addr: ext6, Sender: asker6, MAC: nodeMAC}, ""},
		{"duplicate address detection", Frame{Proto: unix.ETH_P_IPV6, From: askerMAC, Payload: ConflictProbe(ext6, askerMAC).Payload}, Message{Addr: ext6, MAC: askerMAC}, ""},
		{"advertisement", Announcement(ext6, askerMAC, own6)[0], Message{Addr: ext6, Sender: ext6, MAC: askerMAC}, ""},
		{"hop limit", ndOf(func(b []byte) { b[7] = 254 }), Message{}, "hop limit 254"},
		{"checksum", bad, Message{}, "checksum"},
		{"code", ndOf(func(b []byte) { b[41] = 1 }), Message{}, "code"},
		{"router solicitation", ndOf(func(b []byte) { b[40] = 133 }), Message{}, "neither"},
		{"about a group", ndOf(func(b []byte) { b[48] = 0xff }), Message{}, "about ff"},
		{"option of no length", ndOf(func(b []byte) { b[65] = 0 }), Message{}, "failed to parse"},
		{"option beyond the end", ndOf(func(b []byte) { b[65] = 2 }), Message{}, "failed to parse"},
		{"longer than the packet", ndOf(func(b []byte) { b[5] = 40 }), Message{}, "neither"},
		{"solicited, to all", solicitedToAll, Message{}, "sent to all"},
		{"IPv4", Frame{Proto: 0x0800, Payload: make([]byte, 100)}, Message{}, "neither"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got, err := Parse(&tt.f)
			switch {
			case tt.err == "" && err != nil:
				t.Fatal(err)
			case tt.err != "" && (err == nil || !strings.Contains(err.Error(), tt.err)):
				t.Fatalf("error %v, want one with %q", err, tt.err)
			}
			if err != nil {
				return
			}
			if diff := cmp.Diff(tt.want, got, cmpMessage); diff != "" {
				t.Errorf("message (-want +got):\n%s", diff)
			}
		})
	}
}

// solicitation6 is what the kernel of the asker sends.
func solicitation6(addr netip.Addr, mac MAC) Frame {
	return NDFrame(&ndp.NeighborSolicitation{TargetAddress: addr,
		Options: []ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Source, Addr: mac[:]}},
	}, asker6, Group(addr), GroupMAC(Group(addr)))
}

// summed gives a changed IPv6 packet its right checksum.
func summed(t *testing.T, f Frame) Frame {
	t.Helper()
	b := f.Payload
	b[42], b[43] = 0, 0
	m, err := icmp.ParseMessage(unix.IPPROTO_ICMPV6, b[40:])
	if err != nil {
		t.Fatal(err)
	}
	body, err := m.Marshal(icmp.IPv6PseudoHeader(b[8:24], b[24:40]))
	if err != nil {
		t.Fatal(err)
	}
	copy(b[40:], body)
	return f
}

func FuzzParse(f *testing.F) {
	for _, x := range []Frame{
		ConflictProbe(ext4, nodeMAC), Announcement(ext4, nodeMAC, own6)[1], ARPFrame(arp.Request(askerMAC, asker4, ext4), Broadcast),
		ConflictProbe(ext6, nodeMAC), Announcement(ext6, nodeMAC, own6)[0],
		solicitation6(ext6, askerMAC),
	} {
		f.Add(x.Proto, x.Payload)
	}
	f.Fuzz(func(t *testing.T, proto uint16, b []byte) {
		m, err := Parse(&Frame{Proto: proto, From: askerMAC, Payload: b})
		if err != nil {
			return
		}
		if !m.Addr.IsValid() || m.Addr.IsUnspecified() || m.Addr.IsMulticast() && m.Addr.Is6() || !m.MAC.Unicast() {
			t.Fatalf("accepted %+v", m)
		}
		// What is said in answer is understood by whoever asked.
		if m.Sender == m.Addr {
			return
		}
		a := Answer(&m, nodeMAC, own6)
		back, err := Parse(&a)
		if err != nil {
			t.Fatalf("own answer to %+v: %v", m, err)
		}
		if want := (Message{Addr: m.Addr, Sender: m.Addr, MAC: nodeMAC}); back != want {
			t.Fatalf("own answer to %+v reads %+v", m, back)
		}
	})
}
