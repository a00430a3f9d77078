// Package clock steps the real clock, so it has a virtual machine to itself.
package clock

import (
	"fmt"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) { scenario.MainVM(m) }

// TestSystemClockSteps does what NTP does after a power cut, in both directions.
func TestSystemClockSteps(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	step := func(d time.Duration) { s.Run(scenario.Machine, fmt.Sprintf("date -s @%d", time.Now().Add(d).Unix())) }
	s.Shell("node1", `set -e; nodectl network add vms --dhcp --dhcp-lease 12h; nodectl name add ads.example 192.0.2.7
		nodectl dns group add kids tablet; nodectl dns block ads.example --group kids`)
	s.Netns("tablet")
	s.Until("node1", "ip link show nn-vms")
	s.Shell("node1", "ip link add tablet up master nn-vms type veth peer name eth0 netns tablet; ip -n tablet link set eth0 up")
	addr := s.Match(s.Run(scenario.Machine, "ip netns exec tablet busybox udhcpc -fqn -t 120 -T 1 -s /bin/true -x hostname:tablet"),
		`lease of (\S+) obtained`)
	filtered := func() { s.Until("node1", "nodectl dns trace ads.example. --from "+addr, `0\.0\.0\.0`) }
	filtered()

	s.Run("node1", "nodectl dns pause 1h")
	step(14 * time.Hour)
	s.Until("node1", "nodectl lease ls", addr+` .*tablet.* 11h`)
	filtered()

	s.Run("node1", "nodectl dns pause 1h")
	s.Shell("node1", "set -e; nodectl dns allow ads.example --group kids; nodectl dns block ads.example --group kids")
	step(-14 * time.Hour)
	filtered()
	s.Run("node1", "nodectl dns allow ads.example --group kids") // replaces a record of the future
	s.Until("node1", "nodectl dns trace ads.example. --from "+addr, `192\.0\.2\.7`)
}
