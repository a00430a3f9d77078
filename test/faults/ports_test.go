package faults

import (
	"errors"
	"fmt"
	"net"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/scenario"
)

// TestNodePortsStayTheNodes: a workload does not reach the ports on which the
// nodes listen for one another, and a service with a node's address takes its
// declared port there and cuts nobody off.
func TestNodePortsStayTheNodes(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 3, Nodefile: pinned})
	a, b := s.Workload(1, "a", ""), s.Workload(2, "b", "")
	b.Serve(80)
	across := func() error {
		out, err := a.Exec("curl -sS -m 1 http://" + b.Addr + "/")
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}
	s.Eventually("workloads reach one another", soon, across)

	refused := func(network, to string) error {
		return inNetns("/run/netns/a", func() error {
			c, err := net.DialTimeout(network, to, 3*time.Second)
			if err == nil {
				defer c.Close()
				c.SetDeadline(time.Now().Add(3 * time.Second))
				if _, err = c.Write([]byte("?")); err == nil {
					_, err = c.Read(make([]byte, 1))
				}
			}
			if !errors.Is(err, syscall.ECONNREFUSED) {
				return fmt.Errorf("%s %s: %v, want it refused", network, to, err)
			}
			return nil
		})
	}
	// Another node, an address that it got later, the workload's own node, and the
	// bridges of both.
	s.Run("node2", "ip address add 192.168.1.99/32 dev eth0")
	for _, host := range []string{"192.168.1.12", "192.168.1.99", "192.168.1.11", "10.244.1.1", "10.244.2.1"} {
		for _, p := range [][2]string{{"udp", "4789"}, {"udp", "7946"}, {"tcp", "7946"}, {"tcp", "7947"}} {
			s.Eventually(p[0]+" "+host+":"+p[1]+" is refused", soon, func() error { return refused(p[0], net.JoinHostPort(host, p[1])) })
		}
	}

	s.Run("node1", "nodectl service add x --port 88:80 --backend "+b.Addr+" --address 192.168.1.12")
	for _, node := range []string{"node1", "node2", "node3"} {
		s.Eventually("its declared port works from "+node, soon, func() error {
			out, err := s.Exec(node, curl+"http://192.168.1.12:88/")
			if err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}
	must(t, across())
	for _, port := range []string{"7946", "7947"} {
		s.Run("node3", "timeout 3 bash -c '</dev/tcp/192.168.1.12/"+port+"'")
	}
	converged(t, s)
}
