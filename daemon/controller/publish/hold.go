package publish

import (
	"cmp"
	"net/netip"
	"slices"
	"sync"

	"nodenet/daemon/controller/publish/sockets"
	"nodenet/internal/state"
	"nodenet/spec"
)

// A published port needs no socket: the kernel translates its packets. But Docker finds out whether a
// port is free by binding it. So the ports of Docker's containers are bound here, as Docker does
// for its own bridges. Podman and nerdctl do this themselves.

// maxHeld leaves most of the daemon's file descriptors to others. Long ranges come last.
const maxHeld = 1 << 14

// heldPort is a port on one address, or on all of one IP version.
type heldPort struct {
	proto string
	at    netip.AddrPort
}

// holds are the sockets that keep ports. The zero value has none.
type holds struct {
	mu   sync.Mutex
	open map[heldPort]sockets.Held
}

// Hold binds the published ports of Docker's containers, and gives back those that are not published
// any more. Run does it every few seconds. A port that cannot be bound works all the same.
func (ps *Ports) Hold() {
	if !ps.Binds {
		return
	}
	h := &ps.held
	h.mu.Lock()
	defer h.mu.Unlock()
	want := toHold(ps.Store.Snapshot().View().Publishes)
	for p, s := range h.open {
		if !want[p] {
			s.Close()
			delete(h.open, p)
		}
	}
	if h.open == nil {
		h.open = map[heldPort]sockets.Held{}
	}
	for p := range want {
		if _, ok := h.open[p]; ok {
			continue
		}
		if s, err := sockets.Hold(p.proto, p.at); err == nil { // status names a process that has it
			h.open[p] = s
		}
	}
}

func toHold(published []spec.Publish) map[heldPort]bool {
	list := slices.Clone(published)
	slices.SortStableFunc(list, func(a, b spec.Publish) int {
		return cmp.Compare(a.LastPort()-a.HostPort, b.LastPort()-b.HostPort)
	})
	want := map[heldPort]bool{}
	for _, p := range list {
		if p.Source != state.EndpointDocker || p.Protocol == "sctp" {
			continue
		}
		all := netip.IPv4Unspecified()
		if p.Target.Is6() {
			all = netip.IPv6Unspecified()
		}
		for port := int(p.HostPort); port <= int(p.LastPort()) && len(want) < maxHeld; port++ {
			if port != dnsPort { // the node's DNS server needs it on some addresses
				want[heldPort{p.Protocol, netip.AddrPortFrom(cmp.Or(p.HostAddr, all), uint16(port))}] = true
			}
		}
	}
	return want
}

// others lists the host's sockets without those that only hold a published port.
func (h *holds) others(host sockets.Host) ([]sockets.Socket, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	bound, err := host.Bound()
	own := make(map[uint32]bool, len(h.open))
	for _, s := range h.open {
		own[s.Inode] = true
	}
	return slices.DeleteFunc(bound, func(s sockets.Socket) bool { return own[s.Inode] }), err
}

// close gives all ports back.
func (h *holds) close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range h.open {
		s.Close()
	}
	h.open = nil
}
