package overlay

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"nodenet/overlay/host"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// Kernel reads and changes the kernel's objects and reports changes by others.
// Methods that set are idempotent and replace an existing object; methods that
// delete succeed when the object is gone already.
type Kernel interface {
	// Observe reads the objects that we own, and others in the place of a planned one.
	Observe(p *Plan) (Observed, error)

	AddLink(l link.Link) error // with its alias, without master and addresses, down
	SetLink(c link.Link) error // fields that are set in c, except addresses
	DelLink(name string) error
	Release(dev string, was FormerPort) error // from the link of ours that it is a port of

	AddAddr(dev string, p netip.Prefix) error
	DelAddr(dev string, p netip.Prefix) error

	AddMember(m Member) error
	DelMember(m Member) error // one VLAN

	SetNeighbor(n Neighbor) error
	DelNeighbor(n Neighbor) error
	SetRoute(r Route) error
	DelRoute(r Route) error
	AddRule(r Rule) error // that is not there
	DelRule(r Rule) error
	SetSysctl(s Sysctl) error

	// Watch calls wake when something of ours may have changed, until ctx ends.
	Watch(ctx context.Context, wake func())
}

// Observed is the state of the kernel.
type Observed struct {
	Links     map[string]link.Link // by name: ours, and those with a name of the plan
	Routes    []Route              // protocol 78
	Rules     []Rule               // protocol 78
	Foreign   []Route              // other protocols, with prefix and metric of a planned route
	Neighbors []Neighbor           // of our tunnels, sorted
	LoDown    bool
	Sysctls   map[string]string // by path: the planned ones that exist
	HostAddrs []HostAddr        // on links that are not ours, but for lo and link-local ones
	Overlaps  []Overlap         // of the host with the plan's ranges
	Routing   host.Routing      // of other programs
	Guests    []Guest
	// Unguarded are our bridges with a port of somebody else that is no guest, such as a network card, by name.
	Unguarded map[string]bool
	// NotForwarding are the links that should forward IPv4, and have it turned off for themselves.
	NotForwarding []string
	// NotRouters are our links that have been created as IPv6 hosts: see forwarding_shared.go.
	NotRouters []string
	Switches   Switches
	// VLANs are those of the ports of bridges that separate VLANs, and of these bridges, by name.
	VLANs map[string][]spec.VLANs
}

// HostAddr is an address of the host, with the length of its subnet.
type HostAddr struct {
	Dev    string
	Prefix netip.Prefix
}

// op is one operation: its text as a shell command and how to do it.
type op struct {
	kind string // metric label
	text string
	do   func(Kernel) error
}

// ErrForeign marks something that is in the way and not ours.
var ErrForeign = errors.New("not created by nodenet")

// fixFor returns advice for an error of a pass; empty: there is none.
func fixFor(err error) string {
	switch {
	case errors.Is(err, ErrForeign):
		return "remove or rename it, or choose another bridge, prefix or metric in the Nodefile"
	case errors.Is(err, errClash):
		return "choose another range for the network in the Nodefile of all nodes"
	case errors.Is(err, errCarries):
		return "take the address off it, and give it to the new link by `address` in that one's block"
	case errors.Is(err, unix.EOPNOTSUPP):
		return "load the kernel's module for this kind of link, such as `modprobe bonding`"
	case errors.Is(err, errNoGate):
		return "see the line `lb` of `nodectl status`"
	case errors.Is(err, errLoDown):
		return "ip link set lo up"
	case errors.Is(err, unix.EPERM):
		return "run with CAP_NET_ADMIN"
	case errors.Is(err, unix.EROFS):
		return "make /proc/sys writable for the daemon, or set the sysctl yourself"
	}
	return fixTunnel(err)
}

var (
	errLoDown = errors.New("lo is down")
	errClash  = errors.New("the host would lose that LAN")
)

// differ collects operations in the order in which they must happen:
//
//	links that block new ones go, links, sysctls, addresses, up, ports,
//	neighbours, FDB, routes | routes, FDB, neighbours, addresses, links go
type differ struct {
	p    *Plan
	obs  *Observed
	gone map[string]bool     // devices that are deleted, with their addresses, routes and entries
	left map[netip.Addr]bool // gateway addresses that are left out; see clash

	early, add, late []op
	conflicts        []error
	faults           []string // what early and add mend, in words
}

