// Package explain shows what leads packets from this node to a workload, a service or an address,
// from its record to the last probe, and which part of that is broken. It also explains nodes, networks, policies,
// web routes, leases and names, and why a client cannot connect to a port.
package explain

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/daemon/diag/describe"
	"nodenet/daemon/diag/findings"
	"nodenet/internal/access"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Options of an Explainer.
type Options struct {
	controller.Env
	Links   Links
	Objects Objects
	// Owner is `nodectl ipam explain`.
	Owner func(context.Context, url.Values) (*api.Explanation, error)
	// Attachment returns what a workload of this node was given.
	Attachment func(*state.Endpoint) *spec.Attachment
	Service    func(ctx context.Context, name string, count bool) (*api.Service, error)
	// Trace is `nodectl lb trace`.
	Trace func(context.Context, url.Values) (api.LBTrace, error)
	// Nodes are the other nodes as `nodectl status` shows them.
	Nodes func(*state.View) []api.Peer
	// HostAddrs are the addresses of this host's interfaces.
	HostAddrs func() []netip.Addr
	// Health and Use are parts of `nodectl status`.
	Health   func(*state.Snapshot) ([]api.SubsystemStatus, []api.Problem)
	Use      func(*state.Snapshot, *state.View, *state.NetworkView) api.NetworkStatus
	Policies Policies
	// WebRoutes lists the routes of the web entry, and WebTrace is `nodectl ingress trace`.
	WebRoutes func() []api.IngressRoute
	WebTrace  func(context.Context, url.Values) (*api.IngressTrace, error)
	// Query asks this node's DNS server.
	Query func(context.Context, api.DNSQuery) (*api.DNSAnswer, error)
	// TraceDNS is Query with the steps to the response.
	TraceDNS func(context.Context, api.DNSQuery) (*api.DNSTrace, error)
	// Resolver returns the DNS settings that workloads of a namespace get.
	Resolver func(namespace string) api.DNSConfig
	// Clients are those of this node, and Zones is dns.Server.Zones.
	Clients func(*state.View) *access.Clients
	Zones   func(client netip.Addr, socket netip.AddrPort) (zones []string, listens bool)
	// Refused reports whether a call reached the other node, and failed there.
	Refused func(error) bool
}

// Policies are those of the cluster; see policy.Policies.
type Policies interface {
	List(context.Context) ([]api.Policy, error)
	Test(context.Context, url.Values) (api.PolicyTest, error)
}

// Links compares the objects in the kernel with what the overlay wants; see overlay.Overlay.
type Links interface {
	Explain(a netip.Addr, mac string) ([]api.Check, error)
	ExplainInterface(*spec.Attachment, *spec.Interface) ([]api.Check, error)
	ExplainNeighbor(ctx context.Context, network string, a netip.Addr, mac string) ([]api.Check, error)
}

// Explainer answers for this node.
type Explainer struct {
	Options
	followers followers
}

// New returns an Explainer.
func New(o Options) *Explainer { return &Explainer{Options: o} }

// destination explains an address, a workload or a service.
func (x *Explainer) destination(ctx context.Context, v *state.View, t *api.Trail, target string) error {
	service, addr, err := find(v, target)
	if err != nil {
		return err
	}
	return x.follow(ctx, v, t, service, addr)
}

// follow adds the way to a service and one of its backends or, without a service, to an address.
func (x *Explainer) follow(ctx context.Context, v *state.View, t *api.Trail, service string,
	addr netip.Addr) (err error) {
	if service != "" {
		if addr, err = x.service(ctx, t, service); err != nil || !addr.IsValid() {
			return err
		}
	}
	t.Addr = cmp.Or(t.Addr, addr)
	if steps := externals(v, nil, addr); service == "" && steps != nil {
		t.Summary, t.Steps = addr.String()+" is an address of the ingress", append(t.Steps, steps...)
		return nil
	}
	summary, steps, err := x.address(ctx, v, addr)
	t.Summary, t.Steps = cmp.Or(t.Summary, summary), append(t.Steps, steps...)
	return err
}

// find returns the service or the address that people mean. Like in DNS, a service comes
// before a workload of the same name.
func find(v *state.View, target string) (service string, a netip.Addr, err error) {
	if a, err := netip.ParseAddr(target); err == nil {
		a = a.Unmap()
		for s := range v.Services() {
			if s.VIP == a || s.VIP6 == a || slices.Contains(s.Addresses, a) {
				return s.FullName(), a, nil
			}
		}
		return "", a, nil
	}
	found, err := spec.FindCalled(target, v.Endpoints(), (*state.EndpointView).Called)
	if s := v.ServiceCalled(target, found); s != nil {
		return s.FullName(), a, nil
	}
	if err != nil {
		return "", a, api.Invalid("%v", err)
	}
	if len(found) > 0 {
		e, err := workloadCalled(v, target)
		if err != nil {
			return "", a, err
		}
		return "", e.Addrs[0], nil
	}
	name, namespace := spec.SplitName(target)
	var names []string
	for e := range v.Endpoints() {
		names = append(names, e.FullName())
	}
	for s := range v.Services() {
		names = append(names, s.FullName())
	}
	hint := "`nodectl endpoints` and `nodectl service ls` list them"
	if near := word.Nearest(name+"."+namespace, names); near != "" {
		hint = "did you mean " + near + "?"
	}
	return "", a, api.Errorf(api.CodeNotFound, "no address, workload or service %s: %s", target, hint)
}

