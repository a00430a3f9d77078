package faults

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// gone waits until no node has an endpoint of that name.
func gone(s *scenario.Scenario, name string, nodes int) {
	for i := 1; i <= nodes; i++ {
		s.Eventually(name+" is gone from "+nodeName(i), soon, func() error {
			if out, err := s.Exec(nodeName(i), "nodectl endpoints"); err != nil || strings.Contains(out, name) {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}
}

// TestPowerCut: what a unit attaches at each boot can be attached again after
// one that nobody announced, and what was attached before is not in use.
func TestPowerCut(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pinned})
	unit := func() string {
		s.Run("node1", "nodectl attach --mode host --name db --label app=db")
		s.Netns("web")
		return s.Attach(1, "web", "--label app=web --publish 8080:80").Addr
	}
	addr := unit()
	s.Netns("old")
	s.Attach(1, "old", "--label app=web")
	s.Run("node1", "nodectl service add web --port 80 --select app=web")
	s.Eventually("both are backends", soon, func() error { return backends(t, s, 2, "web", 2) })

	kill(t, s, "node1", unix.SIGKILL)
	s.Run(scenario.Machine, "ip netns del web")
	s.Run(scenario.Machine, "ip netns del old")
	s.Run("node1", "nodectl cleanup")
	boot := filepath.Join(s.Dir(), "boot_id")
	must(t, os.WriteFile(boot, []byte("00000000-0000-4000-8000-000000000000\n"), 0o644))
	must(t, unix.Mount(boot, "/proc/sys/kernel/random/boot_id", "", unix.MS_BIND, ""))
	t.Cleanup(func() { unix.Unmount("/proc/sys/kernel/random/boot_id", 0) })

	must(t, s.Lab.Start(t.Context(), "node1"))
	s.Eventually("the daemon answers", soon, func() error {
		_, err := s.Exec("node1", "nodectl status")
		return err
	})
	if again := unit(); again != addr {
		t.Errorf("web has %s after the boot, had %s before", again, addr)
	}
	gone(s, "old.default", 2)
	s.Eventually("web is a backend", soon, func() error { return backends(t, s, 2, "web", 1) })
	s.Want(s.Run("node1", "nodectl publish ls"), `8080`)
}

// TestNamespaceWithoutDetach: an attachment ends with its namespace. Nobody
// has to detach it, neither for the services nor for the next one of its name.
func TestNamespaceWithoutDetach(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: strings.Replace(pinned, "    masquerade\n", "    masquerade\n    dhcp\n", 1)})
	s.Workload(1, "web", "--label app=web --publish 8080:80")
	s.Run("node1", "nodectl service add web --port 80 --select app=web")
	s.Eventually("web is a backend", soon, func() error { return backends(t, s, 2, "web", 1) })
	s.Want(s.Fail("node1", "nodectl attach --netns web"), `attached already to /run/netns/web: detach it first`)

	s.Run(scenario.Machine, "ip netns del web")
	gone(s, "web.default", 2)
	s.Eventually("web is no backend", soon, func() error { return backends(t, s, 2, "web", 0) })

	// Again and again, faster than the kernel reports it.
	for _, flags := range []string{"", "--mode none", "--mode none", "--mode dhcp", "--id other --publish 8080:80", "--publish 8080:80"} {
		s.Run(scenario.Machine, "ip netns add web")
		s.Run("node1", strings.TrimSpace("nodectl attach --netns web "+flags))
		s.Run(scenario.Machine, "ip netns del web")
	}
	// A container runtime that uses an ID again.
	s.Run(scenario.Machine, "mkdir bin")
	s.Shell(scenario.Machine, `ln -s "$(command -v nodectl)" bin/nodenet`)
	for range 3 {
		s.Run(scenario.Machine, "ip netns add box")
		s.Want(s.Shell("node1", `echo '{"cniVersion": "1.0.0", "name": "pods", "type": "nodenet"}' |
    CNI_COMMAND=ADD CNI_CONTAINERID=again CNI_NETNS=/run/netns/box CNI_IFNAME=eth0 CNI_PATH=bin bin/nodenet`), `"address": *"10\.244\.1\.\d+/24"`)
		s.Run(scenario.Machine, "ip netns del box")
	}
	// A process that is left keeps its namespace and address, until the
	// attachment itself is made anew.
	s.Run(scenario.Machine, "ip netns add web")
	s.Run("node1", "nodectl attach --netns web")
	left := s.Background(scenario.Machine, "ip netns exec web sleep 300")
	s.Eventually("the process is in the namespace", soon, func() error {
		out, err := s.Exec(scenario.Machine, "ip netns pids web")
		if err == nil && strings.TrimSpace(out) == "" {
			err = fmt.Errorf("none yet")
		}
		return err
	})
	s.Run(scenario.Machine, "ip netns del web")
	s.Run(scenario.Machine, "ip netns add web")
	s.Want(s.Fail("node1", "nodectl attach --netns web --id other"), `name web\.default is taken by endpoint default\.web`)
	s.Want(s.Run("node1", "nodectl attach --netns web"), `^10\.244\.1\.`)
	s.Want(s.Run("node1", "nodectl doctor"), `kernel +ok`)
	left.Stop()
	s.Run(scenario.Machine, "ip netns del web")
	gone(s, "web.default", 2)
}

