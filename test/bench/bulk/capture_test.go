package bulk

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"nodenet/test/harness/needs"
)

// TestCapture captures a flood of small datagrams between two workloads. The kernel copies tcpdump's packets in the
// sender's time, so the second row includes that.
func TestCapture(t *testing.T) {
	const packets = 50_000
	s := up(t, "")
	needs.Program(t, "tcpdump")
	client := s.Workload(1, "client", "")
	server := s.Workload(1, "server", "")
	var sink net.PacketConn
	must(t, server.Do(func() (err error) { sink, err = net.ListenPacket("udp4", ":7000"); return err }))
	defer sink.Close()
	var sender net.Conn
	must(t, client.Do(func() (err error) { sender, err = net.Dial("udp4", server.Addr+":7000"); return err }))
	defer sender.Close()

	veth := s.Match(s.Run("node1", "nodectl explain client"), `ip link add (ve\S+)`)
	commands := []string{"nodectl capture client udp >/dev/null",
		"tcpdump -Z root -B 16384 -w /dev/null -i " + veth + " udp"}
	measure := func(i int, others ...int) time.Duration {
		p, pid := start(s, commands[i])
		s.Eventually("it captures", time.Minute, func() error {
			if out := p.Output(); !strings.Contains(out, "ing on "+veth) {
				return errors.New(out)
			}
			return nil
		})
		took := cost(t, func() {
			datagram := make([]byte, 200)
			for range packets {
				_, err := sender.Write(datagram)
				must(t, err)
			}
			time.Sleep(100 * time.Millisecond) // for those that are still queued
		}, append(others, pid)...)
		if out := p.Interrupt(); !strings.Contains(out, " 0 lost") && !strings.Contains(out, "\n0 packets dropped") {
			fmt.Printf("| packets were lost: %q |\n", out)
		}
		return took / packets
	}
	compare(t, "`capture`, a packet", "tcpdump", time.Microsecond, func(i int) time.Duration { return measure(i) })
	compare(t, "… with its sender", "tcpdump", time.Microsecond, func(i int) time.Duration {
		return measure(i, os.Getpid())
	})
}
