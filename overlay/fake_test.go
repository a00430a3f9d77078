package overlay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"nodenet/overlay/link"
	"nodenet/spec"
)

// fakeKernel is a Kernel in memory that keeps the kernel's rules as far as the
// order of operations depends on them: what hangs on a link or an address goes
// with it, and nothing can be hung on what is not there.
type fakeKernel struct {
	links     map[string]link.Link
	routes    map[routeKey]Route
	foreign   []Route
	hostAddrs []HostAddr
	rules     []Rule
	neigh     map[Neighbor]Neighbor // by key
	sysctls   map[string]string
	vlans     map[string][]spec.VLANs // of ports in others than the bridge's default

	failIn int // the operation that fails, counted down; 0: none
	broken []string
}

var errInjected = errors.New("injected")

func newFake() *fakeKernel {
	return &fakeKernel{links: map[string]link.Link{"lo": {Name: "lo", Up: true, Kind: link.Other("device")}, "eth0": {Name: "eth0", Up: true, Kind: link.Veth{}}},
		vlans: map[string][]spec.VLANs{}, routes: map[routeKey]Route{}, neigh: map[Neighbor]Neighbor{},
		sysctls: map[string]string{"net/ipv4/ip_forward": "0", "net/ipv4/conf/all/send_redirects": "1", "net/netfilter/nf_conntrack_tcp_be_liberal": "0",
			"net/netfilter/nf_conntrack_tcp_timeout_close_wait": "60"}}
}

// rule notes a breach of an order that real traffic would suffer from.
func (k *fakeKernel) rule(ok bool, format string, a ...any) {
	if !ok {
		k.broken = append(k.broken, fmt.Sprintf(format, a...))
	}
}

func (k *fakeKernel) fail() error {
	if k.failIn > 0 {
		if k.failIn--; k.failIn == 0 {
			return errInjected
		}
	}
	return nil
}

func (k *fakeKernel) Observe(p *Plan) (Observed, error) {
	o := Observed{Links: map[string]link.Link{}, Sysctls: map[string]string{}}
	named := plannedNames(p)
	for n, l := range k.links {
		if l.Ours || named[n] {
			l.Addrs = slices.Clone(l.Addrs)
			o.Links[n] = l
		}
	}
	for _, r := range k.routes {
		o.Routes = append(o.Routes, r)
	}
	o.Rules = slices.SortedFunc(slices.Values(k.rules), compareRules)
	o.Foreign, o.HostAddrs = slices.Clone(k.foreign), slices.Clone(k.hostAddrs)
	o.Neighbors = slices.SortedFunc(maps.Values(k.neigh), compareNeighbors)
	o.VLANs = map[string][]spec.VLANs{}
	for n, l := range k.links {
		if l.Master != "" || l.Kind.Type() == link.BridgeType {
			o.VLANs[n] = slices.Clone(k.vlans[n])
			if _, changed := k.vlans[n]; !changed {
				o.VLANs[n] = newcomer
			}
		}
	}
	for _, s := range p.Sysctls {
		if v, ok := k.sysctls[s.Path]; ok {
			o.Sysctls[s.Path] = v
		}
	}
	return o, nil
}

func (k *fakeKernel) Watch(ctx context.Context, _ func()) { <-ctx.Done() }

func (k *fakeKernel) AddLink(l link.Link) error {
	if err := k.fail(); err != nil {
		return err
	}
	if _, ok := k.links[l.Name]; ok {
		return fmt.Errorf("%s exists", l.Name)
	}
	for _, o := range k.links {
		if c := l.Claim(); c != "" && o.Claim() == c {
			return fmt.Errorf("%s exists on %s", c, o.Name)
		}
	}
	l.Up, l.Master, l.Addrs = false, "", nil
	l.Ours = true
	k.links[l.Name] = l
	for _, f := range []string{"net/ipv4/conf/%s/send_redirects", "net/ipv4/conf/%s/rp_filter", "net/ipv4/conf/%s/arp_announce", "net/ipv6/conf/%s/disable_ipv6", "net/ipv6/conf/%s/addr_gen_mode"} {
		k.sysctls[fmt.Sprintf(f, l.Name)] = "default"
	}
	return nil
}

func (k *fakeKernel) DelLink(name string) error {
	if err := k.fail(); err != nil {
		return err
	}
	for n, l := range k.links {
		if l.Master == name {
			l.Master, l.Hairpin = "", false
			k.links[n] = l
			delete(k.vlans, n)
		}
	}
	for _, a := range k.links[name].Addrs {
		k.dropSrc(a.Addr())
	}
	delete(k.links, name)
	maps.DeleteFunc(k.routes, func(_ routeKey, r Route) bool { return r.Dev == name })
	maps.DeleteFunc(k.neigh, func(_, n Neighbor) bool { return n.Dev == name })
	return nil
}

func (k *fakeKernel) Release(dev string, was FormerPort) error {
	l := k.links[dev]
	l.Master, l.Up = "", was.Up
	k.links[dev] = l
	return k.fail()
}

// dropSrc removes the routes whose source address went.
func (k *fakeKernel) dropSrc(a netip.Addr) {
	maps.DeleteFunc(k.routes, func(_ routeKey, r Route) bool { return r.Src == a && a.IsValid() })
}