// diff returns the operations that turn obs into p, and an error for each object in
// the way that is not ours to remove.
func diff(p *Plan, obs *Observed) ([]op, []error) {
	d := newDiffer(p, obs)
	d.remove()
	return slices.Concat(d.early, d.add, d.late), d.conflicts
}

// newDiffer returns a differ with all operations but those that delete what the plan lacks.
func newDiffer(p *Plan, obs *Observed) *differ {
	d := &differ{p: p, obs: obs, gone: map[string]bool{}, left: map[netip.Addr]bool{}}
	d.adopt()
	d.links()
	d.sysctls("")
	d.cards()
	d.devices()
	d.forwarding()
	d.loopback()
	d.planned()
	d.ports()
	d.hostPorts()
	d.neighbors()
	d.routes()
	d.rules()
	return d
}

func (d *differ) plus(kind, text string, do func(Kernel) error) {
	d.add = append(d.add, op{kind, text, do})
}

// fault notes what is wrong with a device. Of one that is made anew, only that is noted.
func (d *differ) fault(dev, format string, a ...any) {
	if !d.gone[dev] {
		d.faults = append(d.faults, fmt.Sprintf(format, a...))
	}
}

func (d *differ) minus(kind, text string, do func(Kernel) error) {
	d.late = append(d.late, op{kind, text, do})
}

// adopt takes links for ours that lack the alias but have the planned name,
// kind and MAC: the kernel takes no alias in a create request, and a daemon
// that died between the two leaves such a link.
func (d *differ) adopt() {
	for _, want := range d.p.Links {
		l, ok := d.obs.Links[want.Name]
		if ok && !l.Ours && l.Kind.Type() == want.Kind.Type() && l.MAC == want.MAC &&
			(l.MAC != "" || want.Role() == link.Carrier) {
			l.Ours = true
			d.obs.Links[want.Name] = l
		}
	}
}

