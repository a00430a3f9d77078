package overlay

import (
	"fmt"
	"maps"
	"slices"

	"nodenet/internal/base/rtnl"
	"nodenet/overlay/host"
	"nodenet/overlay/link"
)

// IPv4 forwards a packet only if the link by which it came in has its own switch on. Turning ip_forward on sets all
// of them, but network managers and hardening scripts turn single ones off afterwards. nodenet turns those of its own
// links on again. The switch of a card is the administrator's, so `status` names it.

func forwardingOf(dev string) Sysctl {
	return Sysctl{Path: "net/ipv4/conf/" + dev + "/forwarding", Value: "1", Dev: dev}
}

// Switches are settings of the host that matter although the plan may lack them.
type Switches struct {
	IPv4, IPv6  bool // those of leftToOthers
	NoRedirects bool
}

// observeForwarding notes the links that do not forward although the host does. It needs obs.Links and obs.Sysctls.
func observeForwarding(p *Plan, obs *Observed) {
	obs.Switches = Switches{IPv4: isOn(host.Forwarding4), IPv6: isOn(host.DefaultForwarding6), NoRedirects: !isOn(acceptRedirects)}
	if obs.Sysctls[host.Forwarding6] == "1" && slices.ContainsFunc(p.Sysctls, func(s Sysctl) bool { return s.Keep != "" }) {
		for _, l := range p.Links {
			if readSysctl(fmt.Sprintf(forwarding, l.Name)) == "0" {
				obs.NotRouters = append(obs.NotRouters, l.Name)
			}
		}
	}
	if obs.Sysctls[host.Forwarding4] != "1" && obs.Sysctls[host.DefaultForwarding4] != "1" {
		return
	}
	names := map[string]bool{p.underlay: true}
	for _, n := range p.Networks {
		names[n.Device] = true
	}
	for _, l := range p.Links {
		names[l.Name] = true
	}
	delete(names, "")
	for _, name := range slices.Sorted(maps.Keys(names)) {
		// A link that cannot be read is gone, or not made yet.
		if readSysctl(forwardingOf(name).Path) == "0" {
			obs.NotForwarding = append(obs.NotForwarding, name)
		}
	}
}

func (p *Plan) makes(name string) bool {
	return slices.ContainsFunc(p.Links, func(l link.Link) bool { return l.Name == name })
}

// forwarding turns forwarding on for our links.
func (d *differ) forwarding() {
	var off []Sysctl
	for _, name := range d.obs.NotForwarding {
		off = append(off, forwardingOf(name))
	}
	for _, name := range d.obs.NotRouters {
		off = append(off, Sysctl{Path: fmt.Sprintf(forwarding, name), Value: "1", Dev: name})
	}
	for _, s := range off {
		if d.p.makes(s.Dev) && !d.gone[s.Dev] {
			d.plus("sysctl", "sysctl -w "+s.spec(), func(k Kernel) error { return k.SetSysctl(s) })
		}
	}
}

// forwardingProblems names the links of the host that do not forward.
func forwardingProblems(p *Plan, obs *Observed) (out []Problem) {
	for _, name := range obs.NotForwarding {
		if !p.makes(name) {
			out = append(out, Problem{
				Text: fmt.Sprintf("forwarding is off on %s: what comes in there does not reach workloads", name),
				// With slashes, since the name may have dots.
				Fix: fmt.Sprintf("sysctl -w %s=1 (and correct the setting in /etc/sysctl.d or in the network manager)",
					forwardingOf(name).Path),
			})
		}
	}
	return out
}

// changesSetting reports whether an RTM_NEWNETCONF tells of a changed sysctl, such as forwarding or rp_filter. Such an
// event has the link's index and one value. That of a new link has all values.
func changesSetting(netconf []byte) bool {
	const header = 4 // struct netconfmsg, aligned
	attributes := 0
	for range rtnl.Attributes(netconf[header:]) {
		attributes++
	}
	return attributes == 2
}
