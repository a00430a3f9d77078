package bulk

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/test/harness/needs"
)

const knotConf = `server:
  rundir: DIR
  listen: 127.0.0.1@5354
  udp-workers: 1
  tcp-workers: 1
  background-workers: 1
database:
  storage: DIR
acl:
  - id: transfer
    address: 127.0.0.1
    action: transfer
zone:
  - domain: example.test
    file: DIR/zone
    acl: transfer
    zonefile-sync: -1
    journal-content: none
`

// TestTransfer serves AXFR of a zone file.
func TestTransfer(t *testing.T) {
	const records = 100_000
	dir := t.TempDir()
	zone := bytes.NewBufferString("$TTL 60\n@ SOA ns admin 1 3600 600 86400 60\n@ NS ns\nns A 10.255.0.1\n")
	for i := range records {
		fmt.Fprintf(zone, "host%d A 10.%d.%d.%d\n", i, i>>16, i>>8&255, i&255)
	}
	must(t, os.WriteFile(filepath.Join(dir, "zone"), zone.Bytes(), 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "conf"), []byte(strings.ReplaceAll(knotConf, "DIR", dir)), 0o600))
	s := up(t, "example.test:5353 {\n bind 127.0.0.1\n file "+dir+"/zone\n transfer {\n to 127.0.0.0/8\n }\n}\n")
	_, knot := start(s, needs.Program(t, "knotd")+" -c "+dir+"/conf")

	pids := []int{s.Lab.Node(1).Proc.PID, knot}
	transfer := func(i int) {
		s.Until("node1", fmt.Sprintf("sh -c 'kdig @127.0.0.1 -p %d example.test AXFR | tail'", 5353+i),
			fmt.Sprintf(` %d records`, records+4))
	}
	for i := range pids {
		s.Until("node1", fmt.Sprintf("kdig @127.0.0.1 -p %d +short ns.example.test", 5353+i), `^10\.255\.0\.1`)
	}
	first := cost(t, func() { transfer(0) }, pids[0])
	compare(t, "AXFR of 100 000 records", "Knot", time.Millisecond, func(i int) time.Duration {
		return cost(t, func() { transfer(i) }, pids[i])
	})
	fmt.Printf("| … the first of a version | %dms | | |\n", first.Milliseconds())
}

// TestLogSearch looks for one entry in a full query log.
func TestLogSearch(t *testing.T) {
	const segments, lines = 60, 3000
	s := up(t, "")
	node := s.Lab.Node(1)
	s.Run("node1", "nodectl dns log on")
	must(t, s.Lab.Kill(t.Context(), "node1", unix.SIGTERM))
	dir := filepath.Join(node.Dir, "state", "dns-stats")
	must(t, os.MkdirAll(dir, 0o700))
	at := time.Now().Add(-time.Hour).UnixNano()
	for segment := range segments {
		var text bytes.Buffer
		for line := range lines {
			at += int64(time.Millisecond)
			fmt.Fprintf(&text, "%019d\t192.168.1.%d laptop%[2]d\thost%d.example.com\tA\tNOERROR\tcache\t20\t1\n", at,
				line%50+100, segment*lines+line)
		}
		must(t, os.WriteFile(filepath.Join(dir, fmt.Sprintf("log-%019d.tsv", at)), text.Bytes(), 0o600))
	}
	must(t, s.Lab.Start(t.Context(), "node1"))
	const wanted = "host7.example"
	s.Until("node1", "nodectl dns log show "+wanted, wanted)

	daemon := s.Lab.Node(1).Proc.PID
	compare(t, "search of 180 000 logged queries", "grep", time.Millisecond, func(i int) time.Duration {
		if i == 0 {
			return cost(t, func() { s.Want(s.Run("node1", "nodectl dns log show "+wanted), wanted) }, daemon)
		}
		grep := exec.Command("grep", "-rF", wanted, dir)
		_, err := grep.Output()
		must(t, err)
		return grep.ProcessState.UserTime() + grep.ProcessState.SystemTime()
	})
}
