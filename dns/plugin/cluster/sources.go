package cluster

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/packed"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// schemaVersion of the Kubernetes DNS specification that the names follow.
const schemaVersion = "1.1.0"

// A zone is the sum of what its sources — services, endpoints, nodes, static
// names — contribute, and no source's contribution depends on another source.
// So a zone is changed by taking away what the old version of a source
// contributed and adding what the new one does, in any order. The exception is
// the name of a lease: see renameLeases.

// sources writes the contributions of sources to changeSet, each counted sign
// times.
type sources struct {
	*changeSet
	opt     *zoneOptions
	origins plugin.Zones
	view    *state.View
	local   map[string]bool // networks whose addresses mean something on their node only
	sign    int32
}

func newSources(d *changeSet, z *zone, v *state.View, sign int32) *sources {
	s := &sources{changeSet: d, opt: &z.opt, origins: z.origins, view: v, local: make(map[string]bool), sign: sign}
	for i := range v.Networks {
		if v.Networks[i].Local() {
			s.local[v.Networks[i].Name] = true
		}
	}
	return s
}

// record adds one record. Names that are too long for DNS are left out.
func (b *sources) record(name string, l layer, qtype uint16, data string) {
	if len(name) <= packed.MaxName {
		b.changeSet.add(name, op{qtype: qtype, layer: l, data: data, n: b.sign})
	}
}

// pin makes a name exist without data.
func (b *sources) pin(name string) { b.record(name, 0, 0, "") }

func (b *sources) address(name string, a netip.Addr) { b.addressIn(layerDerived, name, a) }

func (b *sources) addressIn(l layer, name string, a netip.Addr) {
	if a.IsValid() {
		qtype, data := addressData(a)
		b.record(name, l, qtype, data)
	}
}

func (b *sources) named(name string, l layer, qtype uint16, target string) {
	if len(target) <= packed.MaxName {
		b.record(name, l, qtype, nameData(target))
	}
}

// srv makes the SRV records of a port: below its own name, if it has one, and of all
// ports.
func (b *sources) srv(p spec.ServicePort, name, target string, port, weight uint16) {
	if len(target) > packed.MaxName {
		return
	}
	data := srvData(port, weight, 0, target)
	b.record(name, layerDerived, wire.TypeSRV, data)
	if label := plugin.Label(p.Name); label != "" {
		protocol := strings.ToLower(cmp.Or(p.Protocol, "tcp"))
		b.record("_"+label+"._"+protocol+"."+name, layerDerived, wire.TypeSRV, data)
	}
}

// pointer makes the PTR record of an address if a reverse zone has it.
func (b *sources) pointer(a netip.Addr, l layer, target string) {
	if !a.IsValid() {
		return
	}
	if name := plugin.ReverseName(a.Unmap()); b.opt.reverse.Match(name) != "" {
		b.named(name, l, wire.TypePTR, target)
	}
}

// exposed reports whether a namespace is to be seen, and notes that it exists.
func (b *sources) exposed(namespace string) bool {
	if !b.opt.exposes(namespace) {
		return false
	}
	b.pin(namespaceKey(namespace))
	for _, z := range b.opt.forward {
		b.pin(plugin.Under(namespace+".svc", z))
		b.pin(plugin.Under(namespace+".pod", z))
	}
	return true
}

// apex makes SOA, NS and, in a zone of names, the fixed names.
func (b *sources) apex(origin string) {
	if l := b.zone.lanAt(origin); l != nil {
		b.lanApex(l)
		return
	}
	b.record(origin, layerDerived, wire.TypeSOA, "")
	ns := plugin.Under("ns.dns", origin)
	if plugin.IsReverse(origin) && len(b.opt.forward) > 0 {
		ns = plugin.Under("ns.dns", b.opt.forward[0])
	}
	b.named(origin, layerDerived, wire.TypeNS, ns)
	if plugin.IsReverse(origin) {
		return
	}
	for _, a := range b.opt.ns {
		b.address(ns, a)
	}
	if origin == b.opt.forward[0] {
		for _, a := range b.opt.nsOnly {
			b.pointer(a, layerEndpoint, ns)
		}
	}
	b.pin(ns)
	b.record(plugin.Under("dns-version", origin), layerDerived, wire.TypeTXT, textData(schemaVersion))
	for _, name := range []string{"svc", "pod", "node"} {
		b.pin(plugin.Under(name, origin))
	}
}

// canonical reports whether a service's labels are its very names: two such
// services never share a name.
func canonical(s *state.ServiceView) bool {
	return plugin.Label(s.Name) == s.Name && plugin.Label(s.Namespace) == s.Namespace
}

