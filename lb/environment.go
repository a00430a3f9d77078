package lb

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
	"nodenet/spec/word"
)

// environment is what the rules of a service depend on besides the service itself.
type environment struct {
	l   Local
	own []netip.Prefix
	// far reports networks that each node has for itself: a backend there on
	// another node cannot be reached from here, even where the same address
	// exists on this node too.
	far map[string]bool
	// onLAN reports the networks whose workloads have addresses of a LAN.
	onLAN map[string]bool
	// zones are those of the nodes that are in one, zone is this node's.
	zones map[state.NodeID]string
	zone  string

	networks []NetworkInfo
	blind    []netip.Prefix // blocks whose replies do not find the way back by this node
	routed   []netip.Prefix // see routedBesideBlocks
	card     uint32         // see cardMark
	segments bool           // there are networks that are one
	shadows  bool           // there are services with shadows
	devices  deviceLimits
	gate     gate
}

func newEnvironment(v *state.View, l Local) *environment {
	s := &environment{l: l, own: l.own(), far: make(map[string]bool), zones: zonesOf(v)}
	s.onLAN = map[string]bool{}
	s.zone = s.zones[l.Self]
	s.networks = networksOf(v, l)
	s.blind = blindBlocks(v, &l)
	s.routed = routedBesideBlocks(v)
	s.gate = gateOf(v, &l)
	s.card = cardMark(v, &l)
	s.shadows = countShadowed(v) > 0
	s.devices = deviceLimitsOf(v, &l)
	for i := range v.Networks {
		if v.Networks[i].Local() {
			s.far[v.Networks[i].Name] = true
		}
		s.onLAN[v.Networks[i].Name] = v.Networks[i].OnLAN()
		s.segments = s.segments || v.Networks[i].Ethernet()
	}
	return s
}

func (b *BridgeInfo) usable() bool {
	return b.Name != "" && (b.Prefix.IsValid() || b.Prefix6.IsValid())
}

// serviceState is what one service, or all published ports together, need in
// the kernel. It depends on no other service, so that one can be replaced in the
// index without a look at the others.
type serviceState struct {
	vips      []netip.Addr // that are programmed here
	externals []netip.Addr // the same of external addresses
	reserved  []netip.Addr // those of them that are announced
	aliases   []netip.Addr // see site.go
	frontends []Frontend
	publishes []Publish // see Table
	loopback  []Publish
	targets   []hosted
	sticky    []Target // backends that clients keep
	needs     []needed // further elements
	backends  int      // different addresses of one version, for people
	warnings  []string
}

// hosted is a target; host is set when it can be reached by an address of the
// node, not only by a VIP.
type hosted struct {
	Target
	host bool
}

// needed is an element of a set.
type needed struct {
	set     setID
	version nft.Version
	nft.Elem
}

// need adds an element to the set of an address's IP version.
func (p *serviceState) need(set setID, a netip.Addr, k nft.Key, val string) {
	p.needs = append(p.needs, needed{set, nft.VersionOf(a), nft.Elem{Key: string(k), Val: val}})
}

func (p *serviceState) warn(format string, args ...any) {
	p.warnings = append(p.warnings, fmt.Sprintf(format, args...))
}

// elsewhere reports whether a backend is on a network that another node has
// for itself, or at another site to which this node has no path.
func (env *environment) elsewhere(v *state.View, b *state.BackendOf) bool {
	if b.Site != nil {
		return !b.Site.Here && len(b.Site.Paths) == 0
	}
	if b.Endpoint != "" && env.misleads(b.Node, b.Addr) {
		if e := v.Endpoint(b.Node, b.Endpoint); e != nil && e.Mode == spec.ModeHost {
			return true
		}
	}
	if len(env.far) == 0 || b.Endpoint == "" || b.Node == env.l.Self {
		return false
	}
	e := v.Endpoint(b.Node, b.Endpoint)
	return e != nil && env.far[e.Network]
}

// members returns the addresses of clients in the cluster, this node among them; with some
// only those that are also in from.
func (env *environment) members(v nft.Version, from []netip.Prefix, some bool) (out []netip.Prefix) {
	all := slices.Clone(env.l.ClusterPrefixes)
	for _, a := range env.l.NodeAddrs {
		all = append(all, host(a))
	}
	for _, p := range ofVersion(all, v) {
		if !some {
			out = append(out, p)
		}
		for _, q := range from {
			if word.Inside(q, p) {
				out = append(out, q)
			} else if word.Inside(p, q) {
				out = append(out, p)
			}
		}
	}
	return out
}

