package doctor

import (
	"strings"

	"nodenet/api"
	"nodenet/lb/hostfw"
)

// checkFirewalls lists the other firewalls and how nodenet lives with them. The line of
// lb shows when one drops workloads' packets.
func (x *exam) checkFirewalls() []api.Check {
	list, err := x.Firewalls()
	if err != nil {
		return []api.Check{skip("firewalls", "%v", err)}
	}
	return firewallChecks(list, hostfw.LegacyRules())
}

func firewallChecks(list []hostfw.FirewallState, legacy bool) []api.Check {
	var out []api.Check
	for _, f := range list {
		name := "firewall " + f.Name
		switch {
		case f.Error != "":
			detail, fix, found := strings.Cut(f.Error, ": run ")
			if fix = "run " + fix; !found {
				fix = "start it, or `nodectl firewall remove " + f.Name + "`"
			}
			out = append(out, finding(firewallAdvice, name, fix, "%s", detail))
		case f.On:
			out = append(out, ok(name, "integrated, %d rules", len(f.Rules)))
		case f.Found:
			out = append(out, ok(name,
				"is here and not integrated; needed if the lb line above shows that it drops workloads' packets"))
		}
	}
	if legacy {
		out = append(out, finding(firewallAdvice, "iptables-legacy",
			"see that `iptables-legacy -S FORWARD` lets nn-+ pass, or switch to iptables-nft",
			"this host has rules of iptables-legacy, of which nodenet checks only the policy of FORWARD"))
	}
	return out
}
