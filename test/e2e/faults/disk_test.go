package faults

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestDiskFull: without room on the disk nothing new is promised, and what
// was promised is kept. With room again all goes on, without a restart.
func TestDiskFull(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pinned})
	a, b := s.Workload(1, "a", "--label app=w --port http=80"), s.Workload(2, "b", "--label app=w --port http=80")
	a.Serve(80)
	b.Serve(80)
	s.Run("node2", "nodectl service add w --vip 10.96.1.1 --port 80 --select app=w")
	state := s.OwnDisk(1)
	converged(t, s)
	s.Eventually("the service is there", soon, func() error { return backends(t, s, 1, "w", 2) })

	makeRoom := s.FillDisk(state)
	// The database has free pages of its own: fill those with work, until there is no more.
	var out string
	var err error
	var done []string
	for i := range 300 {
		name := fmt.Sprintf("x%d", i)
		s.Netns(name)
		if out, err = s.Exec("node1", "nodectl attach --netns "+name+" --label filler="+strings.Repeat("x", 60)+" --resolv-conf none"); err != nil {
			done = append(done, name)
			break
		}
	}
	if err == nil {
		t.Fatal("300 attachments on a full disk, and none was refused")
	}
	t.Logf("refused: %s", strings.TrimSpace(out))
	s.Want(out, `no space left on device`)
	refused := done[0]
	if links, _ := s.Exec(scenario.Machine, "ip -n "+refused+" -br link"); strings.Contains(links, "eth0") {
		t.Errorf("the refused attachment has left an interface:\n%s", links)
	}
	if got := lookup(s, "node2", refused+".default.pod.cluster.local"); got != "" {
		t.Errorf("the refused attachment has a name: %s", got)
	}
	// Service goes on, for what was there and for what the peers say.
	serving := func() {
		t.Helper()
		if got := lookup(s, "node1", "w.default.svc.cluster.local"); got != "10.96.1.1" {
			t.Errorf("DNS answers %q", got)
		}
		s.Want(a.Run("nodectl lab get -n 20 http://10.96.1.1/"), `\d+ a`, `\d+ b`)
	}
	serving()
	s.Run("node2", "nodectl service add later --vip 10.96.1.2 --port 80 --select app=w")
	s.Eventually("a service made elsewhere works here", soon, func() error {
		out, err := a.Exec("curl -sS -m 2 http://10.96.1.2/")
		if err != nil {
			return err
		}
		return contains(out, " saw ")
	})

	makeRoom()
	s.Eventually("attach works again", soon, func() error {
		out, err := s.Exec("node1", "nodectl attach --netns "+refused+" --resolv-conf none")
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	s.Eventually("its name is known on node2", soon, func() error {
		return contains(lookup(s, "node2", refused+".default.pod.cluster.local"), "10.244.1.")
	})
	serving()
	noDuplicates(t, s, 2)
	kill(t, s, "node1", unix.SIGKILL)
	start(t, s, "node1")
	agree(t, s, 2, soon)
}

// TestSickNodeTellsTheTruth: failed checks and removals on a node with a full disk reach the cluster, and a daemon that
// is killed and starts without peers takes none of them back.
func TestSickNodeTellsTheTruth(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pinned})
	state := s.OwnDisk(2)
	converged(t, s)
	workloads, servers := map[string]*scenario.Workload{}, map[string]*scenario.Process{}
	for _, name := range []string{"fails", "ends", "detached", "later", "stays"} {
		workloads[name] = s.Workload(2, name, "--label app=w")
		servers[name] = workloads[name].Serve(80)
	}
	// The kernel has no trace of this one's detach.
	s.Netns("nolink")
	s.Run("node2", "nodectl attach --netns nolink --mode none --resolv-conf none")
	s.Run("node1", "nodectl service add w --port 80 --select app=w --check tcp")
	ready := func(node, want string) { t.Helper(); s.Until(node, "nodectl service ls", `^w\.default .* `+want) }
	ready("node1", "5/5")
	s.Until("node1", "nodectl endpoints", "nolink")

	makeRoom := s.FillDisk(state)
	s.Until("node2", "sh -c 'nodectl status || true'", `^state +FAIL`, `no space left`)
	s.OutgrowDisk("node1", "node2")
	servers["fails"].Stop()
	ready("node1", "4/5")
	workloads["ends"].Run("ip link del eth0")
	ready("node1", "3/4")
	s.Run("node2", "nodectl detach detached")
	s.Run("node2", "nodectl detach nolink")
	ready("node1", "2/3")
	s.Gone("node1", "nodectl endpoints", "nolink")

	restartAlone := func(want string) {
		t.Helper()
		kill(t, s, "node1", unix.SIGKILL)
		kill(t, s, "node2", unix.SIGKILL)
		must(t, s.Lab.Start(t.Context(), "node2"))
		s.Want(s.Until("node2", "nodectl service ls"), `^w\.default .* `+want)
		s.Until("node2", "nodectl endpoints", "^stays")
		s.Reject(s.Run("node2", "nodectl endpoints"), "^ends", "^detached", "nolink")
	}
	restartAlone("2/3")
	servers["later"].Stop()
	ready("node2", "1/3")
	must(t, s.Lab.Start(t.Context(), "node1"))
	ready("node1", "1/3")
	s.Until("node2", "sh -c 'nodectl status || true'", `the last write failed.*no space left`)
	s.Netns("new")
	s.Want(s.Fail("node2", "nodectl attach --netns new --resolv-conf none"), "no space left")

	makeRoom()
	converged(t, s)
	s.Gone("node2", "ls "+filepath.Dir(s.Lab.Node(2).Socket), `\.unsaved`)
	restartAlone("1/3")
	start(t, s, "node1")
	s.Attach(2, "new", "")
	agree(t, s, 2, soon)
	noDuplicates(t, s, 1)
}

