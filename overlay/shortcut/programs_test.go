package shortcut

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"nodenet/test/harness/needs"
)

var (
	ownMAC   = [6]byte{2, 0, 0, 0, 0, 1}
	farMAC   = [6]byte{2, 0, 0, 0, 0, 2}
	thirdMAC = [6]byte{2, 0, 0, 0, 0, 3}
)

// testKernel has two networks. The tunnel of the first is loopback, on which the kernel runs test packets.
func testKernel(t *testing.T) *kernel {
	needs.Root(t, "it loads eBPF programs")
	needs.Linux(t, 6, 6)
	objects, err := load(99)
	if err != nil {
		t.Fatalf("%+v", err)
	}
	t.Cleanup(objects.Close)
	k := &kernel{objects: objects}
	for prefix, value := range map[string]blockValue{
		"10.1.1.0/24":     {Tunnel: 1, ID: 1, MAC: ownMAC, Own: 1},
		"10.1.2.0/24":     {Tunnel: 1, ID: 2, MAC: farMAC},
		"10.1.3.0/24":     {Tunnel: 1, ID: 3, MAC: ownMAC, Own: 1},
		"fd00:1::100/120": {Tunnel: 1, ID: 4, MAC: ownMAC, Own: 1},
		"fd00:1::200/120": {Tunnel: 1, ID: 5, MAC: farMAC},
		"10.2.1.0/24":     {Tunnel: 2, ID: 6, MAC: ownMAC, Own: 1},
		"10.2.2.0/24":     {Tunnel: 2, ID: 7, MAC: farMAC},
	} {
		if err := k.putBlock(netip.MustParsePrefix(prefix), value); err != nil {
			t.Fatal(err)
		}
	}
	return k
}

// sent is a packet that leaves by the tunnel.
type sent struct {
	from, to string
	protocol byte
	mac      [6]byte
}

func (p sent) redirected(t *testing.T, k *kernel) bool {
	from := netip.MustParseAddr(p.from)
	v := versionOf(netip.PrefixFrom(from, 0))
	header := make([]byte, v.source)
	header[v.protocol] = p.protocol
	frame := slices.Concat(p.mac[:], ownMAC[:], []byte{byte(v.etherType >> 8), byte(v.etherType)}, header,
		from.AsSlice(), netip.MustParseAddr(p.to).AsSlice(), make([]byte, 20))
	result, err := k.objects.Programs[sendName].Run(&ebpf.RunOptions{Data: frame})
	if err != nil {
		t.Fatal(err)
	}
	const redirect = 7 // TC_ACT_REDIRECT
	return result == redirect
}

func TestSendProgram(t *testing.T) {
	k := testKernel(t)
	const tcp = unix.IPPROTO_TCP
	short := map[string]sent{
		"IPv4":           {"10.1.1.2", "10.1.2.2", tcp, farMAC},
		"IPv6":           {"fd00:1::102", "fd00:1::202", tcp, farMAC},
		"a second block": {"10.1.3.2", "10.1.2.2", tcp, farMAC},
	}
	inVXLAN := map[string]sent{
		"from an outside client":         {"192.0.2.1", "10.1.2.2", tcp, farMAC},
		"to an outside client":           {"10.1.1.2", "192.0.2.1", tcp, farMAC},
		"from a peer's block":            {"10.1.2.3", "10.1.2.2", tcp, farMAC},
		"to a static address elsewhere":  {"10.1.1.2", "10.1.2.2", tcp, thirdMAC},
		"to one from this node's block":  {"10.1.1.2", "10.1.3.2", tcp, ownMAC},
		"from another network":           {"10.2.1.2", "10.1.2.2", tcp, farMAC},
		"by another network's tunnel":    {"10.2.1.2", "10.2.2.2", tcp, farMAC},
		"a workload's packet as a probe": {"10.1.1.2", "10.1.2.2", protocolProbe, farMAC},
		"as an answer":                   {"10.1.1.2", "10.1.2.2", protocolAnswer, farMAC},
	}
	check := func(when string, open bool) {
		for name, p := range short {
			if got := p.redirected(t, k); got != open {
				t.Errorf("%s, %s: skips VXLAN: %t", when, name, got)
			}
		}
		for name, p := range inVXLAN {
			if p.redirected(t, k) {
				t.Errorf("%s, %s: skips VXLAN", when, name)
			}
		}
	}
	check("the first packet", false)
	check("before a probe", false)

	pairs, err := k.pairs()
	if err != nil || len(pairs) != len(short) {
		t.Fatalf("pairs %v, %v: want %d", pairs, err, len(short))
	}
	leaveUnanswered := func(probes uint64) {
		for key := range pairs {
			if err := k.objects.Maps[pairsMap].Put(key, pairValue{Unanswered: probes}); err != nil {
				t.Fatal(err)
			}
		}
	}
	leaveUnanswered(1)
	check("with a probe in flight", true)
	leaveUnanswered(2)
	check("after a lost probe", false)
}
