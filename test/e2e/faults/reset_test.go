package faults

import (
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestClientsOfWhatIsGone: when a service is removed or a workload detached,
// or its server fails, its clients get a reset, wherever they are. None waits until TCP gives up.
func TestClientsOfWhatIsGone(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pinned})
	for i, name := range []string{"near", "far"} {
		s.Workload(i+1, name, "")
	}
	s.Workload(1, "web", "--label app=web --publish 8700:7000")
	echo(t, "/run/netns/web", 7000)
	at := func(where string) string {
		v, err := s.Lab.View(where)
		must(t, err)
		return v.Netns
	}
	clients := func(service, vip string, port int) (flows []*flow) {
		s.Run("node1", fmt.Sprintf("nodectl service add %s --vip %s --port 7000 --select app=web --node-port %d", service, vip, port))
		for i := 1; i <= 2; i++ {
			s.Eventually("the workload is a backend", soon, func() error { return backends(t, s, i, service, 1) })
		}
		for name, from := range map[string]string{"sibling": "/run/netns/near", "workload of another node": "/run/netns/far",
			"its node": at("node1"), "another node": at("node2")} {
			flows = append(flows, startFlow(t, name, from, "tcp4", vip+":7000"))
		}
		return append(flows, startFlow(t, "outside", at("outside"), "tcp4", fmt.Sprintf("192.168.1.12:%d", port)))
	}
	end := func(flows []*flow) {
		t.Helper()
		for _, f := range flows {
			s.Eventually(f.name+" gets a reset", soon, func() error {
				if err := f.seen().err; !errors.Is(err, unix.ECONNRESET) && !errors.Is(err, unix.EPIPE) {
					return fmt.Errorf("%v", err)
				}
				return nil
			})
		}
	}
	removed, stays := clients("removed", "10.96.1.1", 30701), clients("web", "10.96.1.2", 30702)
	s.Run("node1", "nodectl service rm removed")
	end(removed)
	for _, f := range stays {
		if err := f.seen().err; err != nil {
			t.Errorf("%s: %v: its service stays", f.name, err)
		}
	}
	stays = append(stays, startFlow(t, "published port", at("outside"), "tcp4", "192.168.1.11:8700"))
	s.Run("node1", "nodectl detach web")
	end(stays)

	// The daemon alone dies: the backend gets no new connections, and its open connections go on.
	s.Workload(1, "last", "--label app=web")
	echo(t, "/run/netns/last", 7000)
	s.Eventually("the workload is a backend", soon, func() error { return backends(t, s, 2, "web", 1) })
	var busy []*flow
	idle := map[string]net.Conn{}
	for name, c := range map[string]struct{ from, to string }{
		"workload": {"/run/netns/far", "10.96.1.2:7000"}, "node": {at("node2"), "10.96.1.2:7000"},
		"outside": {at("outside"), "192.168.1.12:30702"},
	} {
		busy = append(busy, startFlow(t, name, c.from, "tcp4", c.to))
		must(t, inNetns(c.from, func() (err error) {
			idle[name], err = (&net.Dialer{Timeout: soon, KeepAlive: -1}).Dial("tcp4", c.to)
			return err
		}))
		defer idle[name].Close()
	}
	s.Workload(2, "spare", "--label app=web")
	s.Eventually("there is another backend", soon, func() error { return backends(t, s, 2, "web", 2) })
	s.Shell("node1", `nft 'add table inet asked; add chain inet asked dns { type filter hook input priority 0; }
add rule inet asked dns tcp dport 53 counter'`)
	kill(t, s, "node1", unix.SIGKILL)
	s.Eventually("the backend is withdrawn", time.Minute, func() error { return backends(t, s, 2, "web", 1) })
	s.Until("node1", "nft list table inet asked", `counter packets ([2-9]|\d\d)`) // node2 has asked twice
	for _, f := range busy {
		if err := f.seen().err; err != nil {
			t.Errorf("%s: %v: the backend still answers", f.name, err)
		}
	}

	// Now the server fails.
	s.Run("node1", "ip link set eth0 down")
	end(busy)
	for name, c := range idle {
		must(t, c.SetReadDeadline(time.Now().Add(soon)))
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
			t.Errorf("%s, waiting for a reply: %v, want a reset", name, err)
		}
	}
}