func (k *fakeKernel) change(name string, f func(*link.Link)) error {
	if err := k.fail(); err != nil {
		return err
	}
	l, ok := k.links[name]
	if !ok {
		return fmt.Errorf("no link %s", name)
	}
	f(&l)
	k.links[name] = l
	return nil
}

func (k *fakeKernel) SetLink(c link.Link) error {
	if _, ok := k.links[c.Master]; c.Master != "" && !ok {
		return fmt.Errorf("no link %s", c.Master)
	}
	return k.change(c.Name, func(l *link.Link) {
		if c.Network != "" {
			l.Network, l.Ours = c.Network, true
		}
		if c.Kind != nil {
			l.Kind = c.Kind
		}
		l.MAC, l.MTU, l.Master = cmp.Or(c.MAC, l.MAC), cmp.Or(c.MTU, l.MTU), cmp.Or(c.Master, l.Master)
		l.Up, l.Hairpin = l.Up || c.Up, l.Hairpin || c.Hairpin
	})
}

func (k *fakeKernel) AddAddr(dev string, p netip.Prefix) error {
	return k.change(dev, func(l *link.Link) { l.Addrs = append(l.Addrs, p) })
}

// member changes the VLANs of a port to those without one, and those that are added.
func (k *fakeKernel) member(m Member, add ...spec.VLANs) error {
	if _, ok := k.links[m.Dev]; !ok {
		return fmt.Errorf("no link %s", m.Dev)
	}
	was, changed := k.vlans[m.Dev]
	if !changed {
		was = newcomer
	}
	var now []spec.VLANs
	for _, v := range was {
		if v.First < m.First || v.First > m.Last {
			v.Native = v.Native && (len(add) == 0 || !m.Native) // a port has one native VLAN
			now = append(now, v)
		}
	}
	for _, v := range add {
		for id := v.First; id <= v.Last; id++ {
			now = append(now, spec.VLANs{First: id, Last: id, Untagged: v.Untagged, Native: v.Native})
		}
	}
	k.vlans[m.Dev] = now
	return k.fail()
}

func (k *fakeKernel) AddMember(m Member) error { return k.member(m, m.VLANs) }
func (k *fakeKernel) DelMember(m Member) error { return k.member(m) }

func (k *fakeKernel) DelAddr(dev string, p netip.Prefix) error {
	k.dropSrc(p.Addr())
	return k.change(dev, func(l *link.Link) { l.Addrs = slices.DeleteFunc(l.Addrs, func(a netip.Prefix) bool { return a == p }) })
}

func (k *fakeKernel) isTunnel(name string) bool {
	l, ok := k.links[name]
	return ok && l.Role() == link.Tunnel
}

func (k *fakeKernel) SetNeighbor(n Neighbor) error {
	if err := k.fail(); err != nil {
		return err
	}
	if !k.isTunnel(n.Dev) {
		return fmt.Errorf("no device %s", n.Dev)
	}
	k.neigh[n.key()] = n
	return nil
}

func (k *fakeKernel) DelNeighbor(n Neighbor) error {
	for _, r := range k.routes {
		via := k.neigh[Neighbor{Dev: r.Dev, Addr: r.Via}]
		k.rule(r.Dev != n.Dev || n.FDB && via.MAC != n.MAC || !n.FDB && r.Via != n.Addr, "%s comes before the end of route %s", n.command("del"), r.Prefix)
	}
	delete(k.neigh, n.key())
	return k.fail()
}

func (k *fakeKernel) local(a netip.Addr) bool {
	if !a.IsValid() || a == ip("192.0.2.1") {
		return true
	}
	for _, l := range k.links {
		for _, p := range l.Addrs {
			if p.Addr() == a {
				return true
			}
		}
	}
	return false
}

func (k *fakeKernel) SetRoute(r Route) error {
	if err := k.fail(); err != nil {
		return err
	}
	if r.Type == Unicast {
		l, ok := k.links[r.Dev]
		if !ok || !l.Up {
			return fmt.Errorf("device %s is not up", r.Dev)
		}
		if !k.local(r.Src) {
			return fmt.Errorf("source %s is not local", r.Src)
		}
		if l.Role() == link.Tunnel {
			n, ok := k.neigh[Neighbor{Dev: r.Dev, Addr: r.Via}]
			k.rule(ok, "route %s comes before neighbour %s", r.Prefix, r.Via)
			_, ok = k.neigh[Neighbor{Dev: r.Dev, MAC: n.MAC, FDB: true}]
			k.rule(ok, "route %s comes before the FDB entry of %s", r.Prefix, r.Via)
		}
	}
	k.routes[r.key()] = r.inKernel()
	return nil
}

func (k *fakeKernel) DelRoute(r Route) error {
	if err := k.fail(); err != nil {
		return err
	}
	delete(k.routes, r.key())
	return nil
}

func (k *fakeKernel) AddRule(r Rule) error {
	if err := k.fail(); err != nil {
		return err
	}
	if slices.Contains(k.rules, r) {
		return fmt.Errorf("rule %s exists", r)
	}
	k.rules = append(k.rules, r)
	return nil
}

func (k *fakeKernel) DelRule(r Rule) error {
	if err := k.fail(); err != nil {
		return err
	}
	k.rules = slices.DeleteFunc(k.rules, func(o Rule) bool { return o == r })
	return nil
}

func (k *fakeKernel) SetSysctl(s Sysctl) error {
	if err := k.fail(); err != nil {
		return err
	}
	k.sysctls[s.Path] = s.Value
	return nil
}
