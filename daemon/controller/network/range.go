package network

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"go4.org/netipx"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
	"nodenet/spec/word"
)

// pool is where ranges come from, and their length.
type pool struct {
	from netip.Prefix
	bits int
}

// deputyPools are those of the deputy. The founder uses them last, so the two choose different ranges in a partition.
var deputyPools = []pool{{netip.MustParsePrefix("10.192.0.0/11"), 16}, {netip.MustParsePrefix("172.30.0.0/15"), 20}}

// pools are those of the founder. The first continues after the range of the default network. Docker Swarm allocates
// from 10.0.0.0 upwards, and no route of a host shows its subnets.
var pools = []pool{
	{netip.MustParsePrefix("10.244.0.0/14"), 16},
	{netip.MustParsePrefix("10.248.0.0/13"), 16},
	{netip.MustParsePrefix("10.128.0.0/9"), 16},
	{netip.MustParsePrefix("10.0.0.0/8"), 16},
	{netip.MustParsePrefix("172.16.0.0/12"), 20},
	{netip.MustParsePrefix("192.168.0.0/16"), 24},
}

// firstTunnel is the least VXLAN identifier of a network of the cluster: Nodefiles count
// theirs from 1.
const firstTunnel = 10001

// deputyTunnel is the least one that the deputy chooses.
const deputyTunnel = 100001

// leastBlocks is how many bits number the blocks of a small network, so that each of up to 16
// nodes gets one.
const leastBlocks = 4

// ofRuntime reports whether a network came from Docker or Podman, where names of containers belong to their
// network, and has its name as the namespace.
func ofRuntime(n *spec.Network) bool {
	return n.Source != spec.FromCommand && n.Namespace == word.AsLabel(n.Name)
}

// apart returns a namespace for such a network that no other one of them has. Their names can differ where DNS
// names do not: a_b and a-b.
func apart(sn *state.Snapshot, n *spec.Network) string {
	taken := map[string]bool{}
	for _, o := range networks(sn) {
		if o.Name != n.Name && o.OfCluster() && o.Source != spec.FromCommand {
			taken[o.Namespace] = true
		}
	}
	free := n.Namespace
	for i := 2; taken[free]; i++ {
		free = fmt.Sprintf("%s-%d", n.Namespace[:min(len(n.Namespace), 59)], i)
	}
	return free
}

// complete gives a new network what it came without, and refuses what is not free.
func (ns *Networks) complete(sn *state.Snapshot, n *spec.Network, creator state.NodeID) error {
	if n.Name == state.RingServices || n.Name == state.RingNodePorts {
		return api.Invalid("network %s: the name has a meaning of its own: choose another", n.Name)
	}
	if n.Pin.IsValid() {
		return api.Invalid("network %s: pin is about one node: write the network in the Nodefiles, or leave pin out", n.Name)
	}
	if where := declared(sn, n.Name); where != "" {
		return api.Errorf(api.CodeExists, "network %s is declared in %s: choose another name", n.Name, where)
	}
	if err := ns.CheckPeers(sn, n); err != nil {
		return err
	}
	used, tunnels, dual := ns.used(sn, n.Name), map[uint32]bool{}, ns.Config.ServiceRange.Prefix6.IsValid()
	for _, o := range networks(sn) {
		tunnels[o.TunnelID] = true
		dual = dual || o.Prefix6.IsValid()
	}
	if !n.Prefix.IsValid() && n.Relayed() {
		return api.Invalid("network %s: which LAN is behind the relay? Write its range after the name", n.Name)
	}
	if !n.Prefix.IsValid() {
		if n.Prefix = ns.next(sn, creator, used); !n.Prefix.IsValid() {
			return api.Errorf(api.CodeExhausted, "network %s: no private range is free: name one", n.Name)
		}
	}
	if dual && !n.OnLAN() && routable6(sn, n) && !n.Prefix6.IsValid() {
		n.Prefix6 = beside(n.Prefix)
	}
	if n.Block == 0 && !n.Local() && !n.Segment() {
		n.Block = min(max(spec.DefaultBlock, n.Prefix.Bits()+leastBlocks), 30)
	}
	if !n.HostBridge() {
		n.Bridge = n.BridgeName()
	}
	if ofRuntime(n) {
		n.Namespace = apart(sn, n)
	}
	n.Complete()
	if n.Encapsulates() && n.TunnelID == 0 {
		n.TunnelID = firstTunnel
		if creator != ipam.Founder(sn, ns.RingID()) {
			n.TunnelID = deputyTunnel
		}
		for tunnels[n.TunnelID] {
			n.TunnelID++
		}
	}
	if err := n.Validate(); err != nil {
		return api.Invalid("network %s: %v", n.Name, err)
	}
	for _, u := range used {
		for _, p := range []netip.Prefix{n.Prefix, n.Prefix6} {
			if p.IsValid() && p.Overlaps(u.Prefix) && !(u.lan && (n.Local() || n.OnLAN())) {
				return api.Errorf(api.CodeExists, "network %s: range %s overlaps %s, %s: choose another, or leave it out", n.Name,
					p,
					u.Prefix, u.what)
			}
		}
	}
	for _, o := range networks(sn) {
		if why := n.Clash(o); why != "" && o.Name != n.Name {
			return api.Errorf(api.CodeExists, "network %s: %s: choose another", n.Name, why)
		}
	}
	return nil
}

