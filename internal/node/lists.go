package node

import (
	"cmp"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/overlay"
	"nodenet/spec"
)

// endpoints lists the workloads of all nodes. Those that plugged themselves into a bridge of
// this node are among the guests.
func endpoints(v *state.View, guests []overlay.Guest) []api.Endpoint {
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
			HostIf: cmp.Or(e.HostIf, ports[e.MAC]), Netns: e.Netns, Interface: e.IfName, Created: spec.Time(e.Created), Ports: e.Ports,
			Names: e.Names(),
		})
	}
	return out
}

// routes completes the list of the overlay, which has the IDs of nodes.
func routes(v *state.View, list []api.Route) []api.Route {
	for i := range list {
		r := &list[i]
		if nv := v.NodeByID(cmp.Or(state.NodeID(r.Node), v.Self)); nv != nil {
			r.Node, r.State = nv.Name, nv.State.String()
		}
	}
	return list
}

// networkList lists the networks that this node knows.
func networkList(sn *state.Snapshot) []spec.Network {
	out := []spec.Network{}
	for _, nw := range sn.View().Networks {
		out = append(out, nw.Network)
	}
	return out
}