// address explains an address that is not a service's.
func (x *Explainer) address(ctx context.Context, v *state.View, a netip.Addr) (summary string, steps []api.Check,
	err error) {
	o, err := x.Owner(ctx, url.Values{"addr": {a.String()}})
	if err != nil {
		return "", nil, err
	}
	steps = append(owner(o), allowFrom(v, v.WorkloadAt(a))...)
	node := nodeOf(v, a, o.Network)
	remote := node != "" && node != x.Self
	if remote {
		steps = append(steps, x.peer(v, node))
		steps = append(steps, x.encryption(v, node, o.Network)...)
	}
	mac := ""
	if e := v.WorkloadAt(a); e != nil {
		mac = e.MAC
	}
	more, err := x.Links.Explain(a, mac)
	if err != nil {
		return "", nil, err
	}
	steps = append(steps, more...)
	if remote {
		steps = append(steps, x.probe(v, node)...)
		return o.Summary, append(steps, x.there(ctx, v, node, a)...), nil
	}
	more, err = x.here(ctx, a)
	return o.Summary, append(steps, more...), err
}

// owner turns the owner of an address into steps.
func owner(o *api.Explanation) []api.Check {
	record := api.Check{Name: "record", Status: api.CheckOK, Detail: o.Summary}
	if len(o.Holders) > 0 {
		h := o.Holders[0]
		record.Detail = strings.TrimSuffix(fmt.Sprintf("%s %s, %s", h.What, h.Name, h.Detail), ", ")
	}
	if o.Free != "" {
		record.Status, record.Detail = api.CheckFail, "no workload has this address: "+o.Free
		record.Fix = "`nodectl endpoints` lists the workloads with their addresses"
	}
	steps := []api.Check{record}
	if o.Network == "" {
		return steps
	}
	c := api.Check{Name: "owner", Status: api.CheckOK}
	var parts []string
	if p := o.Part; p != nil {
		parts = append(parts, fmt.Sprintf("%s belongs to %s (%s)", p.Text, p.Owner, p.State))
	}
	if b := o.Block; b != nil && b.Node != "" {
		parts = append(parts, fmt.Sprintf("block %s is open on %s", b.Prefix, b.Node))
	}
	if len(o.Conflicts) > 0 {
		parts, c.Status, c.Fix = append(parts, o.Conflicts...), api.CheckWarn, "see `nodectl conflicts`"
	}
	if c.Detail = strings.Join(parts, ", "); c.Detail == "" {
		return steps
	}
	return append(steps, c)
}

// nodeOf returns the node that has an address, or whose block it is in; empty: none.
func nodeOf(v *state.View, a netip.Addr, network string) state.NodeID {
	if e := v.WorkloadAt(a); e != nil {
		return e.Owner
	}
	for i := range v.Nodes {
		for _, b := range v.Nodes[i].Blocks {
			if b.Network == network && b.Prefix.Contains(a) {
				return v.Nodes[i].ID
			}
		}
	}
	return ""
}

func (x *Explainer) peerOf(v *state.View, id state.NodeID) api.Peer {
	for _, p := range x.Nodes(v) {
		if p.ID == string(id) {
			return p
		}
	}
	return api.Peer{Name: v.NodeName(id), State: state.Unknown.String()}
}

// peer is a node that packets must reach. So it fails while the node is down.
func (x *Explainer) peer(v *state.View, id state.NodeID) api.Check {
	p := x.peerOf(v, id)
	c := api.Check{Name: "peer", Status: api.CheckOK, Detail: fmt.Sprintf("%s at %s is %s", p.Name, p.Address, p.State)}
	if v.NodeByID(id).Drained() {
		c.Detail += " and drained"
	}
	if found := x.problems().about(c.Name, p.Name, findings.PartPeers); len(found) > 0 {
		c.Status, c.Code, c.Fix = found[0].Status, found[0].Code, found[0].Fix
		if p.State == state.Alive.String() && !v.NodeByID(id).Drained() {
			c.Detail = found[0].Detail
		}
	}
	switch {
	case p.State != state.Alive.String():
		c.Status, c.Fix = api.CheckFail, cmp.Or(c.Fix, "see `nodectl peers`")
	case !p.Connected && p.LastError != "":
		c.Status, c.Detail = api.CheckWarn, c.Detail+", but gets no records: "+p.LastError
	}
	return c
}

