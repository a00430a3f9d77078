// Package dhcp measures the DHCP server of a node beside Kea.
package dhcp

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/needs"
	"nodenet/test/scenario"
)

var (
	figures     = flag.Bool("figures", false, "measure")
	stormRounds = flag.Int("figures.rounds", 3, "rounds of the figure beside Kea")
	stormPprof  = flag.String("figures.profile", "", "write a CPU profile of the daemon to this `file`")
)

func TestMain(m *testing.M) { scenario.Main(m) }

// keaConf is Kea with its leases in a file, which it does not sync, and without a log.
const keaConf = `{"Dhcp4": {
  "interfaces-config": {"interfaces": ["nn-big"], "dhcp-socket-type": "udp"},
  "lease-database": {"type": "memfile", "persist": true, "name": %q},
  "subnet4": [{"id": 1, "subnet": "10.77.0.0/16", "pools": [{"pool": "10.77.1.0 - 10.77.250.254"}]}],
  "loggers": [{"name": "kea-dhcp4", "severity": "ERROR"}]
}}`

// storm is what a server made of the clients.
type storm struct{ leases, cpu float64 } // µs for each lease

// TestFigures: 4000 new clients a second for three seconds, behind a relay, as after a power cut. Counted are those
// whose two requests were each answered within a second. Our leases are on disk by then.
func TestFigures(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-dhcp")
	}
	for _, network := range []struct{ name, settings string }{
		{"local", "overlay none\ntrusted"},
		{"routed", ""}, // it opens 48 blocks, and admits each lease in the source guard
	} {
		t.Run(network.name, func(t *testing.T) {
			var ours, kea []storm
			for range *stormRounds {
				t.Run("round", func(t *testing.T) {
					a, b := stormRound(t, network.settings)
					t.Logf("nodenet %.0f, Kea %.0f", a, b)
					ours, kea = append(ours, a), append(kea, b)
				})
			}
			if t.Failed() {
				return
			}
			a, b := medianStorm(ours), medianStorm(kea)
			t.Logf("| leases of 12 000, %s network | %.0f | Kea: %.0f | %.2f |", network.name, a.leases, b.leases,
				a.leases/b.leases)
			t.Logf("| CPU for each | %.0f µs | Kea: %.0f µs | %.2f |", a.cpu, b.cpu, a.cpu/b.cpu)
		})
	}
}

func medianStorm(list []storm) storm {
	var leases, cpu []float64
	for _, s := range list {
		leases, cpu = append(leases, s.leases), append(cpu, s.cpu)
	}
	slices.Sort(leases)
	slices.Sort(cpu)
	return storm{leases[len(list)/2], cpu[len(list)/2]}
}

// stormRound measures a new node, and then Kea on the bridge that the node leaves behind.
func stormRound(t *testing.T, settings string) (ours, kea storm) {
	nodefile := "network big 10.77.0.0/16 {\n" + settings + "\ndhcp\n}\n"
	if *stormPprof != "" {
		nodefile += ".:5353 {\nbind 127.0.0.1\npprof 127.0.0.1:6053\n}\n"
	}
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: nodefile, Root: dirOnDisk(t)})
	relay := s.Workload(1, "relay", "--network big")
	measure := func(name string, pid func() int) storm {
		// Its exit status does not tell: with -n it ends before the last answer.
		s.Until(scenario.Machine, "sh -c 'ip netns exec relay perfdhcp -4 -r 10 -p 1 -l eth0 10.77.0.1 || true'",
			`(?s)REQUEST-ACK.*?received packets: [1-9]`)
		if *stormPprof != "" && name == "nodenet" {
			p := s.Background("node1", "curl -so "+*stormPprof+" 127.0.0.1:6053/debug/pprof/profile?seconds=4")
			defer func() { <-p.Done() }()
		}
		before := processCPU(t, pid())
		// It fails if a packet was dropped.
		out, _ := relay.Exec("perfdhcp -4 -r 4000 -R 30000 -b mac=00:0c:04:00:00:00 -p 3 -W 2000000 -l eth0 10.77.0.1")
		n, _ := strconv.ParseFloat(s.Match(out, `(?s)REQUEST-ACK.*?received packets: (\d+)`), 64)
		return storm{n, float64((processCPU(t, pid()) - before).Microseconds()) / n}
	}
	ours = measure("nodenet", func() int { return s.Lab.Node(1).Proc.PID })
	if err := s.Lab.Kill(t.Context(), "node1", unix.SIGTERM); err != nil {
		t.Fatal(err)
	}
	s.File("kea.conf", fmt.Sprintf(keaConf, filepath.Join(s.Dir(), "kea.leases")))
	server := s.Background("node1", fmt.Sprintf(
		"env KEA_PIDFILE_DIR=%[1]s KEA_LOCKFILE_DIR=none KEA_DHCP_DATA_DIR=%[1]s kea-dhcp4 -c %[1]s/kea.conf", s.Dir()))
	kea = measure("Kea", func() int {
		pid, _ := strconv.Atoi(s.Match(s.Run(scenario.Machine, "cat kea.kea-dhcp4.pid"), `(\d+)`))
		return pid
	})
	server.Stop()
	if err := s.Lab.Start(t.Context(), "node1"); err != nil { // it detaches the relay
		t.Fatal(err)
	}
	return ours, kea
}

// dirOnDisk returns a directory for a lab. Labs are in memory otherwise, where a sync costs nothing.
func dirOnDisk(t *testing.T) string {
	dir, err := os.MkdirTemp("/var/tmp", "nodenet")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil || fs.Type == unix.TMPFS_MAGIC {
		t.Fatalf("%s is not on a disk: %v", dir, err)
	}
	return dir
}

// processCPU returns how long all threads of a process have run.
func processCPU(t *testing.T, pid int) (sum time.Duration) {
	t.Helper()
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	for _, path := range threads {
		if text, err := os.ReadFile(path); err == nil {
			ns, _ := strconv.ParseInt(strings.Fields(string(text))[0], 10, 64)
			sum += time.Duration(ns)
		}
	}
	if sum == 0 {
		t.Fatalf("process %d has ended", pid)
	}
	return sum
}
