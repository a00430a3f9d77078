package lan

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

const clonesNodefile = `network pods 10.244.0.0/16 {
    dhcp
}
network open 10.245.0.0/16 {
    trusted
    dhcp
}
`

const clonesScript = `#!/bin/sh
case "$1" in
deconfig) ip -4 address flush dev $interface ;;
bound) ip address replace $ip/$mask dev $interface; ip route replace default via $router ;;
esac
`

// sameDisk is what all copies of one disk send.
const sameDisk = "-x hostname:web -x 0x3d:ff0000000100020000ab11aabbccddeeff0011"

// clones is a lab with machines that are copied, replaced and forgotten.
type clones struct{ *scenario.Scenario }

func (s clones) plug(node, bridge, name, mac string) {
	s.Netns(name)
	s.Shell(node, fmt.Sprintf(`ip link add %[1]s-tap type veth peer name eth0 address %[3]s netns %[1]s
ip link set %[1]s-tap master %[2]s up
ip -n %[1]s link set eth0 up`, name, bridge, mac))
}

// boot returns the address that a machine gets.
func (s clones) boot(name, flags string) string {
	s.T().Helper()
	out := s.Run(scenario.Machine, fmt.Sprintf("ip netns exec %s udhcpc -f -q -n -t 30 -T 2 -i eth0 -s %s %s", name,
		filepath.Join(s.Dir(), "script"), flags))
	return s.Match(out, `lease of (\S+) obtained`)
}

// runs waits until machines reach their nodes.
func (s clones) runs(names ...string) {
	s.T().Helper()
	for _, name := range names {
		gateway := s.Match(s.Run(scenario.Machine, "ip -n "+name+" route"), `default via (\S+)`)
		s.Until(scenario.Machine, "ip netns exec "+name+" ping -c1 -W1 "+gateway)
	}
}

// leads waits until a name has one address and no other.
func (s clones) leads(node, name, addr string) {
	s.T().Helper()
	s.Until(node, "dig +short @10.96.0.10 "+name+".default.pod.cluster.local", `\A`+regexp.QuoteMeta(addr)+`\s*\z`)
}

// restart kills the daemon of node1, and starts it again after something has happened to its state.
func (s clones) restart(happens func(dir string)) {
	t := s.T()
	t.Helper()
	if err := s.Lab.Kill(t.Context(), "node1", unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	happens(s.Lab.Node(1).Dir)
	if err := s.Lab.Start(t.Context(), "node1"); err != nil {
		t.Fatal(err)
	}
}

// TestSystemMachinesKeepAddresses: whatever happens to a machine or its node, it keeps one address and its name.
func TestSystemMachinesKeepAddresses(t *testing.T) {
	s := clones{scenario.Up(t, lab.Options{Nodes: 2, Nodefile: clonesNodefile})}
	if err := os.WriteFile(filepath.Join(s.Dir(), "script"), []byte(clonesScript), 0o755); err != nil {
		t.Fatal(err)
	}
	s.Run("node1", "nodectl snapshot save empty.snapshot")

	// Clones: one beside the original, and one on another node that even has its MAC.
	s.plug("node1", "nn-pods", "original", "02:00:00:00:00:01")
	s.plug("node1", "nn-pods", "clone", "02:00:00:00:00:02")
	s.plug("node2", "nn-pods", "twin", "02:00:00:00:00:01")
	original := s.boot("original", sameDisk)
	clone := s.boot("clone", sameDisk+" -r "+original)
	s.leads("node2", "web", original)
	twin := s.boot("twin", sameDisk)
	for _, a := range []string{clone, twin} {
		s.leads("node1", "web-at-"+strings.ReplaceAll(a, ".", "-"), a)
	}
	s.runs("original", "clone", "twin")
	s.leads("node1", "web", original)
	s.Until("node1", "nodectl status", `another machine has the name: web-at-`)
	s.Until("node1", "nodectl events", `02:00:00:00:00:02 is called web-at-`)

	// A machine is installed anew, and then replaced.
	s.plug("node2", "nn-pods", "db", "02:00:00:00:00:03")
	db := s.boot("db", "-x hostname:db")
	if got := s.boot("db", "-x 0x3d:ff0102030405"); got != db {
		t.Errorf("%s with another identifier, want %s", got, db)
	}
	s.Run("node2", "ip link del db-tap")
	s.plug("node1", "nn-pods", "db2", "02:00:00:00:00:04")
	db = s.boot("db2", "-x hostname:db")
	s.leads("node2", "db", db)

	// A silent machine has the next addresses.
	s.plug("node1", "nn-open", "silent", "02:00:00:00:00:05")
	s.plug("node1", "nn-open", "new", "02:00:00:00:00:06")
	block := s.Match(s.Until("node1", "ip -4 -o address show dev nn-open", `inet `), `inet (\S+)\.1/`)
	s.Shell(scenario.Machine, fmt.Sprintf("for i in 2 4; do ip -n silent address add %s.$i/24 dev eth0; done", block))
	s.Until(scenario.Machine, "ip netns exec silent ping -c1 -W1 "+block+".1")
	s.Run("node1", "nodectl wait --converged")
	s.Want(s.boot("new", ""), `\.3$`)
	s.Want(s.Workload(1, "container", "--network open").Run("ip -4 -o address show dev eth0"), `\.5/24`)
	s.Until("node1", "nodectl status", `in use without a lease: `+block+`\.2`)

	// No record of node1's leases is left anywhere.
	if err := s.Lab.Kill(t.Context(), "node2", unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	s.restart(func(dir string) {
		s.Run("node1", fmt.Sprintf("nodectl snapshot restore empty.snapshot --alone --config %[1]s/Nodefile --state %[1]s/state", dir))
	})
	s.Eventually("the leases are back", time.Minute, func() error {
		out, err := s.Exec("node1", "nodectl lease ls")
		if err == nil && (!strings.Contains(out, original+" ") || !strings.Contains(out, db+" ")) {
			err = fmt.Errorf("%s", out)
		}
		return err
	})
	s.runs("original", "clone", "db2")
	if got := s.boot("db2", "-x hostname:db"); got != db {
		t.Errorf("%s after the restore, want %s", got, db)
	}
	s.leads("node1", "db", db)
}
