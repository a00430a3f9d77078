package hostfw

import (
	"net/netip"
	"testing"

	"nodenet/test/harness/needs"
)

func TestLegacyDrops(t *testing.T) {
	needs.Program(t, "iptables-legacy")
	const docker = "iptables-legacy -P FORWARD DROP; iptables-legacy -A FORWARD -i docker0 -j ACCEPT; " +
		"iptables-legacy -A FORWARD -m conntrack --ctstate ESTABLISHED -j ACCEPT; iptables-legacy -N DOCKER-USER; "
	const dropped, passed = "dropped", "passed"
	for name, c := range map[string]struct{ script, want string }{
		"no table":               {"true", passed},
		"another hook":           {"iptables-legacy -P INPUT DROP", passed},
		"REJECT at the end":      {"iptables-legacy -A FORWARD -j REJECT --reject-with icmp-host-prohibited", dropped},
		"DROP at the end":        {"iptables-legacy -A FORWARD -j DROP", dropped},
		"REJECT of one client":   {"iptables-legacy -A FORWARD -s 192.0.2.1 -j REJECT", passed},
		"REJECT in another hook": {"iptables-legacy -A INPUT -j REJECT", passed},
		"Docker":                 {docker, dropped},
		"the fix":                {docker + legacyForward.fix(passRules([]string{"nn-pods", "nv-pods"}, nil)), passed},
		"bridges alone":          {docker + "iptables-legacy -A DOCKER-USER -i nn-+ -j ACCEPT", dropped},
		"a rule for the range":   {docker + "iptables-legacy -A FORWARD -d 10.0.0.0/8 -j ACCEPT", passed},
		"one for another range":  {docker + "iptables-legacy -A FORWARD -s 172.17.0.0/16 -j ACCEPT", dropped},
		"a rule for all packets": {docker + "iptables-legacy -A FORWARD -j ACCEPT", passed},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSpace(t)
			s.run("", "sh", "-ec", c.script)
			got, err := s.kernel().forwardDrops(Devices{Bridges: []string{"nn-pods"}, Tunnels: []string{"nv-pods"},
				Ranges: []netip.Prefix{pfx("10.244.0.0/16")}})
			if err != nil || (len(got) > 0) != (c.want == dropped) {
				t.Errorf("drops: %v, %v; want packets to be %s", got, err, c.want)
			}
		})
	}
}
