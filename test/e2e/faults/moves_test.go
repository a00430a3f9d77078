package faults

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestAddressMovesDuringConnections: addresses on the LAN move to other nodes and back. All
// connections to a workload of node3 go on, whether or not node3 is one of those nodes.
func TestAddressMovesDuringConnections(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 3, Nodefile: pinned})
	s.Workload(3, "w", "--label app=w")
	answer(t, "/run/netns/w", 7000)
	var addrs []string
	for i := range 40 { // so many that node1 gets some
		addrs = append(addrs, fmt.Sprintf("192.168.1.%d", 200+i))
	}
	s.Run("node1", "nodectl service add w --port 7000 --port 7000/udp --select app=w --announce --address "+
		strings.Join(addrs, " --address "))
	// by returns the addresses that a node announces, as another one sees it.
	by := func(node string) (out []string) {
		text, err := s.Exec("node2", "nodectl service show w")
		must(t, err)
		for line := range strings.Lines(text) {
			if i := slices.IndexFunc(addrs, func(a string) bool { return strings.Contains(line, a+" announced by "+node) }); i >= 0 {
				out = append(out, addrs[i])
			}
		}
		return out
	}
	s.Eventually("all addresses are announced", soon, func() error {
		if n := len(by("")); n < len(addrs) {
			return fmt.Errorf("%d of %d", n, len(addrs))
		}
		return nil
	})
	moving := by("node1")
	if len(moving) == 0 {
		t.Fatalf("node1 announces none of %d addresses", len(addrs))
	}
	pc := s.Host("pc", "192.168.1.50")
	view, err := s.Lab.View("outside")
	must(t, err)
	var conns []net.Conn
	for _, netns := range []string{"/run/netns/" + pc.Name, view.Netns} {
		for _, a := range moving {
			for _, network := range []string{"tcp", "udp"} {
				must(t, inNetns(netns, func() error {
					c, err := net.DialTimeout(network, a+":7000", soon)
					conns = append(conns, c)
					return err
				}))
				defer conns[len(conns)-1].Close()
			}
		}
	}
	n := byte(0)
	// talk sends a byte on each connection until it comes back.
	talk := func(when string) {
		t.Helper()
		n++
		for _, c := range conns {
			name := c.RemoteAddr().Network() + " from " + c.LocalAddr().String() + " to " + c.RemoteAddr().String()
			s.Eventually(name+" "+when, 2*soon, func() error {
				if _, err := c.Write([]byte{n}); err != nil {
					t.Fatalf("%s %s: %v", name, when, err)
				}
				c.SetReadDeadline(time.Now().Add(time.Second))
				b := make([]byte, 64)
				for {
					got, err := c.Read(b)
					if err != nil && !isTimeout(err) && c.RemoteAddr().Network() == "tcp" {
						t.Fatalf("%s %s: %v", name, when, err)
					}
					if err != nil || slices.Contains(b[:got], n) {
						return err
					}
				}
			})
		}
	}
	moved := func(to string, ok func([]string) bool) {
		t.Helper()
		s.Eventually("the addresses have moved "+to, 2*soon, func() error {
			if now := by("node1"); !ok(now) {
				return fmt.Errorf("node1 announces %q", now)
			}
			return nil
		})
	}
	talk("at first")
	s.Run(scenario.Machine, "nodectl lab cut node1")
	moved("away", func(now []string) bool { return len(now) == 0 })
	third := by("node2")
	conns = slices.DeleteFunc(conns, func(c net.Conn) bool {
		a, _, _ := net.SplitHostPort(c.RemoteAddr().String())
		return !slices.Contains(third, a)
	})
	t.Logf("%d connections", len(conns))
	talk("after the move")
	// node1 has given its connections up by then, and must not hold that against their clients.
	s.Eventually("node1 ends its flows", soon, func() error {
		return contains(daemonLog(s.Lab.Node(1), 0), `msg="stale flows ended" part=lb proto=tcp`)
	})
	s.Run(scenario.Machine, "nodectl lab heal")
	moved("back", func(now []string) bool { return slices.Equal(now, moving) })
	talk("on the way back")
	s.Until("node1", "nodectl status", fmt.Sprintf(`^announce +ok +%d of`, len(moving)))
	talk("after the way back")
}

func isTimeout(err error) bool {
	e, ok := err.(net.Error)
	return ok && e.Timeout()
}
