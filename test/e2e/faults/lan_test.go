package faults

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// udhcpdConf is that of the office's own DHCP server.
const udhcpdConf = `interface eth0
start 192.168.77.50
end 192.168.77.60
max_leases 10
lease_file %[1]s/leases
pidfile %[1]s/pid
option subnet 255.255.255.0
option lease 600
`

// TestForeignLAN: the Nodefile names a bridge that the host uses for the office
// network. Nothing of nodenet goes onto it, and the office's DHCP server keeps
// its clients.
func TestForeignLAN(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: pinned + `network own 192.168.78.0/24 {
    overlay none
    dhcp
}
`})
	s.Netns("office")
	s.Netns("vm")
	// The host has the address that would be the network's gateway.
	s.Shell("node1", `
ip link add vmbr0 type bridge
ip address add 192.168.77.1/24 dev vmbr0
ip link set vmbr0 up
for n in office vm; do
	ip link add $n type veth peer name eth0 netns $n
	ip link set $n master vmbr0 up
	ip -n $n link set eth0 up
done
ip -n office address add 192.168.77.2/24 dev eth0`)
	dir := t.TempDir()
	conf := filepath.Join(dir, "udhcpd.conf")
	must(t, os.WriteFile(conf, []byte(fmt.Sprintf(udhcpdConf, dir)), 0o644))
	must(t, os.WriteFile(filepath.Join(dir, "leases"), nil, 0o644))
	s.Background(scenario.Machine, "ip netns exec office busybox udhcpd -f "+conf)

	node := s.Lab.Node(1)
	kill(t, s, "node1", unix.SIGTERM)
	f, err := os.OpenFile(filepath.Join(node.Dir, "Nodefile"), os.O_APPEND|os.O_WRONLY, 0)
	must(t, err)
	_, err = f.WriteString("network lan 192.168.77.0/24 {\n    overlay none\n    bridge vmbr0\n    masquerade\n    dhcp\n}\n")
	must(t, err)
	must(t, f.Close())
	must(t, s.Lab.Start(t.Context(), "node1"))

	refused := func(network, bridge string) {
		t.Helper()
		s.Eventually("DHCP leaves "+bridge+" alone", soon, func() error {
			st, err := client(t, s, 1).Status(t.Context())
			if err != nil {
				return err
			}
			for _, p := range st.Subsystems {
				if p.Name == "dhcp" && !p.OK && p.Fix != "" {
					return contains(p.Error, "network "+network+": not served, because nodenet did not create "+bridge)
				}
			}
			return fmt.Errorf("status %+v", st.Subsystems)
		})
		index := s.Match(s.Run("node1", "ip -o link show "+bridge), `^(\d+):`)
		// Columns: sk RefCnt Type Proto Iface …
		s.Reject(s.Run("node1", "cat /proc/net/packet"), `^\S+ +\d+ +\d+ +\S+ +`+index+` `)
		s.Reject(s.Run("node1", "ss -Hlntu"), `%`+bridge+`:`, `192\.168\.77\.1:`)
		s.Eventually("no rule is about "+bridge, soon, func() error { // its own address there is guarded like any of the host
			out, err := s.Exec("node1", "nft list ruleset")
			out = regexp.MustCompile(`set (trusted|innersubnets|ungranted|reported|closedlinks6?|needed) \{[^}]*`).
				ReplaceAllString(out, "") // all subnets and links of the host
			if err == nil && (strings.Contains(out, bridge) || strings.Contains(out, "192.168.77.0")) {
				err = errors.New(out)
			}
			return err
		})
	}
	refused("lan", "vmbr0")
	s.Want(s.Shell("node1", "nodectl check "+filepath.Join(node.Dir, "Nodefile")+" 2>&1"), `notice: network lan: this host has a link vmbr0 that nodenet did not create`)
	s.Want(s.Run("node1", "ip -o address show dev vmbr0"), `192\.168\.77\.1/24`)

	// A client that brings its lease along asks everybody; ours would have refused it.
	lease := s.Run(scenario.Machine, "ip netns exec vm busybox udhcpc -f -q -n -i eth0 -r 192.168.77.55 -s /bin/true")
	s.Want(lease, `lease of 192\.168\.77\.55 obtained from 192\.168\.77\.2`)

	// Somebody puts a bridge of theirs in the place of ours.
	s.Want(s.Run("node1", "cat /proc/net/packet"), ` `+s.Match(s.Run("node1", "ip -o link show nn-own"), `^(\d+):`)+` `)
	s.Shell("node1", `
ip link del nn-own
until ip link add nn-own type bridge; do ip link del nn-own; done
ip link set nn-own up`)
	refused("own", "nn-own")
	s.Shell("node1", "ip link del nn-own")
	s.Eventually("the bridge is ours again", soon, func() error {
		out, err := s.Exec("node1", "ip -o address show dev nn-own")
		if err != nil {
			return err
		}
		return contains(out, "192.168.78.1/24")
	})
}

