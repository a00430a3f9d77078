package lan

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestSystemDamagedFiles: whichever file of a single node is damaged, its settings and machines stay.
func TestSystemDamagedFiles(t *testing.T) {
	s := clones{scenario.Up(t, lab.Options{Nodes: 1, Nodefile: clonesNodefile})}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.WriteFile(filepath.Join(s.Dir(), "script"), []byte(clonesScript), 0o755))
	dir := filepath.Join(s.Lab.Node(1).Dir, "state")
	status := "sh -c 'nodectl status || true'"

	t.Log("a crash truncates state.db, whose copy lacks the last leases")
	s.Run("node1", "nodectl token")
	s.Run("node1", "nodectl name add nas.example.com 192.0.2.7")
	s.Run("node1", "nodectl name add old.example.com 192.0.2.8")
	s.Run("node1", "nodectl name rm old.example.com")
	web := s.Workload(1, "web", "--network pods")
	s.plug("node1", "nn-pods", "vm", "02:00:00:00:00:01")
	s.plug("node1", "nn-open", "trusted", "02:00:00:00:00:02")
	s.plug("node1", "nn-open", "next", "02:00:00:00:00:03")
	vm, trusted := s.boot("vm", ""), s.boot("trusted", "")
	s.Workload(1, "ended", "--network pods")
	s.restart(func(string) {
		must(os.Truncate(filepath.Join(dir, "state.db"), 8192))
		s.Run(scenario.Machine, "ip -n ended link del eth0")
	})
	s.Until("node1", status, `^state files +FAIL`, `fell back on a copy that was \d+s old`, `state\.db\.corrupt-`)
	s.Until("node1", "nodectl lease ls", regexp.QuoteMeta(vm)+" ")
	s.Gone("node1", "nodectl endpoints", "ended")
	if next := s.boot("next", ""); next == trusted {
		t.Errorf("%s is leased twice", next)
	}
	s.restart(func(string) {})
	s.Until("node1", status, `^state files +FAIL`)
	s.Fail("node1", "nodectl status --check")
	s.Want(s.Run("node1", "nodectl node acknowledge"), `acknowledged: .*state\.db`)
	s.Until("node1", "nodectl status --check")

	identity := regexp.MustCompile(`"(nodeId|clusterId)": *"\w+"`)
	ids := identity.FindAllString(s.Run("node1", "nodectl status -o json"), -1)
	// The groups have every file of the directory. Damage to the first two shows in the status.
	groups := [][]string{nil, {"state.db"}, {"state.copy", "files.copy", "events.jsonl", "place", "lock", "format"}}
	files, err := os.ReadDir(dir)
	must(err)
	for _, f := range files {
		if !f.IsDir() && !strings.Contains(f.Name(), ".corrupt-") && !slices.Contains(slices.Concat(groups...), f.Name()) {
			groups[0] = append(groups[0], f.Name())
		}
	}
	for name, damage := range map[string]func([]byte) []byte{
		"empty":     func([]byte) []byte { return nil },
		"truncated": func(b []byte) []byte { return b[:min(len(b)/2, 8192)] },
		"flipped":   flipBytes,
	} {
		for i, group := range groups {
			t.Logf("%s: %v", name, group)
			must(s.Lab.Kill(t.Context(), "node1", unix.SIGTERM))
			for _, file := range group {
				whole, err := os.ReadFile(filepath.Join(dir, file))
				must(err)
				must(os.WriteFile(filepath.Join(dir, file), damage(whole), 0o600))
			}
			if slices.Contains(group, "format") && name != "truncated" { // that leaves a number
				s.Want(s.Fail("node1", fmt.Sprintf("nodectl run --config %s/../Nodefile --state %[1]s", dir)), "remove it")
				must(os.Remove(filepath.Join(dir, "format")))
			}
			must(s.Lab.Start(t.Context(), "node1"))
			s.Reject(s.Until("node1", "nodectl name ls", `nas\.example\.com`), `old\.example\.com`)
			if i < 2 {
				acknowledged := s.Run("node1", "nodectl node acknowledge")
				for _, file := range group {
					s.Want(acknowledged, regexp.QuoteMeta(file)+" was damaged")
				}
			}
			s.Until("node1", "nodectl status --check")
			if now := identity.FindAllString(s.Run("node1", "nodectl status -o json"), -1); len(now) < 2 || !slices.Equal(now, ids) {
				t.Fatalf("%v, was %v", now, ids)
			}
		}
	}
	s.runs("vm", "trusted")
	s.leads("node1", "web", web.Addr)

	t.Log("both are damaged")
	s.restart(func(string) {
		must(os.Truncate(filepath.Join(dir, "state.db"), 0))
		must(os.Truncate(filepath.Join(dir, "state.copy"), 0))
	})
	s.Until("node1", status, `^state files +FAIL`, `the copy is damaged too`)
	s.Until("node1", "nodectl lease ls", regexp.QuoteMeta(vm)+" ")
	s.runs("vm")
}

// flipBytes changes a name in the records of a file, which bbolt does not notice, or else the byte in its middle.
func flipBytes(b []byte) []byte {
	flipped := bytes.ReplaceAll(b, []byte("nas.example"), []byte("oas.example"))
	if len(b) > 0 && bytes.Equal(flipped, b) {
		flipped[len(b)/2] ^= 0x80
	}
	return flipped
}
