package faults

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestClusterNetwork: a network that a command makes on one node is on all of them, with
// addresses, routes and names, until it is removed. A restart keeps it, and a node that was
// down when it was removed removes it too.
func TestClusterNetwork(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 3, Nodefile: pinned})
	s.Want(s.Run("node2", "nodectl network add apps --masquerade"), `(?m)^apps +10\.245\.0\.0/16 +vxlan +nn-apps +masquerade +command$`)
	everywhere := func(name string, want bool, nodes ...string) {
		t.Helper()
		s.Eventually(fmt.Sprintf("network %s is on %v: %t", name, nodes, want), soon, func() error {
			for _, node := range nodes {
				list, err := s.Exec(node, "nodectl network ls")
				links, _ := s.Exec(node, "ip -br link")
				if err != nil || strings.Contains(list, "\n"+name+" ") != want || strings.Contains(links, "nn-"+name) != want ||
					strings.Contains(links, "nv-"+name) != want {
					return fmt.Errorf("%s: %v\n%s%s", node, err, list, links)
				}
			}
			return nil
		})
	}
	everywhere("apps", true, "node1", "node2", "node3")

	var all []*scenario.Workload
	for i := 1; i <= 3; i++ {
		all = append(all, s.Workload(i, fmt.Sprintf("app%d", i), "--network apps"))
	}
	reachable := func() {
		t.Helper()
		for _, from := range all {
			for _, to := range all {
				s.Eventually(from.Name+" reaches "+to.Name+" by name", soon, func() error {
					_, err := from.Exec("ping -c1 -W1 " + to.Name + ".default.pod.cluster.local")
					return err
				})
			}
			s.Want(from.Run("ping -c1 -W2 203.0.113.10"), ` 0% packet loss`) // outside the cluster
		}
	}
	reachable()
	pod := s.Workload(2, "pod", "") // on another network
	all[0].Fail("ping -c1 -W1 " + pod.Addr)
	s.Want(s.Fail("node1", "nodectl network rm apps"), `network apps has workloads: app1\.default on node1, app2\.default on node2, app3\.default on node3: detach`)
	s.Want(s.Run("node1", "nodectl network add apps --masquerade"), `10\.245\.0\.0/16`)
	s.Want(s.Fail("node1", "nodectl network add apps"), `masquerade: none instead of yes`)
	s.Want(s.Fail("node3", "nodectl network rm pods"), `declared in the Nodefile of node3`)

	for _, node := range []string{"node1", "node2"} {
		kill(t, s, node, unix.SIGKILL)
		start(t, s, node)
	}
	everywhere("apps", true, "node1", "node2", "node3")
	reachable()
	s.Want(s.Run("node1", "nodectl conflicts -o json"), `^\[\]`)

	s.Run("node3", "nodectl network add vms --dhcp --dhcp-reserve '10.246.0.9 vm'")
	everywhere("vms", true, "node1")
	vm := s.Workload(1, "vm", "--network vms --mode dhcp --resolv-conf none")
	s.Want(vm.Run("busybox udhcpc -f -q -n -t 10 -T 1 -i eth0 -s /bin/true -x hostname:vm"), `lease of 10\.246\.0\.9 obtained`)
	s.Want(s.Fail("node2", "nodectl network rm vms"), `has workloads: vm\.default on node1: detach`)
	vm.Detach()

	for _, w := range all {
		w.Detach()
	}
	s.Eventually("node1 knows that the workloads are gone", soon, func() error {
		out, err := s.Exec("node1", "nodectl endpoints")
		if err == nil && strings.Contains(out, "app") {
			err = fmt.Errorf("%s", out)
		}
		return err
	})
	kill(t, s, "node3", unix.SIGKILL)
	s.Run("node1", "nodectl network rm apps")
	everywhere("apps", false, "node1", "node2")
	s.Want(s.Run("node3", "ip -br link"), `nn-apps`)
	start(t, s, "node3")
	everywhere("apps", false, "node1", "node2", "node3")
	for i := 1; i <= 3; i++ {
		s.Reject(s.Run(nodeName(i), "ip route show table all"), `10\.245\.`)
		s.Reject(s.Run(nodeName(i), "nodectl ipam"), `apps`)
	}
}

// TestNetworksAtOnce: of networks that several nodes add at the same time each has a range
// of its own, and one that several add is one.
func TestNetworksAtOnce(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 3, Nodefile: pinned})
	var wg sync.WaitGroup
	for i := 1; i <= 3; i++ {
		for _, name := range []string{fmt.Sprintf("net%d", i), "same"} {
			wg.Go(func() {
				if out, err := s.Exec(nodeName(i), "nodectl network add "+name); err != nil {
					t.Errorf("node%d adds %s: %v\n%s", i, name, err, out)
				}
			})
		}
	}
	wg.Wait()
	var first string
	s.Eventually("all nodes have the same networks", soon, func() error {
		first = s.Run("node1", "nodectl network ls")
		for _, node := range []string{"node2", "node3"} {
			if other := s.Run(node, "nodectl network ls"); other != first {
				return fmt.Errorf("node1:\n%s%s:\n%s", first, node, other)
			}
		}
		return nil
	})
	s.Want(first, `net1 `, `net2 `, `net3 `, `same `)
	for _, r := range []string{"10.245.", "10.246.", "10.247.", "10.248."} {
		if n := strings.Count(first, r); n != 1 {
			t.Errorf("%d networks have %s0.0/16:\n%s", n, r, first)
		}
	}
	s.Want(s.Run("node1", "nodectl conflicts -o json"), `^\[\]`)
}
