package net

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

var nodes = flag.Int("nodes", 30, "how many nodes a new one joins")

// TestJoin: a new node starts, and a workload on it can be reached from all nodes.
func TestJoin(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-net")
	}
	members := *nodes
	s := scenario.Up(t, lab.Options{Nodes: members + 1, Timeout: 5 * time.Minute})
	name, last := fmt.Sprintf("node%d", members+1), s.Lab.Node(members+1)
	s.Until(name, "nodectl leave --yes")            // on a busy machine it may have to be told again
	_ = s.Lab.Kill(t.Context(), name, unix.SIGTERM) // it has ended by itself, or is about to
	for i := 1; i <= members; i++ {
		s.Gone(fmt.Sprintf("node%d", i), "nodectl peers", `^`+name+` +alive`)
	}
	member := s.Lab.Node(1).Client()
	defer member.Close()
	token, err := member.Token(t.Context(), api.TokenRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if out, err := s.Exec(name, fmt.Sprintf("nodectl join %s --config %s/Nodefile --state %[2]s/state", token.Token, last.Dir)); err != nil {
		t.Fatalf("join: %v: %s", err, out)
	}
	s.Netns("joined")
	s.Eventually("the daemons are through with their start and with the leave", time.Minute, func() error {
		before := daemons(t, s.Lab)
		time.Sleep(2 * time.Second)
		if used := daemons(t, s.Lab) - before; used > time.Duration(members)*30*time.Millisecond {
			return fmt.Errorf("they have computed for %s", used)
		}
		return nil
	})

	begin, used := time.Now(), daemons(t, s.Lab)
	if err := s.Lab.Start(t.Context(), name); err != nil {
		t.Fatal(err)
	}
	addr := ""
	s.Eventually(name+" gives an address", time.Minute, func() error {
		out, err := s.Exec(name, "nodectl attach --netns joined")
		addr, _, _ = strings.Cut(strings.TrimSpace(out), "/")
		return err
	})
	for i := 1; i <= members; i++ {
		s.Until(fmt.Sprintf("node%d", i), "ping -q -c 1 -W 1 "+addr, "1 received")
	}
	took, cpu := time.Since(begin), (daemons(t, s.Lab)-used)/time.Duration(runtime.NumCPU())
	figure(t, fmt.Sprintf("a node joins %d others, until all reach its workload", members), took, cpu)
}

// daemons is the processor time that the daemons of a lab have used.
func daemons(t *testing.T, l *lab.Lab) (sum time.Duration) {
	t.Helper()
	nodes, err := l.Nodes()
	if err != nil {
		t.Fatal(err)
	}
	const tick = 10 * time.Millisecond // of times(2)
	for _, n := range nodes {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", n.Proc.PID)) // one that has left has none
		_, rest, _ := strings.Cut(string(stat), ") ")
		if f := strings.Fields(rest); len(f) > 12 {
			user, _ := strconv.Atoi(f[11])
			system, _ := strconv.Atoi(f[12])
			sum += time.Duration(user+system) * tick
		}
	}
	return sum
}
