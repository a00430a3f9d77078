package web

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestSystemDrainInTurn: three servers are drained, switched off and brought back, one after the other. Clients ask
// the web entry's shared address and a service's external one all the time, and none of their requests fails.
func TestSystemDrainInTurn(t *testing.T) {
	const entry, entry6, external = "192.168.1.200", "2001:db8:1::200", "192.168.1.201"
	s := scenario.Up(t, lab.Options{Nodes: 3, Stopped: true,
		Nodefile: "network pods 10.244.0.0/16 {\n    masquerade\n}\ningress / web\n"})
	start := func(i int) {
		t.Helper()
		node := s.Lab.Node(i).Name
		s.Run(node, fmt.Sprintf("ip address replace 2001:db8:1::%d/64 dev eth0 nodad", i))
		if err := s.Lab.Start(t.Context(), node); err != nil {
			t.Fatal(err)
		}
	}
	for i := 1; i <= 3; i++ {
		file := filepath.Join(s.Lab.Node(i).Dir, "Nodefile")
		text, err := os.ReadFile(file)
		edited := strings.Replace(string(text), "node {\n", "node {\ningress_address "+entry+" "+entry6+"\n", 1)
		if err := errors.Join(err, os.WriteFile(file, []byte(edited), 0o644)); err != nil {
			t.Fatal(err)
		}
		start(i)
	}
	if err := s.Lab.WaitConverged(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i := 1; i <= 3; i++ {
		s.Workload(i, fmt.Sprint("w", i), fmt.Sprintf("--label app=web --label at=node%d", i)).Serve(8080)
	}
	s.Run("node1", "nodectl service add web --port 80:8080 --select app=web --address "+external+" --announce")
	s.Host("pc", "192.168.1.50").Run("ip address add 2001:db8:1::50/64 dev eth0 nodad")
	const pc = "ip netns exec pc "
	// settled waits until each node knows that all three can serve, however long the news takes.
	settled := func() {
		t.Helper()
		for _, node := range []string{"node1", "node2", "node3"} {
			s.Until(node, "nodectl ingress ls", `^/ +web\.default +3/3`)
			s.Until(node, "nodectl status", entry+` at node\d \(2 on standby\)`, entry6+` at node\d \(2 on standby\)`)
		}
	}
	settled()
	urls := []string{"http://" + entry + "/", "http://[" + entry6 + "]/", "http://" + external + "/" + oneRequest}
	for _, url := range urls {
		s.Until(scenario.Machine, pc+"curl -sS -m 20 "+url, "saw")
	}
	load := s.Start(scenario.Machine, pc+"env '"+loadEnv+"="+strings.Join(urls, " ")+"' "+pauseEnv+"=20ms "+os.Args[0])
	s.Eventually("answers", time.Minute, func() error { return contains(load.Output(), "saw") })

	// Each address moves at least once, whichever servers have them (metallb/metallb#494).
	for i := 1; i <= 3; i++ {
		node, other := s.Lab.Node(i).Name, s.Lab.Node(i%3+1).Name
		s.Want(s.Run(node, "nodectl node drain"), "^"+node+" is drained and idle$")
		s.Until(node, "nodectl status", "^drained since ", "0 of 3 external addresses announced here")
		s.Until(other, "nodectl service show web", "draining.* "+node+" is drained")

		s.Run(scenario.Machine, "nodectl lab cut "+node)
		if err := s.Lab.Kill(t.Context(), node, unix.SIGKILL); err != nil {
			t.Fatal(err)
		}
		s.Run(node, "nft flush ruleset")
		view, err := s.Lab.View(node)
		if err == nil {
			err = netns.In(view.Netns, func() error { return netlink.ConntrackTableFlush(netlink.ConntrackTable) })
		}
		if err != nil {
			t.Fatal(err)
		}
		if i == 1 { // the others may be back before they are missed
			s.Until(other, "nodectl peers", "^"+node+" +dead .*drained")
			s.Want(s.Run(other, "nodectl node drain "+node), "^"+node+" is drained, and dead$")
		}
		s.Run(scenario.Machine, "nodectl lab heal "+node)
		start(i)
		s.Until(node, "nodectl peers", "^"+other+" +alive")
		s.Until(other, "nodectl peers", "^"+node+" +alive .*drained")
		s.Want(s.Run(other, "nodectl node drain --undo "+node), "^"+node+" is in service$")
		settled()
	}
	out := load.Stop()
	s.Want(out, `^[1-9]\d* requests, 0 failed$`)
	t.Log(out)

	// Connections outlive the move of their address, and the drain waits for them.
	for i, addr := range []string{entry, entry6, external} {
		out := s.Until("node1", "nodectl status", entry+" at node", entry6+" at node") +
			s.Until("node1", "nodectl service show web", external+" announced by node")
		holder, moved := s.Match(out, addr+` (?:at|announced by) (node\d)`), fmt.Sprint("moved", i)
		slow := s.Start(scenario.Machine, pc+`bash -c 'exec 3<>/dev/tcp/`+addr+`/80
			printf "GET / HTTP/1.1\r\nHost: a\r\n\r\n" >&3; grep -m1 saw <&3
			until [ -e `+moved+` ]; do sleep 0.1; done
			printf "GET / HTTP/1.1\r\nHost: a\r\n\r\n" >&3; sed "s/saw/again/; /again/q" <&3'`)
		printed := func(p *scenario.Process, pattern string) {
			t.Helper()
			s.Eventually(pattern, time.Minute, func() error {
				if out := p.Output(); !regexp.MustCompile(pattern).MatchString(out) {
					return errors.New(out)
				}
				return nil
			})
		}
		printed(slow, "saw")
		s.Want(s.Fail(holder, "nodectl node drain --timeout 1ms"), "not done within 1ms; "+holder+" stays drained")
		drain := s.Start(holder, "nodectl node drain")
		printed(drain, `for \(address `+addr+`: 1 connection left\)([^(]*\(backend [^)]*\))?\n`) // and for nothing else
		s.Want(drain.Interrupt(), "interrupted; "+holder+" stays drained")
		s.File(moved, "")
		printed(slow, "again")
		if addr != external {
			s.Want(slow.Output(), "Connection: close")
		}
		s.Run(holder, "nodectl node drain --undo")
		settled()
	}

	// A deadline resets an idle connection to an address that has moved.
	holder := s.Match(s.Until("node1", "nodectl status", entry+" at node"), entry+` at (node\d)`)
	idle := s.Start(scenario.Machine, pc+`bash -c 'exec 3<>/dev/tcp/`+entry+`/80
		printf "GET / HTTP/1.1\r\nHost: a\r\n\r\n" >&3; cat <&3'`)
	s.Eventually("a response", time.Minute, func() error { return contains(idle.Output(), "saw") })
	s.Want(s.Run(holder, "nodectl node drain --deadline 3s"), "is drained and idle$")
	s.Eventually("a reset", time.Minute, func() error { return contains(idle.Output(), "reset by peer") })
	s.Run(holder, "nodectl node drain --undo")
	settled()

	// The last backend of a service stays.
	s.Run("node1", "nodectl service add single --port 80:8080 --select at=node1")
	s.Until("node1", "nodectl service ls", `^single\.default .* 1/1`)
	s.Want(s.Fail("node1", "nodectl node drain"), `^keeps +backend w1 of single\.default `, "--force")
	s.Run("node1", "nodectl node drain --force")
	s.Want(s.Run("node1", "nodectl service ls"), `^single\.default .* 1/1`)
}