// routable6 reports whether the overlay of a network can carry IPv6. Plain routes need an IPv6 underlay.
func routable6(sn *state.Snapshot, n *spec.Network) bool {
	return n.Overlay != spec.OverlayRoutes || !slices.ContainsFunc(sn.View().Nodes, func(o state.NodeView) bool {
		return cmp.Or(o.Underlay, o.Advertise).Is4()
	})
}

// use is a range that a new network must not have.
type use struct {
	netip.Prefix
	what string
	lan  bool // a network of overlay none may be the LAN
}

// used lists what the tables have of ranges and addresses, but for those of one network.
func (ns *Networks) used(sn *state.Snapshot, except string) (list []use) {
	add := func(lan bool, what string, prefixes ...netip.Prefix) {
		for _, p := range prefixes {
			if p.IsValid() {
				list = append(list, use{p.Masked(), what, lan})
			}
		}
	}
	v := sn.View()
	services := ns.Config.ServiceRange
	add(false, "the range of the services", services.Prefix, services.Prefix6)
	if e := v.Encryption; e.Wanted || e.Phase != state.PhaseOff {
		add(false, "the range of the tunnel addresses", e.Range)
	}
	if r, ok := state.Lookup[state.DeviceRange](sn, state.DeviceRangeID); ok {
		add(false, "the range of the devices", r.Prefix)
	}
	for node, n := range networks(sn) {
		what := "network " + n.Name
		if node != nil && !n.OfCluster() {
			what += " of " + node.Name
		}
		if n.Name != except {
			add(false, what, n.Prefix, n.Prefix6)
		}
	}
	for _, b := range state.Claims[state.Block](sn) {
		if b.Former() {
			add(false, "a former range of network "+b.Network, b.Range, b.Range6)
		}
	}
	add(false, "the range of Kubernetes' Services", v.KubernetesRanges...)
	for i := range v.Nodes {
		n := &v.Nodes[i]
		add(false, "the range of the services", n.ServiceRange, n.ServiceRange6)
		for _, l := range n.LANs {
			add(true, "a LAN of "+n.Name, l.Addr)
		}
		add(true, "a LAN of "+n.Name, n.OnLink...)
		for _, a := range n.HostAddrs() {
			if !v.Encryption.Range.Contains(a) { // a record has its tunnel address for a while after `encryption off`
				add(true, "an address of "+n.Name, netip.PrefixFrom(a, a.BitLen()))
			}
		}
	}
	return list
}

// Overlap names a network, a LAN or anything else of the cluster that has addresses of a range; empty: nothing has.
func (ns *Networks) Overlap(sn *state.Snapshot, p netip.Prefix) string {
	for _, u := range ns.used(sn, "") {
		if u.Overlaps(p) {
			return fmt.Sprintf("%s, %s", u.Prefix, u.what)
		}
	}
	return ""
}

// Free returns the range that a new network would get now, if others were taken too; invalid:
// none. Docker asks for it before it says the network's name.
func (ns *Networks) Free(taken ...netip.Prefix) netip.Prefix {
	sn := ns.Store.Snapshot()
	used := ns.used(sn, "")
	for _, p := range taken {
		used = append(used, use{Prefix: p})
	}
	return ns.next(sn, ns.creators(sn)[0], used)
}

// Check returns why Add would refuse a network, as far as this node knows.
func (ns *Networks) Check(n spec.Network) error {
	sn := ns.Store.Snapshot()
	return ns.complete(sn, &n, ns.creators(sn)[0])
}

// next returns the first range of a creator's pools that nothing overlaps; invalid: none.
func (ns *Networks) next(sn *state.Snapshot, creator state.NodeID, used []use) netip.Prefix {
	var taken netipx.IPSetBuilder
	for _, u := range used {
		taken.AddPrefix(u.Prefix)
	}
	if ns.Config.Cluster.ChosenRanges.Pods.IsValid() { // because the site uses it
		taken.AddPrefix(config.DefaultRanges().Pods)
	}
	last := firstFree(deputyPools, &taken)
	if creator != ipam.Founder(sn, ns.RingID()) {
		return last
	}
	for _, p := range deputyPools {
		taken.AddPrefix(p.from)
	}
	return cmp.Or(firstFree(pools, &taken), last)
}

func firstFree(pools []pool, taken *netipx.IPSetBuilder) netip.Prefix {
	set, _ := taken.IPSet() // the error only names invalid prefixes, which overlap nothing
	for _, pool := range pools {
		for p := netip.PrefixFrom(pool.from.Addr(), pool.bits); pool.from.Overlaps(p); {
			if !set.OverlapsPrefix(p) {
				return p
			}
			p = netip.PrefixFrom(spec.Last(p).Next(), pool.bits)
		}
	}
	return netip.Prefix{}
}

// beside returns the private IPv6 range for an IPv4 one, with its numbers in it:
// fd00:10:245::/112 for 10.245.0.0/16.
func beside(p netip.Prefix) netip.Prefix {
	out := [16]byte{0: 0xfd}
	for i, b := range p.Addr().As4() {
		if 8*i < p.Bits() { // the decimal digits, read as hexadecimal ones
			out[2+2*i], out[3+2*i] = b/100, b/10%10<<4|b%10
		}
	}
	return netip.PrefixFrom(netip.AddrFrom16(out), 128-(32-p.Bits()))
}
