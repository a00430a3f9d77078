package names

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestDoctor: the resolver's address is local and its port untracked, and the
// doctor notices when it is not.
func TestDoctor(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: pinned})
	w := s.Workload(1, "w", "")
	check := func(name string) (c api.Check) {
		t.Helper()
		out, _ := s.Exec("node1", "nodectl -o json doctor") // fails when any check does
		var all []api.Check
		if err := json.Unmarshal([]byte(out), &all); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		for _, c := range all {
			if c.Name == name {
				return c
			}
		}
		return api.Check{Name: name, Detail: "missing in " + out}
	}
	w.Run("dig +short @10.96.0.10 dns-version.cluster.local TXT")
	for _, name := range []string{"dns address", "dns conntrack"} {
		if c := check(name); c.Status != "ok" {
			t.Errorf("%+v", c)
		}
	}
	// As before Linux 5.12: the daemon cannot make a table that nobody takes away.
	must(t, s.Lab.Kill(t.Context(), "node1", unix.SIGKILL))
	own := func(commands string) *scenario.Process { // a table with the flag owner lasts as long as its nft
		return s.Background("node1", `sh -c "(echo '`+commands+`'; while kill -0 $$; do sleep 0.1; done) | nft -i"`)
	}
	own("add table inet nodenet-hold { flags owner; }")
	s.Eventually("the name is taken", soon, func() error {
		out, err := s.Exec("node1", "nft list tables")
		if err == nil && !strings.Contains(out, "nodenet-hold") {
			err = fmt.Errorf("tables %s", out)
		}
		return err
	})
	must(t, s.Lab.Start(t.Context(), "node1"))
	s.Eventually("questions are exempt without it", soon, func() error {
		if c := check("dns conntrack"); c.Status != "ok" {
			return fmt.Errorf("%+v", c)
		}
		return nil
	})
	// Somebody who takes our table away and keeps its name, and has conntrack see all.
	s.Run("node1", "nft add table ip nnt")
	s.Run("node1", "nft add chain ip nnt out { type filter hook output priority 0 ; }")
	s.Run("node1", "nft add rule ip nnt out ct state new accept") // conntrack runs only while a rule needs it
	vandal := own("delete table inet nodenet; add table inet nodenet { flags owner; }")
	s.Eventually("the doctor notices", soon, func() error {
		if c := check("dns conntrack"); c.Status != "fail" || c.Fix == "" {
			return fmt.Errorf("%+v", c)
		}
		return nil
	})
	vandal.Stop()
	s.Eventually("the table is back", soon, func() error {
		if c := check("dns conntrack"); c.Status == "fail" {
			return fmt.Errorf("%+v", c)
		}
		return nil
	})
}
