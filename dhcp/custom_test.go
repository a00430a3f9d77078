package dhcp

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"nodenet/spec"
)

// customBed has a scope with the lines of a dhcp block.
func customBed(t *testing.T, lines ...string) *bed {
	t.Helper()
	var n spec.Network
	block := spec.NetworkSettings[len(spec.NetworkSettings)-1].Block
	for _, line := range lines {
		name, args, _ := strings.Cut(line, " ")
		for _, s := range block {
			if s.Name != name {
				continue
			}
			if err := s.SetText(&n, args); err != nil {
				t.Fatalf("%s: %v", line, err)
			}
		}
	}
	b := newBed(t)
	b.scope.Custom = CustomOf(&n)
	return b
}

// replies returns the offer and the acknowledgement for a client, as it reads them.
func (b *bed) replies(mac net.HardwareAddr, mods ...dhcpv4.Modifier) (list []*dhcpv4.DHCPv4) {
	b.t.Helper()
	for _, typ := range []dhcpv4.MessageType{dhcpv4.MessageTypeDiscover, dhcpv4.MessageTypeRequest} {
		out := b.send(msg(typ, mac, mods...))
		if out.reply == nil {
			b.t.Fatalf("%s: %s (%v)", typ, out.action, out.err)
		}
		m, err := dhcpv4.FromBytes(out.reply.ToBytes())
		if err != nil {
			b.t.Fatal(err)
		}
		list, mods = append(list, m), append(mods, requested(addr4(m.YourIPAddr)))
	}
	return list
}

func vendor(s string) dhcpv4.Modifier { return option(60, []byte(s)...) }

func TestCustomOptions(t *testing.T) {
	classes := []string{"class phones vendor Cisco Systems, Inc.", "class phones mac 02-00-00-00-00-0B",
		"class lab user bench", "option 66 text all", "option phones 66 text phones", "option lab 66 text lab"}
	long := strings.Repeat("x", 400)
	for _, tt := range []struct {
		name  string
		lines []string
		mac   net.HardwareAddr
		mods  []dhcpv4.Modifier
		want  map[uint8]string // empty: not sent
	}{
		{name: "not asked for", lines: []string{"option 224 uint16 258 3"}, mods: mods(ask(3)),
			want: map[uint8]string{224: "\x01\x02\x00\x03"}},
		{name: "replaces or removes the server's", lines: []string{"option 6 ip 192.0.2.9", "option 26 none"},
			want: map[uint8]string{6: "\xc0\x00\x02\x09", 26: ""}},
		{name: "no class", lines: classes, mods: mods(vendor("Cisco")), want: map[uint8]string{66: "all"}},
		{name: "vendor", lines: classes, mods: mods(vendor("CISCO Systems, Inc. IP Phone")),
			want: map[uint8]string{66: "phones"}},
		{name: "MAC", lines: classes, mac: macB, want: map[uint8]string{66: "phones"}},
		{name: "user class as text", lines: classes, mods: mods(option(77, []byte("bench-1")...)),
			want: map[uint8]string{66: "lab"}},
		{name: "user class of RFC 3004", lines: classes, mods: mods(option(77, []byte("\x01a\x05bench")...)),
			want: map[uint8]string{66: "lab"}},
		{name: "two classes: the first line", lines: classes, mac: macB, mods: mods(option(77, []byte("bench")...)),
			want: map[uint8]string{66: "phones"}},
		{name: "routes keep the default route", lines: []string{"option 121 routes 10.8.0.0/14 192.0.2.7"}, mods: mods(ask(121)),
			want: map[uint8]string{121: "\x0e\x0a\x08\xc0\x00\x02\x07\x00\xc0\x00\x02\x01"}},
		{name: "routes with a default route", lines: []string{"option 249 routes 0.0.0.0/0 192.0.2.7"},
			want: map[uint8]string{249: "\x00\xc0\x00\x02\x07"}},
		{name: "another router", lines: []string{"option 3 ip 192.0.2.7"},
			want: map[uint8]string{3: "\xc0\x00\x02\x07", 121: "\x00\xc0\x00\x02\x07"}},
		{name: "no router", lines: []string{"option 3 none"}, want: map[uint8]string{3: "", 121: ""}},
		{name: "IPv6 only, not asked for", lines: []string{"option 108 uint32 300"}, want: map[uint8]string{108: ""}},
		{name: "IPv6 only", lines: []string{"option 108 uint32 300"}, mods: mods(ask(108)),
			want: map[uint8]string{108: "\x00\x00\x01\x2c"}},
		{name: "in parts", lines: []string{"option 224 text " + long}, mods: mods(option(57, 5, 0)),
			want: map[uint8]string{224: long}},
		{name: "too long for the client", lines: []string{"option 225 text short", "option 224 text " + long},
			mods: mods(ask(15, 224, 225)), want: map[uint8]string{224: "", 225: "short", 15: "default.svc.cluster.local"}},
		{name: "what was asked for stays", mods: mods(ask(224)),
			lines: []string{"option 224 text " + long[:200], "option 225 text " + long[:150]},
			want:  map[uint8]string{224: long[:200], 225: ""}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if tt.mac == nil {
				tt.mac = macA
			}
			for _, m := range customBed(t, tt.lines...).replies(tt.mac, tt.mods...) {
				for code, want := range tt.want {
					if got, sent := m.Options[code]; string(got) != want || sent != (want != "") {
						t.Errorf("%s: option %d is %q, want %q", m.MessageType(), code, got, want)
					}
				}
			}
		})
	}
}

