package dhcp

import (
	"fmt"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

const moveRounds = 9

// TestFiguresOfMove: a client on a third node sends a datagram each millisecond, and a machine echoes it. The machine
// changes its tap without a pause, so the longest time without an answer is the network's. Beside it runs a trusted
// network, whose bridges only have to learn.
func TestFiguresOfMove(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-dhcp")
	}
	s := scenario.Up(t, lab.Options{Nodefile: "network vms 10.245.0.0/16 {\n    overlay ethernet\n    dhcp\n}\n" +
		"network open 10.246.0.0/16 {\n    overlay ethernet\n    trusted\n    dhcp\n}\n"})
	for n, network := range []string{"vms", "open"} {
		vm := s.Guest("vm-"+network, fmt.Sprintf("52:54:00:00:01:%02x", n))
		tap := vm.Tap("node1", network, "nn-"+network)
		vm.RunOn(tap)
		vm.Lease()
		stream := startStream(t, s.Workload(3, "client-"+network, "--network "+network), vm)
		var gaps []time.Duration
		for round := range moveRounds {
			node := []string{"node2", "node1"}[round%2]
			next := vm.Tap(node, fmt.Sprint(network, round), "nn-"+network)
			gaps = append(gaps, stream.gap(s, vm, next))
			s.Until("node3", "nodectl lease ls", vm.Addr+" .* "+node+" ")
			_ = tap.Close()
			tap = next
		}
		stream.stop()
		slices.Sort(gaps)
		t.Logf("gap when a VM moves, %s: median %s, longest %s, of %d moves", []string{"guarded", "trusted (learning alone)"}[n],
			gaps[len(gaps)/2].Round(100*time.Microsecond), gaps[len(gaps)-1].Round(100*time.Microsecond), len(gaps))
	}
}

// stream counts the answers of an echo server, and keeps the longest time between two.
type stream struct {
	answers, longest atomic.Int64
	stop             func()
}

func startStream(t *testing.T, client *scenario.Workload, vm *scenario.Guest) *stream {
	var server, conn net.PacketConn
	if err := vm.Do(func() (err error) { server, err = net.ListenPacket("udp4", ":7"); return err }); err != nil {
		t.Fatal(err)
	}
	if err := client.Do(func() (err error) { conn, err = net.ListenPacket("udp4", ":0"); return err }); err != nil {
		t.Fatal(err)
	}
	st := &stream{stop: func() { _, _ = server.Close(), conn.Close() }}
	t.Cleanup(st.stop)
	go func() {
		for b := make([]byte, 8); ; {
			n, from, err := server.ReadFrom(b)
			if err != nil {
				return
			}
			_, _ = server.WriteTo(b[:n], from) // a lost answer is a gap
		}
	}()
	go func() {
		tick := time.NewTicker(time.Millisecond)
		defer tick.Stop()
		for range tick.C {
			if _, err := conn.WriteTo([]byte("x"), &net.UDPAddr{IP: net.ParseIP(vm.Addr), Port: 7}); err != nil {
				return
			}
		}
	}()
	go func() {
		for b, last := make([]byte, 8), time.Now(); ; last = time.Now() {
			if _, _, err := conn.ReadFrom(b); err != nil {
				return
			}
			st.longest.Store(max(st.longest.Load(), int64(time.Since(last))))
			st.answers.Add(1)
		}
	}()
	return st
}

// gap moves the machine, and returns the longest pause until 200 more answers have come.
func (st *stream) gap(s *scenario.Scenario, vm *scenario.Guest, to *os.File) time.Duration {
	more := func(n int64) {
		until := st.answers.Load() + n
		s.Eventually("answers", time.Minute, func() error {
			if left := until - st.answers.Load(); left > 0 {
				return fmt.Errorf("%d are missing", left)
			}
			return nil
		})
	}
	more(600) // a migration takes longer, and the last one is over
	st.longest.Store(0)
	vm.RunOn(to)
	more(200)
	return time.Duration(st.longest.Load())
}
