package shortcut

import (
	"net/netip"
	"testing"
	"time"

	tcx "github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"nodenet/internal/state"
)

func TestOnlyBusyPairsAreProbed(t *testing.T) {
	k := testKernel(t)
	k.socket = -1 // no probe leaves
	k.senders = map[int]tcx.Link{1: struct{ tcx.Link }{}}
	s := New(Options{
		PathMTUs: func() map[state.NodeID]int { return nil },
		Broken:   func(state.NodeID) bool { return false },
	})
	s.kernel = k
	s.blocks = newBlocks()
	s.blocks.byID[1] = &block{prefix: netip.MustParsePrefix("10.1.1.0/24"), node: "self"}
	s.blocks.byID[2] = &block{prefix: netip.MustParsePrefix("10.1.2.0/24"), node: "far",
		blockValue: blockValue{Tunnel: 1}}

	now := time.Now()
	for _, step := range []struct {
		name    string
		packets int
		after   time.Duration
		probed  bool
	}{
		{name: "a few packets", packets: busyPackets - 1, after: probeEvery},
		{name: "a few more", packets: busyPackets - 1, after: probeEvery},
		{name: "many", packets: busyPackets, after: probeEvery, probed: true},
		{name: "a pause", after: linger / 2, probed: true},
		{name: "a few after the pause", packets: 1, after: linger / 4, probed: true},
		{name: "a longer pause", after: linger / 2},
	} {
		for range step.packets {
			sent{"10.1.1.2", "10.1.2.2", unix.IPPROTO_UDP, farMAC}.redirected(t, k)
		}
		now = now.Add(step.after)
		outcomes, used, err := s.probe(now)
		if err != nil {
			t.Fatal(err)
		}
		left, err := k.pairs()
		if err != nil {
			t.Fatal(err)
		}
		if _, probed := outcomes["far"]; probed != step.probed || (len(left) > 0) != step.probed {
			t.Errorf("%s: probed: %t, with %d pairs in the kernel", step.name, probed, len(left))
		}
		if (len(used) > 0) != (step.packets > 0) {
			t.Errorf("%s: nodes with traffic: %v", step.name, used)
		}
	}
}

func TestNarrowPathKeepsIPv6InVXLAN(t *testing.T) {
	for _, tt := range []struct {
		block string
		mtu   int
		fits  bool
	}{
		{block: "10.1.2.0/24", mtu: 1200, fits: true},
		{block: "fd00:1::200/120", fits: true},
		{block: "fd00:1::200/120", mtu: 1280, fits: true},
		{block: "fd00:1::200/120", mtu: 1279},
	} {
		if got := fits(netip.MustParsePrefix(tt.block), tt.mtu); got != tt.fits {
			t.Errorf("%s at a path MTU of %d: %t, want %t", tt.block, tt.mtu, got, tt.fits)
		}
	}
}