// TestWorkloadsByAddress: a port that a command publishes goes with the
// workload, and the next one with its address is not open to the world.
func TestWorkloadsByAddress(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pinned})
	first, far := s.Workload(1, "first", "--ip 10.244.1.12"), s.Workload(2, "far", "--ip 10.244.2.12")
	server := first.Serve(80)
	far.Serve(80)
	s.Run("node1", "nodectl publish add 8099 10.244.1.12:80")
	s.Run("node1", "nodectl publish add 8100 10.244.2.12:80")
	for port, name := range map[string]string{"8099": "first", "8100": "far"} {
		s.Want(s.Run("outside", curl+"http://192.168.1.11:"+port), `^`+name+` saw`)
	}
	server.Stop() // a process that is left would keep the namespace
	s.Run(scenario.Machine, "ip netns del first")
	s.Run("node2", "nodectl detach far")
	s.Run(scenario.Machine, "ip netns del far")
	gone(s, "first.default", 2)
	gone(s, "far.default", 2)
	s.Workload(1, "next", "--ip 10.244.1.12").Serve(80)
	s.Workload(2, "other", "--ip 10.244.2.12").Serve(80)
	for _, port := range []string{"8099", "8100"} {
		s.Fail("outside", curl+"http://192.168.1.11:"+port)
	}
	s.Reject(s.Run("node1", "nodectl publish ls"), `8099|8100`)
	s.Run("node1", "nodectl publish add 8099-8100 10.244.1.12:80")
	s.Want(s.Run("outside", curl+"http://192.168.1.11:8099"), `^next saw`)
}

// TestLabelsOverDHCP: what a workload was attached with holds for the address
// that it leases: its name, the services and policies that select it, its port.
func TestLabelsOverDHCP(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: strings.Replace(pinned, "    masquerade\n", "    masquerade\n    dhcp\n", 1)})
	web := s.Workload(2, "web", "")
	s.Shell("node1", "nodectl policy add -f - <<'END'\npolicy closed.apps {\n    select app=db\n    deny ingress\n}\nEND")
	s.Run("node1", "nodectl service add db.apps --port 80 --select app=db")
	s.Netns("db")
	s.Want(s.Run("node1", "nodectl attach --netns db --mode dhcp --namespace apps --label app=db --publish 8080:80 --resolv-conf none"), `^-$`)
	s.Want(s.Run("node1", "nodectl policy ls"), `^closed\.apps +app=db +0 `)
	must(t, os.MkdirAll("/etc/netns/db", 0o755))
	must(t, os.WriteFile("/etc/netns/db/resolv.conf", nil, 0o644))
	s.Background(scenario.Machine, "ip netns exec db udhcpc -f -R -i eth0 -s "+script(t, s, "db", udhcpcScript)+" -x hostname:localhost")
	s.Eventually("db is a backend", soon, func() error { return backends(t, s, 2, "db", 1) })
	s.Want(s.Run("node1", "nodectl policy ls"), `^closed\.apps +app=db +1 `)
	s.Want(s.Run("node2", "nodectl endpoints"), `^db\.apps +10\.244\.1\.\d+ +node1 +pods +dhcp +yes +app=db`)
	s.Reject(s.Run("node2", "nodectl endpoints"), `localhost`)

	addr := lookup(s, "node2", "db.apps.pod.cluster.local")
	s.Background(scenario.Machine, "ip netns exec db nodectl lab serve --name db --port 80")
	s.Eventually("db listens", soon, func() error {
		_, err := s.Exec("node1", curl+"http://"+addr+"/") // its own node may
		return err
	})
	s.Eventually("nobody else reaches it", soon, func() error {
		if out, err := web.Exec(curl + "http://" + addr + "/"); err == nil {
			return fmt.Errorf("%s", out)
		}
		return nil
	})
	s.Run("node1", "nodectl policy rm closed.apps")
	s.Want(web.Run(curl+"http://"+addr+"/"), `^db saw`)
	s.Want(s.Run("outside", curl+"http://192.168.1.11:8080/"), `^db saw`)
}