// vip reports whether an address of a service can be programmed here.
func (env *environment) vip(p *serviceState, s *state.ServiceView, a netip.Addr) bool {
	in, resolver := env.l.Range, env.l.Resolver
	if nft.VersionOf(a) == nft.V6 {
		in, resolver = env.l.Range6, env.l.Resolver6
	}
	switch {
	case !a.IsValid():
		return false
	case a == resolver:
		return false // the resolver answers there itself
	case spec.Within(a, env.l.OtherRanges):
	case !in.IsValid():
		p.warn("service %s: vip %s: the services have no range of that version: name one after `services`", s.Key(), a)
		return false
	case !in.Contains(a):
		p.warn("service %s: vip %s is outside the service range %s", s.Key(), a, in.Masked())
		return false
	}
	return true
}

// published derives the state of the node's published ports.
func (env *environment) published(v *state.View) *serviceState {
	out := new(serviceState)
	for _, p := range shortestFirst(v.Publishes) {
		first, before := len(out.publishes), len(out.loopback)
		env.publish(v, out, p)
		if only := onlyVersion(v, &p); only.IsValid() {
			out.publishes, out.loopback = keepVersion(out.publishes, first, only), keepVersion(out.loopback, before, only)
		}
		out.fitLoopback(&p, before)
		out.spareDNS(&p, env.l.Gateways)
	}
	out.loopback = uniquePublishes(out.loopback)
	for _, p := range out.loopback {
		if at := env.l.loopback.Listener(p.proxied()); at.IsValid() {
			p.Target = at
			out.publishes = append(out.publishes, p)
		}
	}
	out.publishes = uniquePublishes(out.publishes)
	env.relayIPv6(v, out)
	return out
}

// twin is the IPv6 address that the target of a published port has too;
// invalid: none.
func (env *environment) twin(v *state.View, p *spec.Publish) netip.Addr {
	if p.Workload.ID != "" {
		e := v.Workload(p.Workload)
		if e == nil || !p.Target.Is4() {
			return netip.Addr{}
		}
		i := slices.IndexFunc(e.Addrs, netip.Addr.Is6)
		if i < 0 {
			return netip.Addr{} // attached before the network had IPv6
		}
		return e.Addrs[i]
	}
	for i := range env.l.Bridges {
		b := &env.l.Bridges[i]
		if a := spec.Twin(b.Prefix, b.Prefix6, p.Target); a.IsValid() {
			return a
		}
	}
	return netip.Addr{}
}

func (env *environment) publish(v *state.View, out *serviceState, p spec.Publish) {
	q := Publish{HostAddr: p.HostAddr, Proto: word.ProtocolNumber(p.Protocol), HostPort: p.HostPort,
		Target: netip.AddrPortFrom(p.Target, p.Port)}
	if inside, ok := env.l.Translated[q.HostAddr]; ok {
		q.HostAddr = inside
	}
	all := anyAddr(q.HostAddr)
	if a := env.twin(v, &p); q.HostAddr.Is6() && !q.HostAddr.IsLoopback() && a.IsValid() {
		q.Target = netip.AddrPortFrom(a, p.Port) // of a version that wrote the IPv4 one
	}
	switch {
	case q.Proto == 0:
		out.warn("publish %s: protocol %q: use tcp, udp or sctp", p.Key(), p.Protocol)
		return
	case q.Proto == nft.SCTP && env.l.NoSCTP:
		out.warn("publish %s: %s", p.Key(), untracked)
		return
	case q.Proto == nft.SCTP && q.HostAddr.IsLoopback():
		out.warn("publish %s: SCTP is not served on loopback: publish an address of the network, or none for all",
			p.Key())
		return
	case !p.Target.IsValid():
		out.warn("publish %s: no target address", p.Key())
		return
	case q.HostPort == 0 || p.Port == 0:
		out.warn("publish %s: port 0", p.Key())
		return
	case !all && !q.HostAddr.IsLoopback() && nft.VersionOf(q.HostAddr) != nft.VersionOf(q.Target.Addr()):
		out.warn("publish %s: %s and the target %s are of different IP versions: only a loopback address can be "+
			"published to the other one", p.Key(), q.HostAddr, p.Target)
		return
	}
	if len(env.l.NodeAddrs) > 0 && !all && !q.HostAddr.IsLoopback() && !slices.Contains(env.l.NodeAddrs, q.HostAddr) {
		out.warn("publish %s: %s is not an address of this node now", p.Key(), q.HostAddr)
	}
	out.publish(q, p.LastPort())
	if a := env.twin(v, &p); !p.HostAddr.IsValid() && a.IsValid() {
		// Every address of the host: its IPv6 ones too. On loopback the first
		// target stays.
		q.HostAddr, q.Target = anyOf(nft.V6), netip.AddrPortFrom(a, p.Port)
		out.publish(q, p.LastPort())
	}
}