func TestOmittedOptionInStatus(t *testing.T) {
	b := customBed(t, "option 224 text "+strings.Repeat("x", 400), "option 225 text "+strings.Repeat("x", 400))
	s, sent := New(Options{Leases: b.leases}), new(lastReply)
	l := &listener{server: s}
	l.scope.Store(b.scope)
	s.serve(t.Context(), request{from: l, sock: sent, payload: msg(dhcpv4.MessageTypeDiscover, macA, ask(224)).ToBytes()})
	if len(*sent) == 0 || len(*sent) > 576-28 {
		t.Errorf("the reply has %d bytes", len(*sent))
	}
	if st := s.Status().Line(); !strings.HasSuffix(st.Detail, "WARNING: option 224 of pods is too long for a machine") ||
		st.Fix == "" {
		t.Errorf("status %+v", st)
	}
	s.hints.forgetUnless([]Scope{*b.scope})
	if st := s.Status().Line(); st.Fix != "" {
		t.Errorf("status after a change of the settings: %+v", st)
	}
}

type lastReply []byte

func (r *lastReply) reply(msg []byte, _ netip.Addr, _ destination) error {
	*r = msg
	return nil
}

func TestBoot(t *testing.T) {
	long := "http://boot.example/" + strings.Repeat("x", 120)
	all := []string{"boot bios bios.pxe 192.0.2.5", "boot uefi-x64 x64.efi 192.0.2.5", "boot uefi-arm64 arm.efi 192.0.2.6",
		"boot http-x64 http://boot.example/x64.efi", "boot http-arm64 " + long, "boot ipxe http://boot.example/menu",
		"class lab mac 02:00:00:00:00:0b", "boot lab bios lab.pxe 192.0.2.7"}
	arch := func(n byte) dhcpv4.Modifier { return option(93, 0, n) }
	ipxe := option(77, []byte("iPXE")...)
	for _, tt := range []struct {
		name                string
		lines               []string
		mac                 net.HardwareAddr
		mods                []dhcpv4.Modifier
		file, server, class string
	}{
		{name: "an operating system", mods: mods(vendor("MSFT 5.0"))},
		{name: "BIOS", mods: mods(arch(0)), file: "bios.pxe", server: "192.0.2.5"},
		{name: "old BIOS", mods: mods(vendor("PXEClient")), file: "bios.pxe", server: "192.0.2.5"},
		{name: "UEFI 7", mods: mods(arch(7)), file: "x64.efi", server: "192.0.2.5"},
		{name: "UEFI 9", mods: mods(arch(9)), file: "x64.efi", server: "192.0.2.5"},
		{name: "ARM by its vendor class", mods: mods(vendor("PXEClient:Arch:00011:UNDI:003000")), file: "arm.efi",
			server: "192.0.2.6"},
		{name: "no line for it", mods: mods(arch(6))},
		{name: "unknown architecture", mods: mods(arch(200))},
		{name: "HTTP", mods: mods(arch(16)), file: "http://boot.example/x64.efi", class: "HTTPClient"},
		{name: "longer than the header's field", mods: mods(arch(19)), file: long, class: "HTTPClient"},
		{name: "iPXE", mods: mods(arch(0), ipxe), file: "http://boot.example/menu"},
		{name: "iPXE with another user class", mods: mods(arch(7), option(175, 1, 1, 1)), file: "http://boot.example/menu"},
		{name: "iPXE as a ROM", lines: all[:1], mods: mods(arch(0), ipxe), file: "bios.pxe", server: "192.0.2.5"},
		{name: "class", mac: macB, mods: mods(arch(0)), file: "lab.pxe", server: "192.0.2.7"},
		{name: "iPXE of a class does not load itself", mac: macB, mods: mods(arch(0), ipxe), file: "http://boot.example/menu"},
		{name: "by options", lines: []string{"option 66 text 192.0.2.8", "option 67 text any.pxe"}, mods: mods(arch(0)),
			file: "any.pxe", server: "192.0.2.8"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if tt.mac == nil {
				tt.mac = macA
			}
			if tt.lines == nil {
				tt.lines = all
			}
			header, terminated := tt.file, tt.file+"\x00"
			if len(header) > 127 {
				header = ""
			} else if header == "" {
				terminated = ""
			}
			for _, m := range customBed(t, tt.lines...).replies(tt.mac, append(tt.mods, ask(66, 67))...) {
				if got := string(m.Options[67]); m.BootFileName != header || got != terminated {
					t.Errorf("%s: file %q and option 67 %q, want %q", m.MessageType(), m.BootFileName, got, tt.file)
				}
				if addr4(m.ServerIPAddr) != addrIn([]byte(tt.server)) || m.TFTPServerName() != tt.server {
					t.Errorf("%s: server %s and option 66 %q, want %q", m.MessageType(), m.ServerIPAddr, m.TFTPServerName(), tt.server)
				}
				if got := m.ClassIdentifier(); got != tt.class {
					t.Errorf("%s: option 60 %q, want %q", m.MessageType(), got, tt.class)
				}
			}
		})
	}
}
