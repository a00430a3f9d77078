package policy

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"time"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// methodPolicy is the RPC that traces a connection through another node's rules.
const methodPolicy = "policy.trace"

// maxPolicyPairs bounds how many connections one question may stand for.
const maxPolicyPairs = 256

// policyProbe is the question of methodPolicy.
type policyProbe struct {
	Src  netip.Addr     `cbor:"1,keyasint"`
	Dst  netip.AddrPort `cbor:"2,keyasint"`
	Prot uint8          `cbor:"3,keyasint"`
}

// Test evaluates each pair of addresses that two ends stand for by the
// records, and by the rules in the kernels of the nodes of both.
func (c *Policies) Test(ctx context.Context, q url.Values) (api.PolicyTest, error) {
	out := api.PolicyTest{From: q.Get("from"), To: q.Get("to"), Protocol: q.Get("protocol")}
	proto := word.ProtocolNumber(out.Protocol)
	if proto == 0 {
		return out, api.Invalid("protocol %q: use tcp, udp or sctp", out.Protocol)
	}
	port, err := strconv.ParseUint(q.Get("port"), 10, 16)
	if err != nil || port == 0 {
		return out, api.Invalid("port %q: want 1 to 65535", q.Get("port"))
	}
	out.Port = uint16(port)
	v := c.Store.Snapshot().View()
	from, err := policyEnd(v, out.From, 0, "")
	if err != nil {
		return out, err
	}
	to, err := policyEnd(v, out.To, out.Port, out.Protocol)
	if err != nil {
		return out, err
	}
	if len(from)*len(to) > maxPolicyPairs {
		return out, api.Invalid("%s to %s: %d connections, at most %d are tested at once: name a backend", out.From,
			out.To, len(from)*len(to), maxPolicyPairs)
	}
	_, err = netip.ParseAddr(out.To)
	byName := err != nil
	for _, a := range from {
		for _, b := range to {
			if a.Addr().Is4() != b.Addr().Is4() {
				continue
			}
			r := c.policyResult(ctx, v, a.Addr(), b, proto)
			// A name also stands for the published ports that lead to it.
			if r.Trust != "" && byName && isPublished(c.Store.Snapshot(), b, proto) {
				r.Trust = ""
			}
			r.Allowed = r.Allowed && r.Trust == ""
			out.Results = append(out.Results, r)
		}
	}
	if len(out.Results) == 0 {
		return out, api.Invalid("%s and %s have no addresses of one IP version", out.From, out.To)
	}
	return out, nil
}

func (c *Policies) policyResult(ctx context.Context, v *state.View, src netip.Addr, dst netip.AddrPort,
	proto uint8) api.PolicyResult {
	r := Evaluate(v, src, dst, proto)
	ends := []*api.PolicySide{&r.Egress, &r.Ingress}
	var ask []state.NodeID
	for _, end := range ends {
		if id := state.NodeID(end.Node); id != "" && !slices.Contains(ask, id) {
			ask = append(ask, id)
		}
	}
	var forwarder state.NodeID // leaves the isolation of networks to another node, such as a device's at another site
	if d := v.DeviceAt(src); d != nil {
		if route := d.RouteTo(dst.Addr()); route != nil && route.Gateway != "" {
			if forwarder = d.Node; !slices.Contains(ask, route.Gateway) {
				ask = append(ask, route.Gateway)
			}
		}
	}
	// Docker masquerades its own networks. So this node judges such a container, and the target's node sees this one.
	gatekeeper := state.NodeID(r.Ingress.Node)
	remoteSrc := src
	if own := c.masqueradedAs(v, src, gatekeeper); own.IsValid() {
		forwarder = gatekeeper
		gatekeeper = c.Self
		remoteSrc = own
		ask = slices.Insert(ask, 0, c.Self)
		r.Ingress = Evaluate(v, own, dst, proto).Ingress
		r.Allowed = r.Networks == "" && r.Ingress.Allowed
	}
	if len(ask) == 0 {
		ask = []state.NodeID{c.Self} // between outsiders, and by this node
	}
	if src == dst.Addr() {
		ask = nil // it leaves its namespace for a service only, and comes back
	}
	for _, id := range ask {
		probe := policyProbe{src, dst, proto}
		if id != c.Self {
			probe.Src = remoteSrc
		}
		k, err := c.policyKernel(ctx, id, probe)
		k.Node = v.NodeName(id)
		k.Untrusted = k.Untrusted && len(endAt(v, probe.Src).nodes) == 0 // nodes use the tunnels
		entersHere := k.Untrusted && id != c.Self && c.Rules.Admits(src, dst.Addr())
		if entersHere {
			k.Untrusted = false
			k.Reason = ""
		}
		if err != nil {
			k.Error = err.Error()
		} else {
			// Each node enforces the policies of its own end.
			allowed := r.Networks == "" || id == forwarder
			for _, end := range ends {
				allowed = allowed && (end.Allowed || end.Node != string(id))
			}
			k.Differs = k.Allowed != allowed
		}
		byHost := k.Untrusted && r.Ingress.Node == "" && !k.Allowed // the target is no workload
		k.Differs = k.Differs && !byHost
		if byHost || k.Untrusted && id == gatekeeper {
			r.Trust = cmp.Or(k.Reason, "no rule trusts it") // a node of the baseline gives no reason
		}
		r.Differs = r.Differs || k.Differs
		r.Kernel = append(r.Kernel, k)
	}
	for _, end := range ends {
		if end.Node != "" {
			end.Node = v.NodeName(state.NodeID(end.Node))
		}
	}
	return r
}