// uniquePublishes sorts; of two for one port the first stays.
func uniquePublishes(p []Publish) []Publish {
	slices.SortStableFunc(p, comparePublish)
	return slices.CompactFunc(p, func(a, b Publish) bool { return comparePublish(a, b) == 0 })
}

// isLocal reports whether an address belongs to a workload of this node.
func (env *environment) isLocal(a netip.Addr) bool {
	for i := range env.own {
		if env.own[i].Contains(a) {
			return true
		}
	}
	return false
}

// bridgeOf is the MAC of the bridge behind which an address of this node is;
// zero: none of ours, or not there yet.
func (env *environment) bridgeOf(a netip.Addr) (mac [6]byte) {
	for _, br := range env.l.Bridges {
		if len(br.MAC) == 6 && (spec.Within(a, br.Own) || spec.Within(a, br.Arrived)) {
			copy(mac[:], br.MAC)
			break
		}
	}
	return mac
}

// base returns a table with everything that does not come from services and
// published ports.
func (env *environment) base(rev uint64) Table {
	l := &env.l
	t := Table{Rev: rev, Range: l.Range.Masked(), Range6: l.Range6.Masked(), Resolver: l.Resolver,
		Resolver6: l.Resolver6, held: l.held, marks: l.Marks, blind: env.blind, card: env.card, segments: env.segments,
		shadows: env.shadows, Addrs: slices.Clone(l.NodeAddrs), Networks: env.networks, gate: env.gate,
		entrances: l.Entrances, boundary: l.Boundary, foreignMarks: l.foreignMarks, OtherRanges: l.OtherRanges,
		sharedResolver: l.SharedResolver}
	for _, b := range l.Bridges {
		if !b.usable() {
			continue
		}
		t.Bridges = append(t.Bridges, Bridge{Name: b.Name, Prefix: b.Prefix.Masked(), Prefix6: b.Prefix6.Masked(),
			Others: b.Others, Internal: b.Internal, MasqueradeExcept: b.MasqueradeExcept})
		t.Links = append(t.Links, b.Name)
		if b.Served != "" {
			t.served = append(t.served, b.Served)
		}
		if b.Masquerade && !b.Internal {
			t.Masquerade = append(append(t.Masquerade, b.Prefix, b.Prefix6), b.Others...)
		}
		for _, own := range b.here() {
			t.routes = append(t.routes, nft.Route{Device: b.Name, Prefix: own})
		}
	}
	t.devices, t.routes = env.devices, append(t.routes, env.devices.routes()...)
	t.routes = slices.Concat(t.routes, env.gate.routes, l.Boundary.Routes)
	t.Links = append(t.Links, l.Links...)
	t.Tunnels, t.provider = slices.Clone(l.Links), l.Floating.Provider
	t.Masquerade, t.Cluster, t.Local, t.Shared = maximal(t.Masquerade), maximal(l.ClusterPrefixes),
		maximal(env.own), maximal(l.Shared)
	t.routed = maximal(slices.Concat(env.routed, t.Local, t.Shared))
	t.vipBlocks = maximal(slices.Concat(l.VIPBlocks, l.OtherRanges))
	t.bridgeMACs = l.BridgeMACs
	t.otherLinks = l.OtherLinks
	slices.SortStableFunc(t.Bridges, func(a, b Bridge) int { return strings.Compare(a.Name, b.Name) })
	t.Bridges = slices.CompactFunc(t.Bridges, func(a, b Bridge) bool { return a.Name == b.Name })
	slices.Sort(t.Links)
	t.Links = slices.Compact(t.Links)
	slices.Sort(t.Tunnels)
	t.Tunnels = slices.Compact(t.Tunnels)
	slices.SortFunc(t.Addrs, netip.Addr.Compare)
	if len(l.LANs) > 0 {
		t.here = slices.Clone(l.ClusterPrefixes)
		for _, a := range l.NodeAddrs {
			t.here = append(t.here, host(a))
		}
		t.here = maximal(t.here)
	}
	return t
}
