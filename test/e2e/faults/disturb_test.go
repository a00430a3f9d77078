package faults

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// foreign is what somebody else has on a node.
const foreign = `table inet foreign {
	set people {
		type ipv4_addr
		elements = { 198.51.100.7, 198.51.100.9 }
	}
	chain input {
		type filter hook input priority 0;
		ip saddr @people tcp dport 9999 drop
	}
}
table ip nat2 {
	chain post {
		type nat hook postrouting priority 110;
		ip saddr 172.16.0.0/24 masquerade
	}
}`

// TestNeverDisturbed: TCP and UDP flows by a VIP, a node port and a published
// port go on while the daemon restarts, is killed and reads its configuration
// anew, and while somebody empties, deletes or edits rules beside it. What
// others have stays byte for byte.
func TestNeverDisturbed(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pinned})
	s.Workload(1, "a", "")
	b := s.Workload(2, "b", "--label app=b")
	s.Run("node1", "nodectl service add b --vip 10.96.1.1 --port 7000 --port 7000/udp --select app=b --node-port 30700 --node-port 30700")
	s.Run("node1", "nodectl publish add 8700 "+b.Addr+":7000")
	s.Run("node1", "nodectl publish add 8700/udp "+b.Addr+":7000")
	s.Eventually("the service is there", soon, func() error { return backends(t, s, 1, "b", 1) })
	settled(s, "node1")
	protected(s, "node1")
	s.Shell("node1", "nft -f - <<'EOF'\n"+foreign+"\nEOF")
	others := func() string {
		return s.Shell("node1", "nft -j list table inet foreign; nft -j list table ip nat2")
	}
	before := others()

	out, err := s.Lab.View("outside")
	must(t, err)
	inside, outside := "/run/netns/a", out.Netns
	echo(t, "/run/netns/b", 7000)
	node1 := s.Lab.Node(1).Addr.String()
	var flows []*flow
	for _, f := range []struct{ name, netns, addr string }{
		{"VIP", inside, "10.96.1.1:7000"},
		{"node port", outside, node1 + ":30700"},
		{"published port", outside, node1 + ":8700"},
	} {
		flows = append(flows, startFlow(t, f.name+" tcp", f.netns, "tcp4", f.addr))
		flows = append(flows, startFlow(t, f.name+" udp", f.netns, "udp4", f.addr))
	}
	whole, err := rules(s, "node1")
	must(t, err)
	works := func() error {
		now, err := rules(s, "node1")
		if err == nil && now != whole {
			err = fmt.Errorf("the tables differ (-before +now):\n%s", cmp.Diff(strings.Split(whole, "\n"), strings.Split(now, "\n")))
		}
		return err
	}
	lost := func(do func()) (took time.Duration) {
		t.Helper()
		was := make([]flowSeen, len(flows))
		for i, f := range flows {
			was[i] = f.seen()
		}
		do()
		begin := time.Now()
		s.Eventually("the tables are whole", soon, works)
		took = time.Since(begin)
		time.Sleep(300 * time.Millisecond) // flows go on for a while
		for i, f := range flows {
			now := f.seen()
			t.Logf("  %-18s %4d sent, %4d came back, longest pause %s, %d refused", f.name,
				now.sent-was[i].sent, now.got-was[i].got, now.gap.Round(time.Millisecond), now.refused-was[i].refused)
			if now.err != nil {
				t.Errorf("%s: broke: %v", f.name, now.err)
			}
			if now.got == was[i].got {
				t.Errorf("%s: stands still", f.name)
			}
		}
		return took
	}

	for _, c := range []struct {
		name string
		do   func()
	}{
		{"restart", func() { kill(t, s, "node1", unix.SIGTERM); start(t, s, "node1") }},
		{"kill -9", func() { kill(t, s, "node1", unix.SIGKILL); start(t, s, "node1") }},
		{"reload", func() {
			n := s.Lab.Node(1) // its process is another one than before
			size := logSize(n)
			must(t, unix.Kill(n.Proc.PID, unix.SIGHUP))
			s.Eventually("the Nodefile is read", soon, func() error { return contains(daemonLog(n, size), "Nodefile reloaded") })
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			lostBefore := make([]flowSeen, len(flows))
			for i, f := range flows {
				lostBefore[i] = f.seen()
			}
			lost(c.do)
			for i, f := range flows {
				now := f.seen()
				missing := int64(now.missing) - int64(lostBefore[i].missing)
				if strings.HasSuffix(f.name, "udp") && (missing > 5 || now.refused != lostBefore[i].refused) {
					t.Errorf("%s: %d numbers did not come back, %d were refused", f.name, missing, now.refused-lostBefore[i].refused)
				}
			}
		})
	}
	if now := others(); now != before {
		t.Errorf("other tables changed, before:\n%s\nafter:\n%s", before, now)
	}
	for _, c := range []struct {
		name, script string
		flushes      bool // other tables too
	}{
		{"an element", "nft delete element inet nodenet vips { 10.96.1.1 }", false},
		{"a whole map", "nft flush map inet nodenet svc; nft flush map inet nodenet eps", false},
		{"a chain", "nft flush chain inet nodenet dispatch", false},
		{"a table", "nft delete table inet nodenet", false},
		{"like firewalld", "nft -f - <<'EOF'\ntable inet firewalld\ndelete table inet firewalld\ntable inet firewalld {\n chain incoming { type filter hook input priority 10; ct state established accept; }\n chain forwarding { type filter hook forward priority 10; iifname \"nn-pods\" accept; }\n}\nEOF", false},
		{"everything", "nft flush ruleset", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			took := lost(func() { s.Shell("node1", c.script) })
			t.Logf("%s: the tables are whole after %s", c.name, took.Round(time.Millisecond))
			if c.flushes {
				return
			}
			if now := others(); now != before {
				t.Errorf("other tables changed, before:\n%s\nafter:\n%s", before, now)
			}
		})
	}
	for _, f := range flows {
		f.finish()
	}
}

// rules are a node's own tables, without what numbers them and without the
// order in which they were made.
func rules(s *scenario.Scenario, node string) (string, error) {
	var all []string
	for _, table := range []string{"inet nodenet", "bridge nodenet"} {
		out, err := s.Exec(node, "nft -s list table "+table)
		if err != nil {
			return "", err
		}
		_, body, _ := strings.Cut(strings.TrimSuffix(strings.TrimSpace(out), "\n}"), "\n")
		all = append(all, strings.Split(body, "\n\n")...)
	}
	slices.Sort(all)
	return strings.Join(all, "\n"), nil
}
