package cluster

import (
	"net/netip"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
)

// This file has what the table of precedence needs of a directive that has a zone.

// Exposes reports whether the names of a namespace are served.
func (c *Cluster) Exposes(namespace string) bool { return c.opt.exposes(namespace) }

// HasNamespace reports whether a namespace has a service or a workload.
func (c *Cluster) HasNamespace(namespace string) bool {
	return c.zone.Load().names.get(namespaceKey(namespace)) != nil
}

// HasService reports whether a service has its name, also without a record.
func (c *Cluster) HasService(namespace, name string) bool {
	s := c.zone.Load().service(namespace, name)
	return s != nil && c.opt.exposes(namespace) && !(&sources{opt: &c.opt}).ignored(s)
}

// WorkloadAddrs returns the addresses of the workloads with a name.
func (c *Cluster) WorkloadAddrs(namespace, name, origin string) (addrs []netip.Addr) {
	z := c.zone.Load()
	n := z.names.get(plugin.Under(name+"."+namespace+".pod", origin))
	if n == nil {
		return nil
	}
	for _, qtype := range []uint16{wire.TypeA, wire.TypeAAAA} {
		if s := n.set(qtype); s != nil {
			for _, rr := range z.records(n.name, s) {
				addrs = append(addrs, plugin.AddressOf(rr))
			}
		}
	}
	return addrs
}