// TestRoutesOfTheHost: routes of the host never keep the daemon from starting.
// Those that take packets from its ranges are reported while they are there.
func TestRoutesOfTheHost(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pinned})
	a, b := s.Workload(1, "a", ""), s.Workload(2, "b", "")
	s.Run("node1", "ip route add 10.0.0.0/8 via 192.168.1.1") // the company's router
	kill(t, s, "node1", unix.SIGKILL)
	start(t, s, "node1") // all green
	s.Want(a.Run("ping -q -c 1 -W 2 "+b.Addr), "1 received")

	ranges := func(want string) {
		t.Helper()
		s.Eventually("status on ranges: "+want, soon, func() error {
			st, err := client(t, s, 1).Status(t.Context())
			if err != nil {
				return err
			}
			got := ""
			for _, p := range st.Subsystems {
				if p.Name == "ranges" {
					got = p.Error
				}
			}
			if got != want {
				return fmt.Errorf("it is %q", got)
			}
			return nil
		})
	}
	const taken = "network pods 10.244.0.0/16 contains this host's route 10.244.2.128/25 dev eth0"
	s.Run("node1", "ip route add 10.244.2.128/25 via 192.168.1.1")
	ranges(taken)
	kill(t, s, "node1", unix.SIGKILL)
	must(t, s.Lab.Start(t.Context(), "node1"))
	ranges(taken)
	s.Want(a.Run("ping -q -c 1 -W 2 "+b.Addr), "1 received")
	out, _ := s.Try("node1", "nodectl doctor")
	s.Want(out, `ranges +FAIL +`+taken)
	s.Want(s.Shell("node1", "nodectl check "+filepath.Join(s.Lab.Node(1).Dir, "Nodefile")+" 2>&1"), `notice: `+taken)
	log := logSize(s.Lab.Node(1))
	s.Run("node1", "ip route del 10.244.2.128/25")
	ranges("")
	s.Want(daemonLog(s.Lab.Node(1), log), `overlap is gone`)
	converged(t, s)
}

// TestLANInsideTheRanges: a host whose LANs lie in the ranges of services and
// workloads starts, keeps its neighbours and its router, and reports the overlap.
func TestLANInsideTheRanges(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pinned})
	lans := map[string]string{"10.100.0": "services 10.96.0.0/12", "10.244.1": "network pods 10.244.0.0/16"}
	for i := 1; i <= 2; i++ {
		kill(t, s, nodeName(i), unix.SIGTERM)
		s.Run(nodeName(i), "nodectl cleanup") // as after a reboot
	}
	for i, host := range []string{"7", "1"} { // node2 is the router of both
		for lan := range lans {
			s.Run(nodeName(i+1), fmt.Sprintf("ip address add %s.%s/24 dev eth0", lan, host))
		}
	}
	for i := 1; i <= 2; i++ {
		must(t, s.Lab.Start(t.Context(), nodeName(i)))
	}
	for lan, what := range lans {
		s.Eventually("status names "+lan, soon, func() error {
			out, _ := s.Exec("node1", "nodectl doctor")
			if err := contains(out, "address 10.244.1.1/24 of network pods is left out: it lies in the LAN of this host's 10.244.1.7/24 dev eth0: the host would lose that LAN"); err != nil {
				return err
			}
			return contains(out, " contains this host's route ")
		})
		s.Want(s.Shell("node1", "nodectl check "+filepath.Join(s.Lab.Node(1).Dir, "Nodefile")+" 2>&1"), `notice: `+what+` contains this host's route `+lan+`.0/24 dev eth0`)
		for i, to := range []string{"1", "7"} {
			s.Want(s.Run(nodeName(i+1), "ping -q -c 1 -W 2 "+lan+"."+to), "1 received")
		}
	}
}
