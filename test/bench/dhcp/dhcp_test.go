// Package dhcp measures the DHCP server of a node beside Kea.
package dhcp

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/needs"
	"nodenet/test/scenario"
)

var figures = flag.Bool("figures", false, "measure")

func TestMain(m *testing.M) { scenario.Main(m) }

// keaConf is Kea with its leases in a file, which it does not sync.
const keaConf = `{"Dhcp4": {
  "interfaces-config": {"interfaces": ["eth0"], "dhcp-socket-type": "raw"},
  "lease-database": {"type": "memfile", "persist": true, "name": %q},
  "valid-lifetime": 3600,
  "subnet4": [{"subnet": "10.9.0.0/16", "pools": [{"pool": "10.9.1.0 - 10.9.250.255"}]}]
}}`

// TestFigures: a thousand new clients a second for three seconds, as after a power cut.
// Counted are those that have a lease within a second. Ours are on disk by then.
func TestFigures(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-dhcp")
	}
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: "network pods 10.244.0.0/16 {\n    dhcp\n}\n"})
	leases := func(w, server string) int {
		t.Helper()
		// It fails if a packet was dropped.
		out, _ := s.Exec(scenario.Machine, "ip netns exec "+w+" perfdhcp -4 -r 1000 -R 100000 -p 3 -W 1000000 -l eth0 "+server)
		n, _ := strconv.Atoi(s.Match(out, `(?s)REQUEST-ACK.*?received packets: (\d+)`))
		return n
	}
	s.Workload(1, "relay", "")
	s.Netns("kea")
	s.Netns("client")
	s.Shell(scenario.Machine, `ip -n kea link add eth0 type veth peer name eth0 netns client
ip -n kea address add 10.9.0.1/16 dev eth0
ip -n client address add 10.9.0.2/16 dev eth0
ip -n kea link set eth0 up
ip -n client link set eth0 up`)
	conf := filepath.Join(s.Dir(), "kea.conf")
	if err := os.WriteFile(conf, fmt.Appendf(nil, keaConf, filepath.Join(s.Dir(), "kea.leases")), 0o644); err != nil {
		t.Fatal(err)
	}
	s.Background(scenario.Machine, fmt.Sprintf("env KEA_PIDFILE_DIR=%[1]s KEA_LOCKFILE_DIR=%[1]s ip netns exec kea kea-dhcp4 -c %[2]s",
		s.Dir(), conf))
	s.Eventually("Kea answers", time.Minute, func() error {
		_, err := s.Exec(scenario.Machine, "ip netns exec client perfdhcp -4 -r 1 -n 1 -l eth0 10.9.0.1")
		return err
	})
	ours, kea := leases("relay", "10.244.0.1"), leases("client", "10.9.0.1")
	t.Logf("leases of 3000 clients in 3 s: nodenet %d, Kea %d: %.2f ×", ours, kea, float64(ours)/float64(kea))
}
