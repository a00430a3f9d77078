// Package net measures the networks: how long it takes until packets arrive after a change.
package net

import (
	"context"
	"flag"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/state"
	"nodenet/overlay"
	"nodenet/overlay/host"
	"nodenet/spec"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

var (
	figures = flag.Bool("figures", false, "measure")
	debian  = flag.Bool("debian", false, "measure in a virtual machine with Debian's kernel, whose clock counts instructions")
)

func TestMain(m *testing.M) {
	if flag.Parse(); *debian {
		os.Setenv("NODENET_VM_CLOCK", "instructions")
		scenario.MainVM(m)
	}
	scenario.Main(m)
}

// figure prints a line of the result. Other work on the machine lengthens the time, hardly the processor's.
func figure(t *testing.T, what string, took, cpu time.Duration) {
	t.Helper()
	t.Logf("| %s | %s | %s of CPU |", what, took.Round(10*time.Microsecond), cpu.Round(10*time.Microsecond))
}

// processor is the time that this process has used, the kernel's work for it included.
func processor() time.Duration {
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		panic(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

const peers = 1000

// nodeViews are the peers of cluster, each with a block.
var nodeViews = sync.OnceValue(func() (all []state.NodeView) {
	for i := range peers {
		id := state.NodeID(fmt.Sprintf("%064d", i))
		block := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(i / 250), byte(i % 250), 0}), 24)
		all = append(all, state.NodeView{ID: id, State: state.Alive, Node: state.Node{Name: fmt.Sprintf("node%d", i),
			Advertise: netip.AddrFrom4([4]byte{172, 16, byte(i / 250), byte(2 + i%250)}), VTEPMAC: id.VTEPMAC()},
			Blocks: []state.Block{{Network: "pods", Prefix: block}}})
	}
	return all
})

// cluster is a view with this node and its peers, which shares what has not changed with others. The last peer
// has moved if moved is set.
func cluster(rev uint64, moved bool) *state.View {
	v := &state.View{Rev: rev, Self: "self", Nodes: slices.Clone(nodeViews()), Networks: []state.NetworkView{{
		Network: spec.Network{Name: "pods", Prefix: netip.MustParsePrefix("10.0.0.0/8"), Block: 24, Overlay: spec.OverlayVXLAN, TunnelID: 1},
		Own:     []netip.Prefix{netip.MustParsePrefix("10.255.0.0/24")},
	}}}
	if moved {
		v.Nodes[peers-1].Advertise = netip.AddrFrom4([4]byte{172, 16, 200, 1})
	}
	return v
}

// TestRoutes: the routes, neighbours and forwarding entries of a thousand peers in a fresh kernel, then one
// peer that has moved.
func TestRoutes(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-net")
	}
	runtime.LockOSThread() // never unlocked: it ends in its own network namespace
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{"link set lo up", "link add eth0 type veth peer name lan", "addr add 172.16.255.1/16 dev eth0", "link set eth0 up", "link set lan up"} {
		if out, err := exec.Command("sh", "-c", "ip "+line).CombinedOutput(); err != nil {
			t.Fatalf("ip %s: %v: %s", line, err, out)
		}
	}
	found, err := host.Observe(netip.MustParseAddr("172.16.255.1"))
	if err != nil {
		t.Fatal(err)
	}
	l := overlay.Local{Net: found, Self: "self", ServiceRange: netip.MustParsePrefix("10.96.0.0/12"), Marks: 0xff000000}
	o, err := overlay.New(overlay.Options{StateDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer o.Close()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- o.Run(ctx) }()
	defer func() { cancel(); <-ended }()

	rev := uint64(0)
	apply := func(moved bool) (took, cpu time.Duration) {
		rev++
		p := overlay.Derive(cluster(rev, moved), l)
		begin, used := time.Now(), processor()
		o.Set(p)
		if err := o.Wait(ctx, rev); err != nil {
			t.Fatal(err)
		}
		return time.Since(begin), processor() - used
	}
	took, cpu := apply(false)
	if s := o.Status(); s.Line().Error != "" {
		t.Fatal(s.Line().Error)
	}
	figure(t, fmt.Sprintf("routes to %d peers, cold", peers), took, cpu)
	var times, cpus []time.Duration
	for i := range 40 {
		time.Sleep(400 * time.Millisecond) // the events of the last change cause a pass that verifies it
		took, cpu := apply(i%2 == 0)
		times, cpus = append(times, took), append(cpus, cpu)
	}
	slices.Sort(times)
	slices.Sort(cpus)
	figure(t, fmt.Sprintf("one of %d peers has moved, median", peers), times[len(times)/2], cpus[len(cpus)/2])
	v := cluster(rev, false)
	begin, used := time.Now(), processor()
	const derived = 20
	for range derived {
		overlay.Derive(v, l)
	}
	t.Logf("| … and the plan for it, from the records | %s | %s | – | – |", time.Since(begin)/derived, (processor()-used)/derived)
}
