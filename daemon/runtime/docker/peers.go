package docker

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"nodenet/daemon/runtime/setup"
	"nodenet/internal/base/netns"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
)

// A container that joins routes its network's range and the service range to the node, which passes only assigned
// addresses. This file finds the outside machines that it loses by that.

// Outside is what that takes of the daemon.
type Outside struct {
	// Hides reports whether the containers on a network do not reach an address, although the host does.
	Hides func(*spec.Network, netip.Addr) bool
	// Peers returns the outside machines in the ranges to which the host passes connections now.
	Peers func() map[netip.Addr]bool
	// Connections lists the established ones of TCP in the calling thread's network namespace.
	Connections func(yield func(local, peer netip.AddrPort)) error
}

// parseAddrs omits what is no address.
func parseAddrs(texts []string) (addrs []netip.Addr) {
	for _, text := range texts {
		if a, err := netip.ParseAddr(text); err == nil {
			addrs = append(addrs, a.Unmap())
		}
	}
	return addrs
}

// defaultServers returns the name servers that a container without --dns queries from its own network namespace.
// After the setup, the node queries them instead.
func (d *Docker) defaultServers() []netip.Addr {
	servers := setup.DockerDNS("/")
	if slices.Contains(servers, d.Config.ServiceRange.DNS) {
		return nil
	}
	return servers
}

// checkPeers refuses a container that would lose its name server, or a TCP connection with an outside machine.
func (a *adoption) checkPeers(ctx context.Context, c *container) error {
	hidden := func(peer netip.Addr) bool { return a.outside.Hides(a.network, peer) }
	const loss = "%s is an outside address in the cluster's ranges, which containers on %s do not reach: give it another one first"
	servers := parseAddrs(c.HostConfig.DNS)
	if len(servers) == 0 {
		servers = a.defaultServers
	}
	if i := slices.IndexFunc(servers, hidden); i >= 0 {
		return fmt.Errorf("its name server "+loss, servers[i], a.network.Name)
	}
	// An idle socket outlasts a removed VIP or workload, so an unassigned address alone is no outside machine.
	outsidePeers := sync.OnceValue(a.outside.Peers)
	for _, e := range a.outside.tcpEnds(c.State.Pid) {
		if hidden(e.peer) && (outsidePeers()[e.peer] || a.bypassesHost(ctx, c, e.local)) {
			return fmt.Errorf("its peer "+loss, e.peer, a.network.Name)
		}
	}
	return nil
}

// bypassesHost reports whether a container has an address on a network whose connections the host does not track.
func (a *adoption) bypassesHost(ctx context.Context, c *container, local netip.Addr) bool {
	for name, n := range c.NetworkSettings.Networks {
		if slices.Contains(parseAddrs([]string{n.IPAddress, n.GlobalIPv6Address}), local) {
			var nw dockerNetwork
			err := a.client.call(ctx, http.MethodGet, "/networks/"+name, nil, nil, &nw)
			return err != nil || nw.Driver == "macvlan" || nw.Driver == "ipvlan" // after an error, it may be either
		}
	}
	return false
}

// ends are the addresses of a connection.
type ends struct{ local, peer netip.Addr }

// tcpEnds returns those of the established connections in the network namespace of a process.
func (o Outside) tcpEnds(pid int) (list []ends) {
	_ = netns.In(fmt.Sprintf("/proc/%d/ns/net", pid), func() error { // a container that has ended has none
		return o.Connections(func(local, peer netip.AddrPort) {
			list = append(list, ends{local.Addr().Unmap(), peer.Addr()})
		})
	})
	return list
}

// reportHiddenServers names the containers that have joined by other means than `adopt`, and lost a name server.
func (d *Docker) reportHiddenServers(r *health.Report) {
	attached := d.containers.attached()
	if len(attached) == 0 {
		return
	}
	sn := d.Store.Snapshot()
	servers := d.containers.directory.nameServers(d.defaultServers())
	for _, e := range attached {
		nw, ok := d.Network(sn, e.Network)
		for _, server := range servers[spec.AttachmentID(e.ID)] {
			if ok && d.Outside.Hides(nw, server) {
				text := fmt.Sprintf("container %s does not reach its name server %s, an outside address in the cluster's ranges",
					e.Title(), server)
				r.Add(serverHidden, e.Title(), text, "give it another name server, or disconnect it from "+nw.Name)
			}
		}
	}
}

// reportDeniedServers names the containers whose egress policy denies all their servers of --dns.
func (d *Docker) reportDeniedServers(r *health.Report) {
	v := d.Store.Snapshot().View()
	if len(v.Policies) == 0 {
		return
	}
	own := d.containers.directory.nameServers(nil)
	for _, e := range d.containers.attached() {
		servers := own[spec.AttachmentID(e.ID)]
		isolation := v.IsolationOf(e, spec.Egress)
		isAllowed := func(server netip.Addr) bool {
			flow := state.PolicyFlow{Peer: server, Protocol: unix.IPPROTO_UDP, Port: 53}
			if at := v.EndpointsAt(server); len(at) > 0 {
				flow.PeerWorkload = at[0]
				flow.Destination = at[0]
			}
			// A VIP is judged by its backends, and the resolver's address not at all.
			return server.IsLoopback() || d.Config.ServiceRange.Prefix.Contains(server) || isolation.StoredAllow(&flow, spec.Egress)
		}
		if len(servers) > 0 && len(isolation.Stored) > 0 && !slices.ContainsFunc(servers, isAllowed) {
			text := fmt.Sprintf("policy %s denies container %s its name server %s, so public names fail there",
				isolation.Stored[0].FullName(), e.Title(), servers[0])
			r.Add(serverDenied, e.Title(), text, "allow port 53 of that server in the policy, or remove --dns from the container")
		}
	}
}

var serverDenied = health.Warning("name-server-denied")

var serverHidden = health.Warning("name-server-hidden")
