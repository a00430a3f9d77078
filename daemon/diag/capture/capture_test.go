package capture

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/bpf"

	"nodenet/test/harness/needs"
)

// frame makes a packet with ports; vhl is the length of an IPv4 header in words.
func frame(src, dst string, proto byte, sport, dport uint16, vhl byte, fragment uint16) []byte {
	a, b := netip.MustParseAddr(src), netip.MustParseAddr(dst)
	f := make([]byte, 12)
	if a.Is4() {
		f = append(f, 8, 0, 0x40|vhl, 0, 0, 60)
		f = binary.BigEndian.AppendUint16(append(f, 0, 0), fragment)
		f = append(append(append(f, 64, proto, 0, 0), a.AsSlice()...), b.AsSlice()...)
		f = append(f, make([]byte, 4*int(vhl)-20)...)
	} else {
		f = append(f, 0x86, 0xdd, 0x60, 0, 0, 0, 0, 20, proto, 64)
		f = append(append(f, a.AsSlice()...), b.AsSlice()...)
	}
	f = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(f, sport), dport)
	return append(f, make([]byte, 60)...)
}

// Filters accept the frames that tcpdump shows.
func TestFilter(t *testing.T) {
	frames := [][]byte{
		frame("10.244.1.2", "10.244.2.2", 6, 40000, 80, 5, 0),
		frame("10.244.2.2", "10.244.1.2", 6, 80, 40000, 6, 0),
		frame("10.244.1.2", "10.96.0.10", 17, 40000, 53, 5, 0),
		frame("10.244.1.2", "10.96.0.10", 17, 40000, 53, 5, 7),
		frame("10.244.1.2", "10.244.2.2", 1, 2048, 80, 5, 0),
		frame("fd00::1", "fd00::2", 6, 80, 40000, 0, 0),
		frame("fd00::2", "fd01::2", 58, 32768, 1, 0, 0),
		append(make([]byte, 12), append([]byte{8, 6}, make([]byte, 50)...)...),
	}
	for expression, want := range map[string]string{
		"": "01234567", "tcp": "015", "udp": "23", "icmp": "4", "icmp6": "6", "arp": "7", "ip": "01234", "ip6": "56",
		"host 10.244.2.2": "014", "src host 10.244.2.2": "1", "dst host fd00::2": "5", "host fd00::2": "56",
		"net 10.96.0.0/12": "23", "src net 10.244.0.0/23": "0234", "dst net fd01::/16": "6", "net fd00::/8": "56",
		"port 80": "015", "tcp dst port 80": "0", "udp port 53": "2", "not ip": "567", "!tcp": "23467",
		"port 53 or arp": "27", "tcp and (host 10.244.1.2 or ip6)": "015", "arp or tcp and ip6": "5",
	} {
		raw, err := Compile(expression)
		if err != nil {
			t.Error(err)
			continue
		}
		got := ""
		for i, f := range frames {
			keep := len(f)
			if len(raw) > 0 {
				program, ok := bpf.Disassemble(raw)
				vm, err := bpf.NewVM(program)
				if err != nil || !ok {
					t.Fatalf("%s: %v", expression, err)
				}
				if keep, err = vm.Run(f); err != nil {
					t.Fatalf("%s: %v", expression, err)
				}
			}
			if keep > 0 {
				got += fmt.Sprint(i)
			}
		}
		if got != want {
			t.Errorf("%q accepts frames %s, want %s", expression, got, want)
		}
	}
	for _, bad := range []string{"port http", "host web", "host", "tcp and", "(tcp", "tcp)", "vlan 5", "net 10.0.0.0", "tcp udp",
		strings.Repeat("host fd00::1 or ", 40) + "arp"} {
		if _, err := Compile(bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

func TestCapture(t *testing.T) {
	needs.Root(t, "opens a packet socket")
	c, err := net.ListenPacket("udp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	filter, err := Compile(fmt.Sprintf("udp dst port %d", c.LocalAddr().(*net.UDPAddr).Port))
	if err != nil {
		t.Fatal(err)
	}
	s, err := Open("/proc/self/ns/net", "lo", filter)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	before := time.Now()
	if _, err := c.WriteTo([]byte("captured"), c.LocalAddr()); err != nil {
		t.Fatal(err)
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	ended := make(chan error)
	go func() {
		_, _, err := s.Copy(context.Background(), w)
		ended <- err
	}()
	got := make([]byte, 24+16+42+8)
	for n := 0; n < len(got); {
		k, err := r.Read(got[n:])
		if err != nil {
			t.Fatal(err)
		}
		n += k
	}
	r.Close() // like a reader that has seen enough
	if err := <-ended; err != nil {
		t.Errorf("after the reader's end: %v", err)
	}
	at := time.Unix(int64(binary.LittleEndian.Uint32(got[24:])), int64(binary.LittleEndian.Uint32(got[28:])))
	if at.Before(before.Add(-time.Second)) || at.After(time.Now()) || !bytes.HasSuffix(got, []byte("captured")) {
		t.Errorf("a packet of %s, want one of %s: % x", at, before, got)
	}
	cmd := exec.Command(needs.Program(t, "tcpdump"), "-nr", "-")
	cmd.Stdin = bytes.NewReader(got)
	if out, err := cmd.Output(); err != nil || !strings.Contains(string(out), "UDP, length 8") {
		t.Errorf("tcpdump reads %q, %v", out, err)
	}
}