// links decides which links are deleted first: those of ours that have the name of a
// planned one but cannot be changed into it, and those with an attribute that must be
// unique and that a planned one needs.
func (d *differ) links() {
	claims := map[string]string{}
	for _, want := range d.p.Links {
		if c := want.Claim(); c != "" {
			claims[c] = want.Name
		}
		if l, ok := d.obs.Links[want.Name]; ok && l.Ours && !want.Reachable(l) {
			d.rebuild(want.Name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(d.obs.Links)) {
		l := d.obs.Links[name]
		if n, ok := claims[l.Claim()]; ok && l.Ours && n != name && !d.gone[name] {
			d.rebuild(name)
		}
	}
}

func (d *differ) rebuild(name string) {
	d.fault(name, "link %s has another kind or other fixed settings", name)
	d.gone[name] = true
	d.early = append(d.early, op{"link", "ip link del " + name, func(k Kernel) error { return k.DelLink(name) }})
}

// devices makes the planned links that are missing and changes the others.
func (d *differ) devices() {
	for _, want := range d.p.Links {
		l, ok := d.obs.Links[want.Name]
		switch {
		case !ok || d.gone[want.Name]:
			d.fault(want.Name, "link %s is missing", want.Name)
			d.gone[want.Name] = true
			d.plus("link", want.Add(), func(k Kernel) error { return k.AddLink(want) })
			l = want
			l.Master, l.Addrs, l.Up, l.Hairpin = "", nil, false, false
		case !l.Ours:
			d.conflicts = append(d.conflicts, fmt.Errorf("conflicting link %s (%s): %w", l.Name, l.Kind.Type(), ErrForeign))
			d.gone[want.Name] = true // it gets no addresses, routes or entries
			continue
		}
		c := want.Change(l)
		last := link.Link{Name: c.Name, Master: c.Master, Up: c.Up} // frames pass only when all is set
		port := link.Link{Name: c.Name, Hairpin: c.Hairpin}         // only a link with a master takes this
		c.Master, c.Up, c.Hairpin = "", false, false
		d.set(c)
		d.sysctls(want.Name)
		d.linkAddrs(want, l)
		d.set(last)
		d.set(port)
	}
}

// set makes a change of a link, if it is one.
func (d *differ) set(c link.Link) {
	if args := c.Args(); args != "" {
		d.fault(c.Name, "%s %s", c.Name, unlike(c, d.obs.Links[c.Name]))
		d.plus("link", "ip link set "+c.Name+args, func(k Kernel) error { return k.SetLink(c) })
	}
}

func (d *differ) linkAddrs(want, have link.Link) {
	for _, a := range want.Addrs {
		if slices.Contains(have.Addrs, a) {
			continue
		}
		if h, ok := d.clash(a); ok && !want.Declared() {
			d.left[a.Addr()] = true
			d.conflicts = append(d.conflicts, fmt.Errorf("address %s of network %s is left out: it lies in the LAN "+
				"of this host's %s dev %s: %w",
				a, want.Network, h.Prefix, h.Dev, errClash))
			continue
		}
		d.fault(want.Name, "%s lacks the address %s", want.Name, a)
		d.plus("address", "ip addr add "+addrSpec(want.Name, a),
			func(k Kernel) error { return k.AddAddr(want.Name, a) })
	}
}

// sysctls sets those of a device, or with dev "" those of the host. One that
// the kernel lacks (IPv6 switched off) is left out. All are set on a
// device that is about to be made, because its defaults were not observed.
func (d *differ) sysctls(dev string) {
	for _, s := range d.p.Sysctls {
		if s.Dev != dev {
			continue
		}
		if fresh := dev != "" && d.gone[dev]; fresh || s.applies(d.obs.Sysctls) {
			d.fault(dev, "sysctl %s is not set", s.spec())
			d.plus("sysctl", "sysctl -w "+s.spec(), func(k Kernel) error { return k.SetSysctl(s) })
		}
	}
}

func (d *differ) loopback() {
	if d.obs.LoDown && slices.ContainsFunc(d.p.Routes, func(r Route) bool { return r.Dev == "lo" }) {
		d.conflicts = append(d.conflicts, errLoDown)
	}
}

// ports puts the host's ends of attachments back on their bridge: a bridge that
// was deleted and made again has none.
func (d *differ) ports() {
	bridge, vlans := map[string]string{}, map[string][]spec.VLANs{}
	ofHost, apart := map[string]bool{}, map[string]bool{}
	for _, n := range d.p.Networks {
		apart[n.Name] = n.PTP
		have, there := d.obs.Links[n.Bridge]
		ofHost[n.Bridge] = n.Host
		if _, ok := d.p.link(n.Bridge); ok || ofHost[n.Bridge] && there && have.Kind.Type() == link.BridgeType {
			bridge[n.Name], vlans[n.Name] = n.Bridge, n.VLANs
		}
	}
	for _, name := range slices.Sorted(maps.Keys(d.obs.Links)) {
		l := d.obs.Links[name]
		br, ok := bridge[l.Network]
		if have, there := d.obs.Links[br]; !ok || !l.Ours || l.Role() != link.Port || there && !have.Ours && !ofHost[br] {
			continue
		}
		want := l
		want.Master, want.Hairpin, want.Up = br, true, true
		want.Isolated = l.Isolated || apart[l.Network]
		if d.gone[br] {
			l.Master, l.Hairpin, l.Isolated = "", false, false
		}
		d.set(want.Change(l))
		if l.Master != br {
			delete(d.obs.VLANs, name) // those of the other bridge
		}
		d.members(name, false, vlans[l.Network])
	}
}

func (d *differ) neighbors() {
	// A foreign link in the place of a tunnel takes no entries.
	dev := map[string]bool{}
	for _, want := range d.p.Links {
		if l, ok := d.obs.Links[want.Name]; want.Mapped() && (!ok || l.Ours) {
			dev[want.Name] = true
		}
	}
	have := setOf(d.obs.Neighbors)
	for _, n := range d.p.Neighbors {
		if (dev[n.Dev] || n.Proxy) && (d.gone[n.Dev] || !have[n]) {
			d.plus("neighbor", n.command("replace"), func(k Kernel) error { return k.SetNeighbor(n) })
		}
	}
}

func (d *differ) routes() {
	foreign := map[routeKey]Route{}
	for _, r := range d.obs.Foreign {
		foreign[r.key()] = r
	}
	have := map[routeKey]Route{}
	for _, r := range d.obs.Routes {
		have[r.key()] = r
	}
	for _, r := range d.p.Routes {
		if d.left[r.Src] {
			r.Src = netip.Addr{} // the kernel refuses a source that the host has not got
		}
		if l, ok := d.obs.Links[r.Dev]; ok && !l.Ours && d.gone[r.Dev] {
			continue
		}
		if h, ok := have[r.key()]; ok && h.inKernel() == r.inKernel() && !d.gone[r.Dev] {
			continue
		}
		if f, ok := foreign[r.key()]; ok {
			d.conflicts = append(d.conflicts, fmt.Errorf("conflicting route %s dev %s: %w", f.Prefix, f.Dev, ErrForeign))
			continue
		}
		if h, ok := have[r.key()]; ok {
			d.fault(r.Dev, "the route to %s differs: it is %s", r.Prefix, h.spec())
		} else {
			d.fault(r.Dev, "the route to %s is missing", r.Prefix)
		}
		d.plus("route", "ip route replace "+r.spec(), func(k Kernel) error { return k.SetRoute(r) })
	}
}

// remove deletes the objects that the plan lacks, in the reverse order.
func (d *differ) remove() {
	planned := map[string]bool{}
	for _, l := range d.p.Links {
		planned[l.Name] = true
	}
	dies := func(dev string) bool { return d.gone[dev] || !planned[dev] }

	want := map[routeKey]bool{}
	for _, r := range d.p.Routes {
		want[r.key()] = true
	}
	rules := setOf(d.p.Rules)
	for _, r := range slices.Backward(d.obs.Rules) {
		if !rules[r] && (r.Goto == 0 || !slices.ContainsFunc(d.p.Rules, r.retargets)) {
			d.minus("rule", r.command("del"), func(k Kernel) error { return k.DelRule(r) })
		}
	}
	for _, r := range d.obs.Routes {
		// A route on a rebuilt device went with it.
		if !want[r.key()] && (r.Dev == "" || !d.gone[r.Dev]) {
			d.minus("route", "ip route del "+r.spec(), func(k Kernel) error { return k.DelRoute(r) })
		}
	}
	// Replacing changes an entry in place: only keys that no planned entry has go.
	neigh := map[Neighbor]bool{}
	for _, n := range d.p.Neighbors {
		neigh[n.key()] = true
	}
	for _, n := range slices.Backward(d.obs.Neighbors) {
		if !neigh[n.key()] && (n.Proxy || !dies(n.Dev)) {
			d.minus("neighbor", n.command("del"), func(k Kernel) error { return k.DelNeighbor(n) })
		}
	}
	drop := func(dev string, have, want []netip.Prefix) {
		for _, a := range have {
			if !slices.Contains(want, a) {
				d.minus("address", "ip addr del "+addrSpec(dev, a), func(k Kernel) error { return k.DelAddr(dev, a) })
			}
		}
	}
	for _, l := range d.p.Links {
		if !d.gone[l.Name] && !l.Shared {
			drop(l.Name, d.obs.Links[l.Name].Addrs, l.Addrs)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(d.obs.Links)) {
		l := d.obs.Links[name]
		switch {
		case !l.Ours || planned[name] || d.gone[name] || l.Role() == link.Port:
		case d.awaitsBlock(l):
			drop(name, l.Addrs, nil)
		default:
			d.minus("link", "ip link del "+name, func(k Kernel) error { return k.DelLink(name) })
		}
	}
}

// awaitsBlock reports whether a link is the bridge of a network in which this node has no block, and has ports of other
// programs. A node that starts without its state opens a block a moment later, and could not plug them in again.
func (d *differ) awaitsBlock(l link.Link) bool {
	isGuest := func(g Guest) bool { return g.Network == l.Network }
	return slices.ContainsFunc(d.p.Networks, func(n Network) bool { return n.Bridge == l.Name && !n.Foreign }) &&
		(d.obs.Unguarded[l.Name] || slices.ContainsFunc(d.obs.Guests, isGuest))
}

func setOf[T comparable](list []T) map[T]bool {
	set := make(map[T]bool, len(list))
	for _, v := range list {
		set[v] = true
	}
	return set
}
