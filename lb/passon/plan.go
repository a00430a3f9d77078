package passon

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/health"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

const (
	// maxHops bounds the nodes that one segment visits.
	maxHops = 16
	// grace is how long the node that has a connection may take to become known.
	grace = 10 * time.Second
	// failoverTime is how long the death of a node explains segments that no node knows.
	failoverTime = 2 * time.Minute
)

// Hop is the next hop to another node. The zero value means that there is no such node.
type Hop struct {
	Via netip.Addr
	Dev string // empty: that of the route to Via
}

// Input is what the rules are derived from.
type Input struct {
	View *state.View
	// Hop returns the next hop to a node for packets to an address, if there is one.
	Hop func(*state.NodeView, netip.Addr) Hop
	// Devices returns a pattern for the devices by which other nodes pass segments; empty: any.
	Devices  func(*state.View) string
	MTU      int      // the smallest of the tunnels; 0: there is none
	WebPorts []uint16 // of this node's ingress
}

// ports is a range of TCP ports.
type ports struct{ first, last uint16 }

// target is an address, or the service range, whose packets may arrive at several nodes.
type target struct {
	prefix netip.Prefix
	ports  []ports
	method placement.Method
	active bool // this node attracts it
	// Segments from outside go to first, the carrier with the lowest ID. Those from other nodes go to next, the one
	// after this node. So they cannot loop, and miss no carrier that all nodes know.
	first, next Hop
	// unsure: a carrier may be unknown yet, so a segment that no node knows is dropped for a while before its reset.
	unsure bool
	// holder forwards this node's replies: a cloud accepts them from no other node, or a carrier is half-broken.
	holder Hop
	// These are this node's parts in a placement.Detour.
	receives bool // it forwards the replies of other carriers
	watched  bool // it resets their connections that get none
	strict   bool // it resets their silent ones too
	cutOff   bool // its own silent ones are reset
	stranded bool // it cannot serve its own
}

// plan is the desired state.
type plan struct {
	targets  []target
	inside   []netip.Prefix // sources that their own node translates
	devices  string
	mtu      int
	until    time.Time // when it has to be derived again; zero: never
	problems []api.Problem
}

var notPassed = health.Warning("connections-not-kept")

func derive(in *Input, now time.Time) *plan {
	v, p := in.View, &plan{mtu: in.MTU}
	self := v.NodeByID(v.Self)
	if self == nil || len(v.Nodes) < 2 || !v.SharesAddresses() {
		return p
	}
	carriers := placement.Carriers(v)
	for _, a := range placement.Attracted(v, self) {
		if a.Kind != placement.AttractsAddress && a.Kind != placement.AttractsServices {
			continue
		}
		t := target{prefix: a.Prefix, ports: portsOf(a.Address, in.WebPorts), method: a.Method, active: a.Active}
		live := slices.DeleteFunc(slices.Clone(carriers[a.Prefix]), func(n *state.NodeView) bool { return !forwards(n) })
		considered := live
		if !a.Active && !slices.Contains(self.Carries, a.Prefix) { // it may have left the list because it is stranded
			considered = append(slices.Clip(live), self)
		}
		detour := placement.DetourFor(v, &a, considered)
		p.link(in, &t, slices.DeleteFunc(live, func(n *state.NodeView) bool {
			return slices.Contains(detour.Stranded, n.ID)
		}))
		t.follow(in, &detour)
		if a.Method == placement.ByProvider {
			if n := placement.ProviderHolder(v, a.Prefix.Addr()); n != nil && !n.Self && forwards(n) {
				t.holder = in.Hop(n, a.Prefix.Addr())
			}
		}
		t.unsure = p.unsure(v, &a, carriers[a.Prefix], now)
		p.targets = append(p.targets, t)
	}
	if len(p.targets) > 0 {
		p.devices = in.Devices(v)
		p.inside = Inside(v)
	}
	return p
}

// Inside returns the addresses of workloads and devices. Their connections always pass the same node.
func Inside(v *state.View) (out []netip.Prefix) {
	for i := range v.Networks {
		if n := &v.Networks[i]; !n.OnLAN() && !n.AddressesOnly {
			out = append(out, n.Ranges()...)
		}
	}
	if v.DeviceRange.IsValid() {
		out = append(out, v.DeviceRange)
	}
	return out
}

// portsOf returns the TCP ports that the cluster serves at an address, or with nil in the service range. The others
// may belong to a machine that has the address.
func portsOf(x *placement.ExternalAddr, web []uint16) (out []ports) {
	if x == nil || x.Method == placement.ByARP { // no machine has these
		return []ports{{0, 1<<16 - 1}}
	}
	if x.Role == state.RoleIngress {
		for _, p := range append([]uint16{config.DefaultHTTP, config.DefaultHTTPS}, web...) {
			out = append(out, ports{p, p})
		}
	}
	for _, s := range x.Services {
		for _, p := range s.Ports {
			if p.Protocol == "tcp" {
				out = append(out, ports{p.Port, max(p.Port, p.Last)})
			}
		}
	}
	slices.SortFunc(out, func(a, b ports) int { return cmp.Or(cmp.Compare(a.first, b.first), cmp.Compare(a.last, b.last)) })
	return slices.Compact(out)
}

