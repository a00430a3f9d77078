package scenario

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
)

// FlowCache brings up a lab with an overlay, and follows one busy connection through all that turns the flow cache
// on and off. A kernel with flowtables uses both, so two packages of tests call it.
func (s *Scenario) FlowCache(overlay string) {
	s.t.Helper()
	needs.Linux(s.t, 6, 6)
	s.Up(lab.Options{Nodes: 2, Nodefile: "network pods 10.244.0.0/16 {\n    overlay " + overlay + "\n}\n"})
	server, client := s.Workload(1, "server", "--label app=web"), s.Workload(2, "client", "")
	server.Serve(80)
	nft := func(rules string) { s.t.Helper(); s.Run("node1", "nft '"+rules+"'") }
	// The daemon takes a table of this name for no firewall.
	nft("table bridge nodenet-test { chain c { type filter hook prerouting priority 0; tcp sport 80 counter; }; }")
	// Only busy links get the cache. Each ping is 30 fragments, so that an emulated processor makes enough packets too.
	client.Start("ping -q -s 20000 -i 0.05 " + server.Addr)
	curl := client.Start("curl -s --rate 200/s -w connects=%{num_connects} http://" + server.Addr + "/?[1-9999999]")
	count := func() (answers, slow int) {
		slow, _ = strconv.Atoi(s.Match(s.Run("node1", "nft list table bridge nodenet-test"), `packets (\d+)`))
		return strings.Count(curl.Output(), " saw "), slow
	}
	cached := func(when string, want bool) {
		s.t.Helper()
		answers, slow := count()
		s.Eventually(fmt.Sprintf("%s, cached is %t", when, want), 3*time.Minute, func() error {
			nowAnswers, nowSlow := count()
			n, passed := nowAnswers-answers, nowSlow-slow
			if n >= 200 {
				answers, slow = nowAnswers, nowSlow
			}
			if n < 200 || (passed < n/2) != want {
				return fmt.Errorf("%d of %d answers passed the bridge", passed, n)
			}
			return nil
		})
		if n := strings.Count(curl.Output(), "connects=1"); n != 1 {
			s.t.Fatalf("%s: %d connections, want 1", when, n)
		}
	}
	cached("at first", true)
	s.Until("node1", "nodectl status", "flow cache on 2 links")

	nft("table bridge other { chain c { type filter hook forward priority 0; counter; }; }")
	cached("beside rules for frames", false)
	nft("delete table bridge other")
	cached("without them", true)

	if overlay == "vxlan" { // on a segment, these rules see no frames
		nft("table inet other { chain c { type filter hook forward priority 0; ct state invalid drop; }; }")
		cached("beside a firewall", true)
		nft("add rule inet other c ct mark set 1")
		cached("with a mark", false)
		nft("delete table inet other")
		cached("without the firewall", true)

		file := filepath.Join(s.Dir(), "policy")
		s.Shell(Machine, `printf 'policy web {\n select app=web\n ingress {\n port 81\n }\n}\n' >`+file)
		s.Run("node1", "nodectl policy add -f "+file)
		cached("with a policy", true)
		s.Run("node1", "nodectl policy rm web")
		cached("without the policy", true)
	}

	if err := s.Lab.Kill(s.t.Context(), "node1", unix.SIGKILL); err != nil {
		s.t.Fatal(err)
	}
	cached("without the daemon", false)
	s.Run(Machine, `sed -i '/^node {/a slow_path' `+filepath.Join(s.Lab.Node(1).Dir, "Nodefile"))
	if err := s.Lab.Start(s.t.Context(), "node1"); err != nil {
		s.t.Fatal(err)
	}
	cached("with slow_path", false)
	s.Reject(s.Run("node1", "nft list tables"), "nodenet-flows")
}