// TestCorruptState: a state file that is garbage is kept for inspection, and
// what it held comes from its copy and the peers.
func TestCorruptState(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 3, Nodefile: pinned})
	for i := 1; i <= 3; i++ {
		w := s.Workload(i, fmt.Sprintf("w%d", i), "--label app=w --port http=80")
		w.Serve(80)
	}
	s.Run("node2", "nodectl service add w --vip 10.96.1.1 --port 80 --select app=w --node-port 30080")
	for i := 1; i <= 3; i++ {
		s.Eventually("the service is there", soon, func() error { return backends(t, s, i, "w", 3) })
	}
	before := agree(t, s, 3, soon)
	// Workloads must not be cut off while the node learns what it was.
	links := "cat /sys/class/net/nn-pods/ifindex /sys/class/net/nv-pods/ifindex"
	indexes := s.Run("node2", links)
	for _, c := range []struct {
		what   string
		damage func([]byte) []byte
		noCopy bool
	}{
		{"garbage", func(b []byte) []byte { return bytes.Repeat([]byte("garbage."), len(b)/8) }, false},
		// The file's two heads are whole, what they point to is gone.
		{"cut off", func(b []byte) []byte { return b[:2*os.Getpagesize()+100] }, false},
		{"empty", func([]byte) []byte { return nil }, true},
	} {
		t.Logf("a state file that is %s", c.what)
		db := filepath.Join(s.Lab.Node(2).Dir, "state", "state.db")
		kill(t, s, "node2", unix.SIGKILL)
		b, err := os.ReadFile(db)
		must(t, err)
		must(t, os.WriteFile(db, c.damage(b), 0o600))
		if c.noCopy {
			must(t, os.Remove(filepath.Join(filepath.Dir(db), "state.copy")))
		}
		s.Run("node1", "nodectl name add meanwhile.example.com 192.0.2.1")
		said := logSize(s.Lab.Node(2))
		must(t, s.Lab.Start(t.Context(), "node2"))
		s.Until("node2", "nodectl name ls", `meanwhile\.example\.com`)
		s.Run("node2", "nodectl name rm meanwhile.example.com")
		s.Want(s.Run("node2", "nodectl node acknowledge"), `state\.db was damaged`)
		converged(t, s)
		log := daemonLog(s.Lab.Node(2), said)
		s.Want(log, `level=ERROR.*unreadable, set aside`)
		kept := s.Match(log, ` kept=(\S+)`)
		now, err := os.ReadFile(kept)
		must(t, err)
		if !bytes.Equal(now, c.damage(b)) {
			t.Errorf("%s is not the damaged file", kept)
		}
		must(t, os.Remove(kept))
		s.Eventually("the service is there", soon, func() error { return backends(t, s, 2, "w", 3) })
		if now := s.Run("node2", links); now != indexes {
			t.Errorf("%s: bridge and VXLAN device were made anew: indexes %q, were %q", c.what, now, indexes)
		}
		if d := cmp.Diff(before, agree(t, s, 3, soon)); d != "" {
			t.Errorf("%s: records (-before +after):\n%s", c.what, d)
		}
		for _, url := range []string{"http://10.244.1.2/", "http://10.96.1.1/"} {
			s.Want(s.Run(scenario.Machine, "ip netns exec w2 "+curl+url), ` saw `)
		}
		s.Want(s.Run("outside", curl+"http://192.168.1.12:30080/"), ` saw `)
		noDuplicates(t, s, 2)
	}
	more := s.Workload(2, "more", "")
	s.Want(more.Addr, `^10\.244\.2\.`)
	noDuplicates(t, s, 1)
}
