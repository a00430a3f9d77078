// Package inventory turns the view, and what components observe, into the lists that commands print.
package inventory

import (
	"cmp"
	"fmt"
	"net/netip"

	"nodenet/api"
	"nodenet/internal/paths/neighbor"
	"nodenet/internal/state"
	"nodenet/lb/announce"
	"nodenet/overlay"
	"nodenet/spec"
)

// Endpoints lists the workloads of all nodes. Those that plugged themselves into a bridge of
// this node are among the guests.
func Endpoints(v *state.View, guests []overlay.Guest) []api.Endpoint {
	out := []api.Endpoint{}
	ports := map[string]string{}
	for _, g := range guests {
		for _, mac := range g.MACs {
			ports[mac] = g.Name
		}
	}
	for e := range v.Endpoints() {
		out = append(out, api.Endpoint{
			ID: e.ID, Node: v.NodeName(e.Owner), Network: e.Network, Namespace: e.Namespace, Name: e.Name, Addrs: e.Addrs,
			MAC: e.MAC, Kind: e.Kind, Ready: e.Ready && e.Why == "", Serving: e.Serving, Labels: e.Labels,
			HostIf: cmp.Or(e.HostIf, ports[e.MAC]), Netns: e.Netns, Interface: e.IfName,
			Created: spec.Time(e.Created), Ports: e.Ports, Names: e.Names(),
		})
	}
	return out
}

// Routes completes the list of the overlay, which has the IDs of nodes.
func Routes(v *state.View, list []api.Route) []api.Route {
	for i := range list {
		r := &list[i]
		if nv := v.NodeByID(cmp.Or(state.NodeID(r.Node), v.Self)); nv != nil {
			r.Node, r.State = nv.Name, nv.State.String()
		}
	}
	return list
}

// Networks lists the networks that this node knows, as they were declared: encryption changes the overlay in use.
func Networks(sn *state.Snapshot) []spec.Network {
	out := []spec.Network{}
	v := sn.View()
	for _, nw := range v.Networks {
		id := state.ID{Class: state.Owner, Kind: state.KindNetwork, Owner: v.Self, Key: nw.Name}
		if own, ok := state.Lookup[spec.Network](sn, id); ok && nw.Phase != state.PhaseOff {
			nw.Overlay, nw.TunnelID, nw.Port = own.Overlay, own.TunnelID, own.Port
		}
		out = append(out, nw.Network)
	}
	return out
}

// RouteTo describes this node's route to an address of a network.
func RouteTo(routes []api.Route, network string, a netip.Addr) string {
	text := ""
	for _, r := range routes {
		if r.Network != network || !r.Prefix.Contains(a) {
			continue
		}
		text = fmt.Sprintf("%s via %s dev %s", r.Prefix, r.Via, r.Device)
		if r.NextHop.IsValid() {
			text = fmt.Sprintf("%s via %s %s dev %s", r.Prefix, r.Via, r.NextHop, r.Device)
		}
		if !r.InKernel {
			text += ", MISSING in the kernel"
		}
	}
	return text
}

// Announcements returns for each external address which node answers for it.
func Announcements(v *state.View, addrs []announce.AddressStatus) map[netip.Addr]api.Announcement {
	out := map[netip.Addr]api.Announcement{}
	for _, a := range addrs {
		x := api.Announcement{Addr: a.Addr, Node: a.Name, Here: a.Mine, State: a.State, Device: a.Link,
			Problem: a.Trouble()}
		if a.Mine && a.MAC != (neighbor.MAC{}) {
			x.MAC = a.MAC.String()
		}
		if a.To != "" {
			x.To = v.NodeName(a.To)
		}
		out[a.Addr] = x
	}
	return out
}