// masqueradedAs returns the address with which a container on Docker's own networks arrives at another node; invalid:
// the client is no such container, or the node is this one.
func (c *Policies) masqueradedAs(v *state.View, client netip.Addr, at state.NodeID) netip.Addr {
	self := v.NodeByID(c.Self)
	if at == "" || at == c.Self || self == nil || v.WorkloadAt(client) != nil || !c.Rules.IsContainer(client) {
		return netip.Addr{}
	}
	for _, a := range slices.Backward(v.AddrsOf(self)) { // those in its networks come last
		if a.Is4() == client.Is4() {
			return a
		}
	}
	return netip.Addr{}
}

// isPublished reports whether a workload's port is the target of a published port, a node port or an external address.
func isPublished(sn *state.Snapshot, dst netip.AddrPort, proto uint8) bool {
	e := sn.View().WorkloadAt(dst.Addr())
	if e == nil {
		return false
	}
	leadsThere := func(a netip.Addr, protocol string, first, more uint16) bool {
		return slices.Contains(e.Addrs, a) && word.ProtocolNumber(protocol) == proto && dst.Port()-first <= more
	}
	for _, p := range state.All[spec.Publish](sn) {
		target := p.Target
		if w := sn.View().Workload(p.Workload); w != nil && len(w.Addrs) > 0 {
			target = w.Addrs[0]
		}
		if leadsThere(target, p.Protocol, p.Port, p.LastPort()-p.HostPort) {
			return true
		}
	}
	for s := range sn.View().Services() {
		for _, b := range s.Backends {
			for i, target := range b.Targets {
				p := &s.Ports[i]
				if (p.NodePort != 0 || len(s.Addresses) > 0) && leadsThere(b.Addr, p.Protocol, target, max(p.Port, p.Last)-p.Port) {
					return true
				}
			}
		}
	}
	return false
}

// policyKernel asks a node to trace a connection through the rules in its kernel.
func (c *Policies) policyKernel(ctx context.Context, id state.NodeID, p policyProbe) (api.PolicyKernel, error) {
	if id == c.Self {
		return c.Rules.TracePolicy(p.Src, p.Dst, p.Prot)
	}
	return controller.Ask[api.PolicyKernel](ctx, c.Peers, id, methodPolicy, 5*time.Second, p)
}

// Handlers are the questions of other nodes about policies.
func (c *Policies) Handlers() map[string]controller.Handler {
	return map[string]controller.Handler{
		methodPolicy: controller.Handle(func(_ context.Context, _ state.NodeID, p policyProbe) (api.PolicyKernel, error) {
			if !p.Src.IsValid() || !p.Dst.IsValid() || p.Src.Is4() != p.Dst.Addr().Is4() {
				return api.PolicyKernel{}, fmt.Errorf("%s to %s: not two addresses of one IP version", p.Src, p.Dst)
			}
			return c.Rules.TracePolicy(p.Src, p.Dst, p.Prot)
		}),
	}
}

// policyEnd returns the addresses that a word stands for: an address, an
// endpoint, or the backends of a service, which its VIP names too. With port
// 0, ports are of no interest.
func policyEnd(v *state.View, word string, port uint16, protocol string) ([]netip.AddrPort, error) {
	if a, err := netip.ParseAddr(word); err == nil {
		for s := range v.Services() {
			if s.IsVIP(a) {
				all, err := backendsAt(s, port, protocol)
				return slices.DeleteFunc(all, func(b netip.AddrPort) bool { return b.Addr().Is4() != a.Is4() }), err
			}
		}
		return []netip.AddrPort{netip.AddrPortFrom(a, port)}, nil
	}
	name, ns := spec.SplitName(word)
	found, err := spec.FindCalled(word, v.Endpoints(), (*state.EndpointView).Called)
	s := v.ServiceCalled(word, found)
	// A workload comes before a service of the same name, but not by an alias.
	exact := func(e *state.EndpointView) bool {
		return len(e.Addrs) > 0 && (e.ID == word || e.Name == name && e.Namespace == ns)
	}
	if s != nil && !slices.ContainsFunc(found, exact) {
		return backendsAt(s, port, protocol)
	}
	if err != nil {
		return nil, api.Invalid("%v", err)
	}
	var out []netip.AddrPort
	for _, e := range found {
		for _, a := range e.Addrs {
			out = append(out, netip.AddrPortFrom(a, port))
		}
	}
	if len(out) > 0 {
		return out, nil
	}
	return nil, &api.Error{Code: api.CodeNotFound, Message: fmt.Sprintf("%s: no endpoint, service or address of that "+
		"name: `nodectl endpoints` lists them", word)}
}

// backendsAt returns where a service's port leads.
func backendsAt(s *state.ServiceView, port uint16, protocol string) ([]netip.AddrPort, error) {
	var out []netip.AddrPort
	at := slices.IndexFunc(s.Ports, func(p spec.ServicePort) bool {
		return p.Protocol == protocol && p.Port <= port && port <= max(p.Port, p.Last)
	})
	if at < 0 && port != 0 {
		return nil, api.Invalid("service %s has no port %d/%s", s.FullName(), port, protocol)
	}
	for _, b := range s.Backends {
		switch {
		case port == 0:
			out = append(out, netip.AddrPortFrom(b.Addr, 0))
		case at < len(b.Targets) && b.Targets[at] != 0:
			out = append(out, netip.AddrPortFrom(b.Addr, b.Targets[at]+port-s.Ports[at].Port))
		}
	}
	if len(out) == 0 {
		return nil, &api.Error{Code: api.CodeNotFound, Message: fmt.Sprintf("service %s has no backends", s.FullName())}
	}
	return out, nil
}
