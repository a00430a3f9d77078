package docker

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"nodenet/internal/state"
	"nodenet/spec"
)

// On the host's network, a label's port may be anybody's: sshd's, the runtime's, or that of the next program to take
// it. This file decides whether connections to a port would reach a certain container.

// Sockets are those of the host; see sockets.Kernel.
type Sockets interface {
	// TCPListeners returns the addresses of the listening sockets, by inode.
	TCPListeners() (map[uint32][]netip.AddrPort, error)
	// OfContainer returns the inodes of the sockets that a container's processes hold. It is slow.
	OfContainer(id string) []uint32
}

// socketOwners remembers whether sockets are those of containers. The zero value is ready, and safe for concurrent use.
type socketOwners struct {
	mu    sync.Mutex
	known map[containerSocket]bool
}

type containerSocket struct {
	id    string
	inode uint32
}

func (o *socketOwners) owns(sockets Sockets, s containerSocket) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	owns, known := o.known[s]
	if known {
		return owns
	}
	if o.known == nil {
		o.known = map[containerSocket]bool{}
	}
	o.known[s] = slices.Contains(sockets.OfContainer(s.id), s.inode)
	return o.known[s]
}

// forgetClosed drops the sockets that no longer listen.
func (o *socketOwners) forgetClosed(listeners map[uint32][]netip.AddrPort) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.known, func(s containerSocket, _ bool) bool { return listeners[s.inode] == nil })
}

// hostPorts is the host at one moment.
type hostPorts struct {
	view      *state.View
	addrs     []netip.Addr // at which other nodes reach it, the best first
	listeners map[uint32][]netip.AddrPort
	err       error // why listeners is unknown
	owns      func(id string, inode uint32) bool
}

func (cs *containers) readHostPorts() *hostPorts {
	h := &cs.hosts
	sn := cs.Store.Snapshot()
	p := &hostPorts{view: sn.View(), addrs: nodeAddrs(sn), err: errors.New("the host's sockets cannot be read")}
	p.owns = func(id string, inode uint32) bool { return h.owners.owns(h.sockets, containerSocket{id, inode}) }
	if h.sockets != nil {
		p.listeners, p.err = h.sockets.TCPListeners()
		h.owners.forgetClosed(p.listeners)
	}
	return p
}

// nodeAddrs returns the addresses at which other nodes reach this one. That of a bridge comes first: its traffic takes
// the overlay, so it is encrypted like that of workloads, and crosses NAT.
func nodeAddrs(sn *state.Snapshot) (addrs []netip.Addr) {
	v := sn.View()
	self := v.NodeByID(v.Self)
	if self == nil {
		return nil
	}
	var best *state.NetworkView
	for i := range v.Networks {
		nw := &v.Networks[i]
		lacks := func(n state.NodeView) bool {
			return !sn.Has(state.ID{Class: state.Owner, Kind: state.KindNetwork, Owner: n.ID, Key: nw.Name})
		}
		if !nw.Routable() || nw.NoGateway || len(nw.Own) == 0 || !nw.OfCluster() && slices.ContainsFunc(v.Nodes, lacks) {
			continue
		}
		if best == nil || isDefault(nw) && !isDefault(best) { // those of Compose come and go
			best = nw
		}
	}
	if best != nil {
		addrs = append(addrs, best.GatewayIn(best.Own[0]))
	}
	for _, a := range append([]netip.Addr{self.Advertise}, self.HostAddrs()...) {
		if a.IsValid() && !slices.Contains(addrs, a) {
			addrs = append(addrs, a)
		}
	}
	return addrs
}

func isDefault(nw *state.NetworkView) bool {
	return cmp.Or(nw.Namespace, spec.DefaultNamespace) == spec.DefaultNamespace
}

// on returns the sockets that listen on any of some ports, sorted.
func (p *hostPorts) on(ports []uint16) (inodes []uint32) {
	for inode, at := range p.listeners {
		if slices.Contains(ports, at[0].Port()) {
			inodes = append(inodes, inode)
		}
	}
	slices.Sort(inodes)
	return inodes
}