// encryption is the way of a network's encrypted packets to a node. There is no step while the cluster sends none.
func (x *Explainer) encryption(v *state.View, id state.NodeID, network string) []api.Check {
	if awaitsEncryption(v, id, network) {
		return []api.Check{fail("encryption", "see `nodectl encryption status`",
			"the path to %s is public, and carries no workload traffic until it is encrypted", v.NodeName(id))}
	}
	nw := v.Network(network)
	if nw == nil || v.Encryption.Phase < state.PhaseCarry {
		return nil
	}
	p, c := x.peerOf(v, id), api.Check{Name: "encryption", Status: api.CheckOK}
	switch way := p.Encrypted; {
	case nw.Phase == state.PhaseOff:
		c.Status, c.Detail = api.CheckSkip, "network "+network+" stays unencrypted: see `nodectl encryption status`"
	case way == nil:
		c.Status, c.Detail, c.Fix = api.CheckFail, p.Name+" has no WireGuard key", "see `nodectl status` there"
	case way.Kind == api.WayNone:
		c.Status, c.Detail = api.CheckFail, "no path to "+p.Name+", neither direct nor by a relay"
		c.Guess = fmt.Sprintf("no node that both can reach has port %d open for TCP and UDP", x.Config.Cluster.SyncPort)
	case way.Kind == api.WayIdle:
		c.Status, c.Detail = api.CheckSkip, "not probed recently: a large cluster probes the paths that are in use"
	default:
		c.Detail = describe.WayText(p.Name, way)
		if way.Endpoint.IsValid() {
			c.Detail += " to " + way.Endpoint.String()
		}
		c.Detail += ", tunnel address " + way.Tunnel.String()
		if way.Shortcut {
			c.Detail += "; busy traffic between blocks skips VXLAN"
		}
	}
	return []api.Check{c}
}

func awaitsEncryption(v *state.View, id state.NodeID, network string) bool {
	nw, node := v.Network(network), v.NodeByID(id)
	return nw != nil && node != nil && v.AwaitsEncryption(nw, node)
}

// probe is what is known of the way to a node.
func (x *Explainer) probe(v *state.View, id state.NodeID) []api.Check {
	p := x.peerOf(v, id)
	mtu := api.Check{Name: "mtu", Status: api.CheckOK, Detail: fmt.Sprintf("workloads may send packets of %d bytes",
		p.MTU)}
	c := api.Check{Name: "probe", Status: api.CheckOK}
	switch way := p.Path; {
	case way == nil:
		c.Status, c.Detail = api.CheckSkip, "none yet: a node probes the paths that are in use, and the others in turn"
	case !way.Reached:
		c.Status, c.Detail = api.CheckSkip, "the last one got no response"
	default:
		c.Detail = fmt.Sprintf("answered in %s, %s ago", way.RTT, time.Since(way.Tried.Go()).Round(time.Second))
		if way.MTU > 0 {
			where := "between the nodes"
			if v.Encryption.Phase >= state.PhaseCarry {
				where = "inside WireGuard"
			}
			mtu.Detail += fmt.Sprintf("; %s %d bytes arrive", where, way.MTU)
		}
	}
	return append([]api.Check{mtu}, x.problems().or(c, p.Name, partPaths)...)
}

// methodHere is the RPC for the last part of the way, on the workload's node.
const methodHere = "explain.here"

// Handlers are the questions of other nodes.
func (x *Explainer) Handlers() map[string]controller.Handler {
	return map[string]controller.Handler{
		methodHere:       handle(x.here),
		methodConnection: handle(x.connection),
		methodRequest:    handle(x.connection),
		methodArrive:     handle(x.arrive),
		methodFollow:     handle(x.startFollower),
		methodSeen:       handle(x.endFollower),
		methodNode:       handle(func(context.Context, api.Empty) ([]api.Check, error) { return x.subsystems(), nil }),
	}
}

// handle makes a Handler that gives all nodes the same answer.
func handle[Q, A any](answer func(context.Context, Q) (A, error)) controller.Handler {
	return controller.Handle(func(ctx context.Context, _ state.NodeID, q Q) (A, error) { return answer(ctx, q) })
}

// there asks the node of a workload for the last part of the way.
func (x *Explainer) there(ctx context.Context, v *state.View, node state.NodeID, a netip.Addr) []api.Check {
	steps, err := controller.Ask[[]api.Check](ctx, x.Peers, node, methodHere, askLimit, a)
	if err != nil {
		steps = []api.Check{{Name: "workload", Status: api.CheckSkip, Detail: "its node does not respond: " + err.Error()}}
	}
	return foundBy(v.NodeName(node), steps)
}

// here explains the last part of the way to a workload of this node.
func (x *Explainer) here(ctx context.Context, a netip.Addr) ([]api.Check, error) {
	e := x.Store.Snapshot().View().WorkloadAt(a)
	if e == nil || e.Owner != x.Self {
		return nil, nil
	}
	var steps []api.Check
	if !e.Lease {
		at := x.Attachment(e.Endpoint)
		var err error
		if steps, err = x.Links.ExplainInterface(at, &at.Interfaces[0]); err != nil {
			return nil, err
		}
	}
	if slices.ContainsFunc(steps, func(c api.Check) bool { return c.Status == api.CheckFail }) {
		return steps, nil // it cannot answer
	}
	more, err := x.Links.ExplainNeighbor(ctx, e.Network, a, e.MAC)
	return append(steps, more...), err
}
