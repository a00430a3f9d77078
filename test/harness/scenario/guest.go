package scenario

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"nodenet/internal/base/netns"
)

// Guest stands in for a virtual machine that migrates. It is a network namespace whose eth0 is connected to one tap
// device of a node at a time.
type Guest struct {
	*Workload
	MAC string

	inside *os.File
	tap    atomic.Pointer[os.File]       // nil: it is paused
	moved  atomic.Pointer[chan struct{}] // closed and replaced after each change of tap
}

// Guest makes one that is paused.
func (s *Scenario) Guest(name, mac string) *Guest {
	s.t.Helper()
	s.Netns(name)
	g := &Guest{Workload: s.workload[len(s.workload)-1], MAC: mac, inside: s.openTap(name, "eth0")}
	s.Shell(Machine, fmt.Sprintf("ip -n %[1]s link set lo up; ip -n %[1]s link set eth0 address %s up", name, mac))
	g.moved.Store(new(make(chan struct{})))
	go relay(g.inside, g.tap.Load)
	return g
}

func (s *Scenario) openTap(netns, name string) *os.File {
	s.t.Helper()
	f, err := openTap(filepath.Join(netnsDir, netns), name, 0, 0)
	if err != nil {
		s.t.Fatalf("open %s in %s: %v", name, netns, err)
	}
	s.t.Cleanup(func() { _ = f.Close() })
	return f
}

// relay copies frames until from is closed. While to returns nil, they are lost.
func relay(from *os.File, to func() *os.File) {
	frame := make([]byte, 1<<16)
	for {
		n, err := from.Read(frame)
		if err != nil {
			return
		}
		if f := to(); f != nil {
			_, _ = f.Write(frame[:n]) // a card that is down loses frames
		}
	}
}

// Tap opens a tap device of a node, as a hypervisor does before the machine arrives. With a bridge it makes the
// device and plugs it in, and closing the file removes it. Like QEMU, it reads one frame and no more while the machine
// does not run there.
func (g *Guest) Tap(node, name, bridge string) *os.File {
	g.s.t.Helper()
	tap := g.s.openTap(g.s.name+"-"+node, name)
	if bridge != "" {
		g.s.Run(node, "ip link set "+name+" master "+bridge+" up")
	}
	go relay(tap, func() *os.File {
		for moved := g.moved.Load(); g.tap.Load() != tap; moved = g.moved.Load() {
			select {
			case <-*moved:
			case <-g.s.t.Context().Done():
				return nil
			}
		}
		return g.inside
	})
	return tap
}

// RunOn lets the machine run behind a tap, and announces it by RARP as QEMU does. Nil pauses it.
func (g *Guest) RunOn(tap *os.File) {
	g.tap.Store(tap)
	close(*g.moved.Swap(new(make(chan struct{}))))
	if tap != nil {
		mac, _ := net.ParseMAC(g.MAC) // the kernel has accepted it
		none := make([]byte, 4)
		_, _ = tap.Write(slices.Concat([]byte{255, 255, 255, 255, 255, 255}, mac, []byte{0x80, 0x35, 0, 1, 8, 0, 6, 4, 0, 3},
			mac, none, mac, none))
	}
}

// Lease runs a DHCP client once, with the machine's name as the host name, and sets Addr.
func (g *Guest) Lease() {
	g.s.t.Helper()
	script := filepath.Join(g.s.dir, "guest-lease")
	if err := os.WriteFile(script, []byte(LeaseScript), 0o755); err != nil {
		g.s.t.Fatal(err)
	}
	out := g.s.Until(Machine, g.exec("udhcpc -f -q -n -t 20 -T 1 -i eth0 -s "+script+" -x hostname:"+g.Name))
	g.Addr = g.s.Match(out, `^leased (\S+)`)
}

// LeaseScript is a script for udhcpc that sets the address and the route, prints "leased ADDRESS", and writes no file.
const LeaseScript = `#!/bin/sh
[ "$1" = bound ] || exit 0
ip address replace "$ip/$mask" dev "$interface"
[ -z "$router" ] || ip route replace default via "$router"
echo "leased $ip"
`

// Do calls f in the workload's network namespace. Sockets stay in the one where they were made.
func (w *Workload) Do(f func() error) error { return netns.In(filepath.Join(netnsDir, w.Name), f) }
