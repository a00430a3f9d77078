package spec

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec/word"
)

// Complete gives the fields that a request may leave out their defaults.
func (s *Service) Complete() {
	s.Namespace = cmp.Or(s.Namespace, DefaultNamespace)
	s.External = strings.TrimSuffix(s.External, ".")
	for i := range s.Ports {
		s.Ports[i].Protocol = cmp.Or(s.Ports[i].Protocol, "tcp")
	}
}

// Validate returns all that is wrong with a service by itself, or nil.
func (s *Service) Validate() error { return faults(s.Faults()).join() }

// Faults lists what is wrong with a service by itself, wherever it comes from:
// a Nodefile, a command, a label or another node's record.
func (s *Service) Faults() []Fault {
	var f faults
	if !word.IsLabel(s.Name) || !word.IsLabel(s.Namespace) {
		f.add("", "%s: not NAME.NAMESPACE of letters, digits and inner hyphens, at most 63 each", s.FullName())
	}
	// A selector may ask for a label without a value, as release 91ffd3da stored it. Nobody can type one now.
	typed := *s
	typed.Selector = maps.Clone(s.Selector)
	maps.DeleteFunc(typed.Selector, func(key, value string) bool { return key != "" && value == "" })
	if s.Source == FromKubernetes {
		typed.Ports = withoutLabelNames(s.Ports)
	}
	checkSettings(&typed, ServiceSettings, &f)
	f.punycode("external", s.External)
	if s.External != "" {
		if len(Print(s, ServiceSettings)) > 1 {
			f.add("external", "external is a name in DNS only, remove the other directives")
		}
		return f
	}
	if s.Headless && (s.VIP.IsValid() || s.VIP6.IsValid()) {
		f.add("vip", "a headless service has no VIP, remove %s", vipText(s.VIP, s.VIP6))
	} else if !s.Headless && len(s.Ports) == 0 {
		f.add("", "no port, add `port NUMBER`, or `vip none` for addresses in DNS alone")
	}
	s.checkUse(&f)
	s.checkPorts(&f)
	s.checkFamilies(&f)
	s.checkAddresses(&f)
	if s.Probe != nil {
		f.punycode("check", s.Probe.Host)
		s.Probe.check(s, &f)
	}
	return f
}

// vipOnly are the directives that mean nothing without a VIP.
var vipOnly = []string{"nodeport", "balance", "affinity", "inside", "outside", "address", "announce", "source",
	"nodeport_addresses", "health_port"}

// checkUse finds directives that mean nothing beside the others.
func (s *Service) checkUse(f *faults) {
	ported := s.NodePorts || slices.ContainsFunc(s.Ports, func(p ServicePort) bool { return p.NodePort != 0 })
	for _, d := range Print(s, ServiceSettings) {
		switch {
		case s.Headless && slices.Contains(vipOnly, d.Name):
			f.add(d.Name, "%s needs a VIP, remove `vip none` or %s", d.Name, d.Name)
		case s.Headless:
		case (d.Name == "outside" || d.Name == "source") && !ported && len(s.Addresses) == 0:
			f.add(d.Name, "%s is for external clients, which cannot reach the service: "+
				"add `nodeport` or `address ADDR`, or remove %s", d.Name, d.Name)
		case d.Name == "nodeport_addresses" && !ported:
			f.add(d.Name, "nodeport_addresses without a node port, add `nodeport` or remove it")
		case d.Name == "announce" && len(s.Addresses) == 0:
			f.add(d.Name, "announce without an address, add `address ADDR` or remove it")
		}
	}
}

