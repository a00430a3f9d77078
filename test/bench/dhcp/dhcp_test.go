// Package dhcp measures the DHCP server of a node beside Kea.
package dhcp

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/paired"
	"nodenet/test/harness/scenario"
)

var (
	figures    = flag.Bool("figures", false, "measure")
	stormLimit = flag.Duration("limit", 5*time.Minute, "time after which a comparison ends, even if its interval is wider than ±5 %")
	stormPprof = flag.String("figures.profile", "", "write a CPU profile of the daemon to this `file`")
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
			servers := append(paired.Builds(), paired.Build{Name: kea})
			leases := make([][]float64, len(servers))
			micros, err := paired.Run(len(servers), *stormLimit, func(i int) (float64, error) {
				var got storm
				if !t.Run("round", func(t *testing.T) { got = stormRound(t, servers[i], network.settings) }) {
					return 0, errors.New("a round failed")
				}
				leases[i] = append(leases[i], got.leases)
				return got.cpu, nil
			})
			if err != nil {
				t.Fatal(err)
			}
			for i := 1; i < len(servers); i++ {
				t.Logf("| leases of 12 000, %s network | %.0f | %s: %.0f | %s |", network.name, paired.Median(leases[0]),
					servers[i].Name, paired.Median(leases[i]), paired.Of(leases[0], leases[i]))
				t.Logf("| CPU for each | %.0f µs | %s: %.0f µs | %s |", paired.Median(micros[0]), servers[i].Name,
					paired.Median(micros[i]), paired.Of(micros[0], micros[i]))
			}
		})
	}
}

// kea stands for that server among the builds.
const kea = "Kea"

// stormRound measures a new node, or Kea on the bridge that a node leaves behind.
func stormRound(t *testing.T, server paired.Build, settings string) storm {
	nodefile := "network big 10.77.0.0/16 {\n" + settings + "\ndhcp\n}\n"
	profiled := *stormPprof != "" && server == paired.Builds()[0]
	if profiled {
		nodefile += ".:5353 {\nbind 127.0.0.1\npprof 127.0.0.1:6053\n}\n"
	}
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: nodefile, Root: dirOnDisk(t), Binary: server.Program("nodectl")})
	relay := s.Workload(1, "relay", "--network big")
	pid := s.Lab.Node(1).Proc.PID
	if server.Name == kea {
		pid = replaceByKea(s)
	}
	// Its exit status does not tell: with -n it ends before the last answer.
	s.Until(scenario.Machine, "sh -c 'ip netns exec relay perfdhcp -4 -r 10 -p 1 -l eth0 10.77.0.1 || true'",
		`(?s)REQUEST-ACK.*?received packets: [1-9]`)
	if profiled {
		p := s.Background("node1", "curl -so "+*stormPprof+" 127.0.0.1:6053/debug/pprof/profile?seconds=4")
		defer func() { <-p.Done() }()
	}
	before, beforeErr := paired.CPU(pid)
	// It fails if a packet was dropped.
	out, _ := relay.Exec("perfdhcp -4 -r 4000 -R 30000 -b mac=00:0c:04:00:00:00 -p 3 -W 2000000 -l eth0 10.77.0.1")
	after, afterErr := paired.CPU(pid)
	if err := errors.Join(beforeErr, afterErr); err != nil {
		t.Fatalf("%s has ended: %v", server.Name, err)
	}
	n, _ := strconv.ParseFloat(s.Match(out, `(?s)REQUEST-ACK.*?received packets: (\d+)`), 64)
	return storm{n, float64((after - before).Microseconds()) / n}
}

// replaceByKea runs it in place of the daemon until the test ends, and returns its process.
func replaceByKea(s *scenario.Scenario) (pid int) {
	t := s.T()
	if err := s.Lab.Kill(t.Context(), "node1", unix.SIGTERM); err != nil {
		t.Fatal(err)
	}
	s.File("kea.conf", fmt.Sprintf(keaConf, filepath.Join(s.Dir(), "kea.leases")))
	server := s.Background("node1", fmt.Sprintf(
		"env KEA_PIDFILE_DIR=%[1]s KEA_LOCKFILE_DIR=none KEA_DHCP_DATA_DIR=%[1]s kea-dhcp4 -c %[1]s/kea.conf", s.Dir()))
	t.Cleanup(func() {
		server.Stop()
		if err := s.Lab.Start(context.Background(), "node1"); err != nil { // it detaches the relay
			t.Error(err)
		}
	})
	pid, _ = strconv.Atoi(s.Match(s.Until(scenario.Machine, "cat kea.kea-dhcp4.pid", `\d`), `(\d+)`))
	return pid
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