// forwards reports whether a node's kernel may still translate its connections. A dead node serves for a short hold,
// and as long as only its daemon is down.
func forwards(n *state.NodeView) bool { return n.Self || n.State.Living() || n.Serving() }

// follow fills in this node's part in a detour.
func (t *target) follow(in *Input, d *placement.Detour) {
	self := in.View.Self
	t.stranded = slices.Contains(d.Stranded, self)
	if slices.Contains(d.Relayed, self) {
		t.holder = in.Hop(d.Via, t.prefix.Addr())
	}
	t.receives = len(d.Relayed) > 0 && d.Via.ID == self
	t.watched = t.receives && d.Watched && t.first.Via.IsValid()
	t.strict = t.watched && len(d.CutOff) > 0
	t.cutOff = slices.Contains(d.CutOff, self)
}

// link fills in the hops of a target, given the carriers that get segments.
func (p *plan) link(in *Input, t *target, carriers []*state.NodeView) {
	addr, count := t.prefix.Addr(), 0
	for _, n := range carriers {
		if count++; n.Self {
			continue
		}
		hop := in.Hop(n, addr)
		if !hop.Via.IsValid() {
			p.problems = append(p.problems, notPassed.Problem(addr.String(),
				fmt.Sprintf("connections to %s break if they move here from %s: "+
					"no tunnel or LAN connects the nodes", addr, n.Name),
				"add a network with `overlay vxlan`"))
		}
		t.first = cmp.Or(t.first, hop)
		if n.ID > in.View.Self {
			t.next = cmp.Or(t.next, hop)
		}
	}
	if count > maxHops {
		p.problems = append(p.problems, notPassed.Problem(addr.String(),
			fmt.Sprintf("%d nodes receive connections to %s, and some of these break when they move", count, addr),
			fmt.Sprintf("route the address to at most %d nodes", maxHops)))
	}
}

// unsure reports whether a node may have connections to a prefix without being among its live carriers: it has just
// begun to receive them, or this node is cut off or has just returned.
func (p *plan) unsure(v *state.View, a *placement.Attraction, carriers []*state.NodeView, now time.Time) bool {
	within := func(t time.Time, d time.Duration) bool {
		end := t.Add(d)
		if end.After(now) && (p.until.IsZero() || end.Before(p.until)) {
			p.until = end
		}
		return end.After(now)
	}
	nodes := carriers
	if a.Address != nil {
		nodes = a.Address.Candidates
	}
	var live int
	var returned time.Time
	for _, n := range nodes {
		if n.Self || n.State.Living() {
			live++
		}
		if !n.Self && n.State.Living() && n.Since.After(returned) {
			returned = n.Since
		}
	}
	majority := placement.SideOf(live, len(nodes)) == placement.Majority
	for _, n := range carriers {
		if !forwards(n) && n.Since.After(returned) && (majority || succeeds(a, n)) && within(n.Since, failoverTime) {
			return false
		}
	}
	unlisted := func(id state.NodeID) bool {
		return id != v.Self && !slices.ContainsFunc(carriers, func(n *state.NodeView) bool { return n.ID == id })
	}
	return a.Method == placement.ByStatic || !majority || slices.ContainsFunc(a.Nodes, unlisted) || within(returned, grace)
}

// succeeds reports whether this node has a floating IP only because another one is dead.
func succeeds(a *placement.Attraction, dead *state.NodeView) bool {
	if a.Method != placement.ByARP {
		return a.Method == placement.ByProvider
	}
	order := a.Address.Candidates
	return a.Address.Role == state.RoleIngress || // it does not move back
		slices.IndexFunc(order, func(n *state.NodeView) bool { return n.ID == dead.ID }) <
			slices.IndexFunc(order, func(n *state.NodeView) bool { return n.Self })
}

// unaffected reports whether two inputs have the same plan.
func unaffected(was, now *Input) bool {
	c := now.View.Since(was.View)
	external := func(s *state.ServiceView) bool { return s != nil && len(s.Addresses) > 0 }
	return was.MTU == now.MTU && slices.Equal(was.WebPorts, now.WebPorts) &&
		!c.All && !c.Nodes && !c.Networks && !c.Devices &&
		!slices.ContainsFunc(c.Services, func(s state.Change[state.ServiceView]) bool {
			return external(s.Old) || external(s.New)
		})
}