func (s *Service) checkPorts(f *faults) {
	clashes, named := overlapping(s.Ports), map[string]bool{}
	for i := range s.Ports {
		p := &s.Ports[i]
		switch {
		case s.Headless && p.NodePort != 0:
			f.nth("port", i, "nodeport needs a VIP, remove `vip none` or the node port")
		case !word.IsProtocol(p.Protocol): // the Nodefile has them in any letter case
			f.nth("port", i, "port %s: unknown protocol %q, write tcp, udp or sctp", p.key(), p.Protocol)
		case p.Last != 0 && p.TargetName != "":
			f.nth("port", i, "port %s: a range has no named target, write a number", p.key())
		case p.Last != 0 && p.NodePort != 0:
			f.nth("port", i, "port %s: a range has no node port, give its ports one by one", p.key())
		case p.Last != 0 && p.Target != 0 && int(p.Target)+int(p.Last-p.Port) > 65535:
			f.nth("port", i, "port %s: its targets from %d on end beyond 65535, choose a lower one", p.key(), p.Target)
		}
		switch q := clashes[i]; {
		case p.Name != "" && named[p.Name]:
			f.nth("port", i, "port %s: a port of that name is above, rename one", p.Name)
		case q == nil:
		case p.key() == q.key():
			f.nth("port", i, "port %s: given twice, keep one", p.key())
		default:
			f.nth("port", i, "port %s: overlaps port %s, keep them apart", p.key(), q.key())
		}
		named[p.Name] = true
	}
}

// overlapping returns, by the index of a port, an earlier one that it overlaps. It is empty only if all are apart.
func overlapping(ports []ServicePort) map[int]*ServicePort {
	order := make([]int, len(ports))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int {
		return cmp.Or(cmp.Compare(ports[a].Protocol, ports[b].Protocol), cmp.Compare(ports[a].Port, ports[b].Port), a-b)
	})
	last := func(i int) uint16 { return cmp.Or(ports[i].Last, ports[i].Port) }
	clashes := map[int]*ServicePort{}
	widest := -1 // the port of this protocol that reaches furthest so far
	for _, i := range order {
		same := widest >= 0 && ports[widest].Protocol == ports[i].Protocol
		if same && ports[i].Port <= last(widest) {
			clashes[max(i, widest)] = &ports[min(i, widest)]
		}
		if !same || last(i) > last(widest) {
			widest = i
		}
	}
	return clashes
}

func (s *Service) checkAddresses(f *faults) {
	seen := map[netip.Addr]bool{}
	for _, a := range s.Addresses {
		switch {
		case !word.OfHost(a) || a.IsLoopback():
			f.add("address", "address %s: not the address of a host that others reach, write one of the LAN", a)
		case seen[a]:
			f.add("address", "address %s: given twice, keep one", a)
		}
		seen[a] = true
	}
}

// Family is the one IP version that a service is restricted to; "": none.
func (s *Service) Family() string {
	if len(s.Families) == 1 {
		return s.Families[0]
	}
	return ""
}

// Serves reports whether the families of a service have the version of an
// address.
func (s *Service) Serves(a netip.Addr) bool {
	return s.Family() == "" || (s.Family() == IPv4) == a.Is4()
}

// checkFamilies compares the addresses of a service with its families.
func (s *Service) checkFamilies(f *faults) {
	if s.VIP.IsValid() && !s.VIP.Is4() || s.VIP6.IsValid() &&
		(!s.VIP6.Is6() || s.VIP6.Is4In6() || s.VIP6.Zone() != "") {
		f.add("vip", "vip %s: not one IPv4 and one IPv6 address at most", vipText(s.VIP, s.VIP6))
	}
	check := func(setting string, a netip.Addr) {
		if a.IsValid() && !s.Serves(a) {
			f.add(setting, "%s %s: the service has %s alone, remove the address or write `families ipv4 ipv6`", setting, a,
				s.Family())
		}
	}
	check("vip", s.VIP)
	check("vip", s.VIP6)
	seen := map[netip.AddrPort]bool{}
	for _, b := range s.Explicit {
		at := netip.AddrPortFrom(b.Addr, b.Port)
		if seen[at] {
			f.add("backend", "backend %s: given twice, keep one", b)
		}
		seen[at] = true
		check("backend", b.Addr)
	}
	for _, a := range s.Addresses {
		check("address", a)
	}
}
