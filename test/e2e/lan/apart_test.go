package lan

import (
	"fmt"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestLANsStayApart: a node routes between two of its LANs only if they are peers, also in an open cluster. It remains
// their gateway to the internet.
func TestLANsStayApart(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: "network pods 10.244.0.0/16 fd00:10:244::/112\n"})
	s.Run("node1", "nodectl trust open")
	for i, name := range []string{"home", "guests", "office"} {
		s.Netns(name)
		s.Shell("node1", fmt.Sprintf(`ip link add br-%[1]s up type bridge
			ip link add to-%[1]s up master br-%[1]s type veth peer name eth0 netns %[1]s; ip -n %[1]s link set eth0 up
			ip address add 10.1.%[2]d.1/24 dev br-%[1]s; ip address add 2001:db8:%[2]d::1/64 dev br-%[1]s nodad
			ip -n %[1]s address add 10.1.%[2]d.2/24 dev eth0; ip -n %[1]s address add 2001:db8:%[2]d::2/64 dev eth0 nodad
			ip -n %[1]s route add default via 10.1.%[2]d.1; ip -n %[1]s route add default via 2001:db8:%[2]d::1
			nodectl network add %[1]s 10.1.%[2]d.0/24 --bridge br-%[1]s --range 10.1.%[2]d.100-10.1.%[2]d.199 %[3]s`,
			name, i+1, map[string]string{"office": "--peer home"}[name]))
	}
	s.Run("router", "ip route add 10.1.0.0/16 via 192.168.1.11")
	s.Run("outside", "ip route replace 10.1.0.0/16 via 203.0.113.1")
	ping := func(from, to string) string { return "ip netns exec " + from + " ping -c1 -W1 " + to }
	s.Until(scenario.Machine, ping("guests", "203.0.113.10"))
	s.Until(scenario.Machine, ping("guests", "2001:db8:2::1"))
	s.Until("node1", "nodectl status", `^overlay +ok`)
	for _, home := range []string{"10.1.1.2", "2001:db8:1::2"} {
		s.Until(scenario.Machine, ping("office", home))
		s.Fail(scenario.Machine, ping("guests", home))
	}
	s.Until(scenario.Machine, ping("home", "10.1.3.2"))
	s.Fail(scenario.Machine, ping("home", "10.1.2.2"))

	t.Log("also at an unassigned address of the workloads' range")
	s.Shell("node1", `ip -n home address add 10.244.200.5 dev eth0; ip route add 10.244.200.5 via 10.1.1.2`)
	s.Until("node1", "ping -c1 -W1 10.244.200.5")
	s.Fail(scenario.Machine, ping("guests", "10.244.200.5"))
}