// check returns why connections to an address might not reach a container, or nil.
func (p *hostPorts) check(id string, to netip.AddrPort) error {
	if p.err != nil {
		return p.err
	}
	accepts := func(at netip.AddrPort) bool {
		return at == to || at.Addr().IsUnspecified() && at.Addr().Is4() == to.Addr().Is4()
	}
	var accepted bool
	var elsewhere netip.AddrPort
	for _, inode := range p.on([]uint16{to.Port()}) {
		gets, owns := slices.ContainsFunc(p.listeners[inode], accepts), p.owns(id, inode)
		switch {
		case gets && !owns: // with SO_REUSEPORT, each socket gets some connections
			return fmt.Errorf("port %d of the host belongs to a process outside the container: correct the label", to.Port())
		case gets:
			accepted = true
		case owns:
			elsewhere = p.listeners[inode][0]
		}
	}
	switch {
	case accepted && p.isPublished(to):
		return fmt.Errorf("port %d of the host is published for another workload: see `nodectl publish ls`", to.Port())
	case accepted:
		return nil
	case elsewhere.IsValid():
		return fmt.Errorf("the container listens only on %s, which the ingress does not reach: let it listen on all "+
			"addresses, or on %s", elsewhere, to.Addr())
	}
	return fmt.Errorf("the container does not listen on port %d yet", to.Port())
}

// isPublished reports whether the load balancer takes connections before a socket gets them.
func (p *hostPorts) isPublished(to netip.AddrPort) bool {
	return slices.ContainsFunc(p.view.Publishes, func(o spec.Publish) bool {
		return o.Protocol == "tcp" && o.HostPort <= to.Port() && to.Port() <= o.LastPort() &&
			(!o.HostAddr.IsValid() || o.HostAddr.IsUnspecified() || o.HostAddr == to.Addr())
	})
}

// checkAll is check for several ports.
func (p *hostPorts) checkAll(id string, addr netip.Addr, ports []uint16) error {
	for _, port := range ports {
		if err := p.check(id, netip.AddrPortFrom(addr, port)); err != nil {
			return err
		}
	}
	return nil
}

// portsInUse returns the ports of a service and its check, as the cluster has it. Another declaration of the same name
// may have won over the container's, and would select it too.
func (p *hostPorts) portsInUse(service string) (ports []uint16) {
	s := p.view.Service(spec.DefaultNamespace + "/" + service)
	if s == nil {
		return nil
	}
	for _, port := range s.Ports {
		first := cmp.Or(port.Target, port.Port)
		ports = append(ports, first)
		if port.Last > port.Port || port.Protocol != "tcp" {
			ports = append(ports, 0) // no container has it
		}
	}
	if s.Probe != nil && s.Probe.Port != 0 {
		ports = append(ports, s.Probe.Port)
	}
	return ports
}

// hostClaim collects the ports that the routers of one container ask for.
type hostClaim struct {
	ports *hostPorts
	id    string
	asked []uint16
	addr  netip.Addr // at which the first service was found; an endpoint has one
}

// add returns why a service must not lead to the container, or nil.
func (c *hostClaim) add(service string, ports []uint16) error {
	if len(c.ports.addrs) == 0 {
		return errors.New("the node has no address yet")
	}
	if len(ports) == 0 {
		return nil
	}
	ports = slices.Concat(ports, c.ports.portsInUse(service))
	c.asked = append(c.asked, ports...)
	addr := c.address()
	serves := func(a netip.Addr) bool { return c.ports.check(c.id, netip.AddrPortFrom(a, ports[0])) == nil }
	if i := slices.IndexFunc(c.ports.addrs, serves); i >= 0 && !c.addr.IsValid() {
		addr = c.ports.addrs[i]
	}
	if err := c.ports.checkAll(c.id, addr, ports); err != nil {
		return err
	}
	c.addr = addr
	return nil
}

// address returns that of the container's endpoint; invalid: the node has none.
func (c *hostClaim) address() netip.Addr {
	if c.addr.IsValid() || len(c.ports.addrs) == 0 {
		return c.addr
	}
	return c.ports.addrs[0]
}
