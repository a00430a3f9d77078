package node

import (
	"net/netip"

	"nodenet/daemon/controller/floating"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/health"
	"nodenet/internal/paths/neighbor"
	"nodenet/lb/announce"
)

// newFloating connects the checks for floating IPs to components that are created later.
func (n *Node) newFloating() *floating.Addresses {
	return floating.New(floating.Options{Env: n.Env,
		Announced: func() []announce.AddressStatus { return n.announce.Addresses() },
		Check:     n.checkIngress,
		Candidate: n.faults.Wake,
		Balancer:  func() health.Report { return n.lb.Status() },
		Resolves:  func(probe bool) bool { return n.dns.Resolves(probe) },
		DNS:       func() ([]netip.AddrPort, bool) { s := n.dns.Status(); return s.Listening, s.Starting }})
}

// linksChanged passes the host's links to the parts that depend on them.
func (n *Node) linksChanged(links []neighbor.Link) {
	n.lans.SetLinks(links)
	n.faults.SetLinks(links)
	reconcile.Wake(n.taken)
}

// heldAddresses adds what the cloud provider routes to this node to the addresses on LANs.
func (n *Node) heldAddresses() []announce.AddressStatus {
	list := n.announce.Addresses()
	for _, a := range n.provider.Held() {
		list = append(list, announce.Taken(a))
	}
	return list
}