// service makes the names of one service and of its endpoints. With another
// version of the same service, backends that both have are left out.
func (b *sources) service(s, other *state.ServiceView) {
	name, namespace := plugin.Label(s.Name), plugin.Label(s.Namespace)
	if name == "" || namespace == "" || !b.exposed(namespace) {
		return
	}
	ignored := b.ignored(s)
	if s.Headless || ignored {
		b.pin(serviceKey(name + "." + namespace))
	}
	if ignored {
		return
	}
	if other != nil && b.ignored(other) {
		other = nil
	}
	var backends []*state.BackendOf
	c := choose(b.view, s)
	if !b.opt.noEndpoints && s.External == "" {
		backends = changed(b.view, s, other, c)
	}
	for i, z := range b.opt.forward {
		svc := plugin.Under(name+"."+namespace+".svc", z)
		b.serviceName(s, svc, i == 0)
		for _, be := range backends {
			b.backend(s, be, svc, i == 0, c)
		}
	}
}

// serviceName makes the records of a service's own name in one zone; in the
// first zone also those that point back.
func (b *sources) serviceName(s *state.ServiceView, name string, first bool) {
	switch {
	case s.External != "":
		target := plugin.Canonical(s.External)
		if _, ok := wire.IsDomainName(target); ok {
			b.record(name, layerDerived, wire.TypeCNAME, nameData(target))
		}
	case !s.Headless && (s.VIP.IsValid() || s.VIP6.IsValid()):
		b.address(name, s.VIP)
		b.address(name, s.VIP6)
		for _, p := range s.Ports {
			b.srv(p, name, name, p.Port, 0)
		}
		if first {
			b.pointer(s.VIP, layerDerived, name)
			b.pointer(s.VIP6, layerDerived, name)
		}
	case !s.Headless:
		b.pin(name) // waits for its address: it exists, without data
	}
}

// backend makes the names of one backend of the service of that name.
func (b *sources) backend(s *state.ServiceView, be *state.BackendOf, name string, first bool, c choice) {
	shared := s.Headless && c.shares(be)
	weight := c.weight(be)
	host := plugin.Label(be.Hostname)
	if host == "" {
		host = dashed(be.Addr.Unmap())
	}
	target := host + "." + name
	b.address(target, be.Addr)
	if first {
		b.pointer(be.Addr, layerDerived, target)
	}
	if shared {
		b.address(name, be.Addr)
		b.zonal(be, name, target, weight)
	}
	for j, p := range s.Ports {
		if j >= len(be.Targets) || be.Targets[j] == 0 {
			continue
		}
		if shared {
			b.srv(p, name, target, be.Targets[j], weight)
		}
		b.srv(p, target, target, be.Targets[j], 0)
	}
}

// hidden reports whether an endpoint's addresses mean something on another node only. A
// process has those of its host, whatever its network.
func (b *sources) hidden(e *state.EndpointView) bool {
	return b.local[e.Network] && e.Owner != b.view.Self && e.Mode != "host"
}

// endpoint makes <endpoint>.<namespace>.pod and the same for aliases and DHCP
// host names, and remembers which addresses are given out.
func (b *sources) endpoint(e *state.EndpointView) {
	namespace := plugin.Label(e.Namespace)
	if namespace == "" || b.hidden(e) || !b.exposed(namespace) || !e.Serving || e.IsClosedPod() {
		return
	}
	l := layerDerived
	if e.Lease {
		l = layerLease
	}
	hosts := hostsOf(e)
	if host := b.renamed(e); host != "" {
		hosts = []string{host}
	}
	for _, a := range e.Addrs {
		if !a.IsValid() {
			continue
		}
		if b.opt.pods == podsVerified {
			b.pin(assignedKey(namespace, a.Unmap()))
		}
		b.lanEndpoint(e, hosts, a)
		named := false
		for _, host := range hosts {
			for _, z := range b.opt.forward {
				name := plugin.Under(host+"."+namespace+".pod", z)
				b.addressIn(l, name, a)
				if !named {
					named = true
					b.pointer(a, layerEndpoint, name)
				}
			}
		}
	}
}

// hostsOf returns the names of an endpoint in its namespace, each once. Those of a container may have dots.
func hostsOf(e *state.EndpointView) (hosts []string) {
	add := func(host string) {
		if host != "" && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	for host := range e.Hosts() {
		add(plugin.Label(host))
	}
	for _, name := range e.Names() {
		// A secondary interface has only the names that no earlier one has.
		own := !e.Secondary || slices.Contains(e.Aliases, word.AsLabel(name))
		if own && !slices.ContainsFunc(strings.Split(name, "."), func(l string) bool { return plugin.Label(l) == "" }) {
			add(strings.ToLower(name))
		}
	}
	return hosts
}

func (b *sources) node(n *state.NodeView) {
	name := plugin.Label(n.Name)
	if name == "" || n.Refused() {
		return
	}
	b.lanNode(n, name)
	if n.Serving() {
		for _, z := range b.opt.forward {
			b.address(plugin.Under(name+".node", z), n.Advertise)
		}
	}
}
