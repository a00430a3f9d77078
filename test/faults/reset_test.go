package faults

import (
	"errors"
	"fmt"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/scenario"
)

// TestClientsOfWhatIsGone: when a service is removed or a workload detached,
// its clients get a reset, wherever they are. None waits until TCP gives up.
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
}
