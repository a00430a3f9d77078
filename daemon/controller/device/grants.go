package device

import (
	"fmt"
	"net/netip"
	"slices"

	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/spec"
)

// grantsFor checks the grants of a request, and names a node at the site of each LAN.
func grantsFor(v *state.View, device string, g spec.DeviceGrants) (spec.DeviceGrants, error) {
	if err := g.Check(); err != nil {
		return g, err
	}
	if g.Any() && v.NetworkOf(&state.Device{Grants: g}) == nil {
		return g, fmt.Errorf("its packets need a routed network between the nodes: add one with `nodectl network add`")
	}
	if g.ExitNode != "" && v.NodeCalled(g.ExitNode) == nil {
		return g, fmt.Errorf("exit node %q is no member of the cluster: `nodectl node ls` lists them", g.ExitNode)
	}
	g.LANs = keepSites(v, v.Device(device), g.LANs)
	for i := range g.LANs {
		lan := &g.LANs[i]
		site := v.SiteOf(lan.Prefix, lan.Via)
		switch {
		case lan.Via != "" && site.Problem != "":
			return g, fmt.Errorf("lan %s: %s: `nodectl node ls` lists them", lan, site.Problem)
		case lan.Via != "":
		case site.Problem != "":
			return g, fmt.Errorf("lan %s: %s: name a node at its site, as in %[1]s@%[3]s", lan, site.Problem, site.Members[0].Name)
		case len(site.Members) == 0:
			return g, fmt.Errorf("lan %s: no node is on it: name one that has a route there, as in %[1]s@NODE", lan)
		default:
			lan.Via = site.Anchor()
		}
	}
	return g, nil
}

// pinOps ties the grants of a command to their nodes. A grant that only keeps the site that it had keeps its pin.
func pinOps(v *state.View, d *state.Device, typed spec.DeviceGrants) (ops []state.Op) {
	for _, ref := range state.GrantRefs(d.Name, d.Grants) {
		if _, pinned := v.Pins[ref.Key()]; !pinned || slices.Contains(state.GrantRefs(d.Name, typed), ref) {
			ops = append(ops, v.Repin(ref)...)
		}
	}
	return ops
}

// transitFor returns state.Device.Transit. A device keeps the one that it has. Networks of Nodefiles come first, because
// those of commands and Compose projects come and go.
func transitFor(v *state.View, d *state.Device) string {
	if len(d.Networks) > 0 {
		return ""
	}
	var names []string
	if old := v.Device(d.Name); old != nil {
		names = slices.Concat(old.Networks, []string{old.Transit})
	}
	for i := range v.Networks {
		if !v.Networks[i].OfCluster() {
			names = append(names, v.Networks[i].Name)
		}
	}
	if by := v.NetworkOf(&state.Device{Networks: names, Grants: d.Grants}); by != nil {
		return by.Name
	}
	return ""
}

// grantWarnings names the grants that give nothing, or probably not what was meant.
func grantWarnings(v *state.View, d *state.Device) (warnings []string) {
	for _, lan := range d.Grants.LANs {
		site, attached := v.SiteOf(lan.Prefix, lan.Via), v.SiteOf(lan.Prefix, "").Members
		if len(attached) > 0 && !slices.ContainsFunc(attached, func(n *state.NodeView) bool { return site.Has(n.ID) }) {
			warnings = append(warnings, fmt.Sprintf("lan %s: %s is not on that LAN, and sends the packets to its router; "+
				"for the LAN of %s, write %s@%[3]s", lan, lan.Via, attached[0].Name, spec.Text(lan.Prefix)))
		}
		for _, n := range site.Members {
			if lan.Prefix.IsSingleIP() && slices.Contains(n.HostAddrs(), lan.Prefix.Addr()) && len(d.Grants.HostPorts) == 0 {
				warnings = append(warnings, fmt.Sprintf("lan %s is node %s: its ports need --host-port too", lan, n.Name))
			}
		}
	}
	for _, p := range v.NodeByID(d.Node).ListenPorts() {
		if slices.Contains(d.Grants.HostPorts, spec.PolicyPort{Protocol: p.Protocol, First: p.Port, Last: p.Port}) {
			warnings = append(warnings, fmt.Sprintf("host port %d/%s stays closed: nodes use it among themselves", p.Port, p.Protocol))
		}
	}
	return warnings
}

// keepSites returns LANs with the nodes that a stored device has for them, where they name none. old may be nil.
func keepSites(v *state.View, old *state.DeviceView, lans []spec.SitePrefix) []spec.SitePrefix {
	lans = slices.Clone(lans)
	for i := 0; old != nil && i < len(lans); i++ {
		for _, had := range old.Grants.LANs {
			if lans[i].Via == "" && had.Prefix == lans[i].Prefix {
				lans[i].Via = had.Via
				if n := v.NodeOf(state.LANRef(old.Name, had)); had.Via != "" && n != nil {
					lans[i].Via = n.Name
				}
			}
		}
	}
	return lans
}

// withGrants adds what a device routes into its tunnel for its grants.
func withGrants(v *state.View, d *state.Device, allowed []netip.Prefix) []netip.Prefix {
	if d.Grants.Exits() { // IPv6 too, or it would pass beside the tunnel
		return []netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)}
	}
	var more []netip.Prefix
	if by := v.NetworkOf(d); by != nil && len(d.Grants.HostPorts) > 0 {
		more = by.Ranges()
	}
	for _, lan := range d.Grants.LANs {
		more = append(more, lan.Prefix)
	}
	for _, p := range more {
		if p.Addr().Is4() && !access.Set(allowed).ContainsPrefix(p) {
			allowed = append(allowed, p)
		}
	}
	return allowed
}

// grantProblem returns why a grant of a device is not in force; empty: all are.
func grantProblem(v *state.View, d *state.DeviceView) string {
	if by := v.NetworkOf(d.Device); d.Problem == "" && d.Transit != "" && len(d.Grants.HostPorts) > 0 && !d.Grants.Exits() &&
		(by == nil || by.Name != d.Transit) {
		return "host_port is not in force: its configuration has network " + d.Transit + ", which is gone or closed"
	}
	for _, r := range d.Routes {
		if r.Problem != "" {
			return r.Name + " is not in force: " + r.Problem
		}
	}
	return ""
}
