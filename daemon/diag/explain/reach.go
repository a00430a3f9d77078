package explain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"syscall"

	"nodenet/api"
	"nodenet/daemon/controller/policy"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

const stepConnection = "connection"

// reach explains the path to the first of some addresses of one IP version. Of several backends it follows the worst.
func (in *inquiry) reach(ctx context.Context, addrs []netip.Addr) (d destination, _ error) {
	if a := addrs[0]; !mayProbe(a) {
		in.add(fail(stepAddress, "use the name of a workload or a service, or the address of a node",
			"%s is local to the client or its link, and is not tried", a))
		return d, nil
	}
	if in.client.outside.IsValid() {
		in.add(externals(in.v, nil, addrs[0])...)
	}
	if d = in.destinationOf(ctx, addrs); len(d.targets) == 0 {
		return d, nil
	}
	if !in.source(d.front.Addr()).IsValid() {
		in.add(fail(stepAddress, "use an address of the other IP version", "the client has no address or route for %s",
			d.front.Addr()))
		return d, nil
	}
	for _, step := range checkLocal(in.v, in.client.endpoint, d.front.Addr()) {
		in.qualify(step)
		if failed(step) {
			return d, nil // the next steps would take that address for the client's
		}
	}
	if in.client.outside.IsValid() {
		in.checkEntrance(ctx, d)
	}
	target, tried := in.try(ctx, &d)
	if tried.err != nil && (d.service != nil || in.v.WorkloadAt(tried.To.Addr()) != nil) {
		in.add(detour(in.v, in.client.endpoint, tried.To.Addr())...)
	}
	stops, err := in.checkWay(ctx, d, target)
	if err != nil {
		return d, err
	}
	if tried.To != target && len(d.targets) > 1 {
		stops = nil // another backend may get it
	}
	translator := stop{node: in.Self, to: d.front}
	if d.entry != nil {
		stops = slices.Insert(stops, 0, stop{node: d.entry.ID})
		translator.node = d.entry.ID
	}
	in.translator = stop{}
	if !slices.Contains(d.targets, d.front) {
		in.translator = translator
	}
	switch flaw := in.flawOf(*tried); {
	case !in.mayTry():
		in.add(skip(stepConnection, "not tried: %s", cmp.Or(in.place.closed, "only TCP and UDP are")))
	case flaw == flawless && tried.Succeeded > 0, flaw != lossy && in.broken(), flaw == total && in.untraced:
		in.add(in.outcome(stepConnection, *tried))
	case errors.Is(tried.err, syscall.ECONNRESET): // unlike a refusal, it comes after the handshake
		in.add(resetsAtOnce(in.serverAt(d, tried.To)))
	case tried.Succeeded > 0:
		in.concludeSome(ctx, *tried, stops)
	default:
		in.concludeNone(ctx, tried, target, stops)
	}
	if last := in.steps[len(in.steps)-1]; last.Status == api.CheckOK || last.Status == api.CheckWarn {
		in.succeeded(ctx, d, last)
	}
	return d, nil
}

func (in *inquiry) mayTry() bool { return in.place.closed == "" && in.Protocol != "sctp" }

// succeeded notes what successful attempts prove.
func (in *inquiry) succeeded(ctx context.Context, d destination, attempts api.Check) {
	responders := in.checkResponders(ctx, d)
	strayed := len(responders) > 0 && responders[0].Status != api.CheckSkip
	if in.add(responders...); strayed && failed(responders[0]) {
		return
	}
	if strayed {
		in.caveat = cmp.Or(in.caveat, responders[0].Detail)
	} else if d.entry == nil || len(d.targets) == 1 { // or another backend may have answered
		for i, c := range in.steps {
			if c.Name == stepListener && (c.Status == api.CheckWarn || c.Guess != "") && in.url == nil {
				in.caveat = cmp.Or(in.caveat, c.Detail) // the kernel accepts connections for a program that hangs
			}
			if failed(c) && c.Name != stepName && c.Name != stepResolver { // packets have proved it harmless
				in.steps[i].Status = api.CheckWarn
				in.steps[i].Fix = ""
			}
		}
	}
	in.proven = attempts.Detail
	if in.Protocol == "tcp" {
		in.checkEstablished(ctx, d)
	}
	if in.url == nil && in.Protocol == "tcp" && in.isIngress(d) {
		in.qualify(skip(stepRequest, "only to the ingress: give --from and a URL to try a route"))
	}
}

// confirm returns the result of an attempt. If TCP got no answer it tries for longer, since slow is not broken.
func (in *inquiry) confirm(ctx context.Context, to netip.AddrPort, result error) error {
	if in.Protocol != "tcp" || !isSilence(result) {
		return result
	}
	return in.place.connect(ctx, in.Protocol, 0, to, lastLimit)
}

// source returns the client's address for a destination; invalid: it has none.
func (in *inquiry) source(to netip.Addr) netip.Addr {
	if a, err := in.place.source(to); err == nil {
		return a
	}
	own := []netip.Addr{in.client.outside}
	if e := in.client.endpoint; e != nil {
		own = e.Addrs
	}
	if i := slices.IndexFunc(own, func(a netip.Addr) bool { return a.IsValid() && a.Is4() == to.Is4() }); i >= 0 {
		return own[i]
	}
	return netip.Addr{}
}

// try connects to the front and to each target. It returns the target to look at, and the attempts that stand for it:
// the worst ones. All others get a step.
func (in *inquiry) try(ctx context.Context, d *destination) (target netip.AddrPort, tried *tally) {
	all := in.tryAll(ctx, *d)
	flaws := make([]flaw, len(all))
	for i, t := range all {
		flaws[i] = in.flawOf(t)
		isTarget := len(all) > 1 && slices.Contains(d.targets, t.To)
		if isTarget && !policy.Evaluate(in.v, in.source(t.To.Addr()), t.To, word.ProtocolNumber(in.Protocol)).Allowed {
			flaws[i] = total
		}
	}
	if d.service != nil && len(all) > 1 && all[0].err == nil && slices.Min(flaws[1:]) == total {
		in.qualify(skip("backends", "the client reaches the backends only by the service, so they were not tried one by one"))
		d.hidden = true
		all = all[:1]
		flaws = flaws[:1]
	}

	worst := 0
	if flaw := slices.Max(flaws); flaw != flawless {
		worst = slices.Index(flaws[1:], flaw) + 1 // a backend says more than its service
	}
	if in.mayTry() {
		in.tallies = all
	}
	for i, t := range in.tallies {
		if i == worst {
			continue
		}
		step := in.outcome(stepConnection, t)
		if failed(step) {
			step.Status = api.CheckWarn // the cause comes later
		} else if step.Status == api.CheckSkip && all[worst].Succeeded > 0 {
			in.caveat = cmp.Or(in.caveat, step.Detail)
		}
		in.add(step)
	}

	tried = &all[worst]
	if !slices.Contains(d.targets, tried.To) {
		return d.targets[0], tried
	}
	if len(all) > 1 && flaws[worst] != flawless {
		in.add(warn("backends", "", "the next lines are for %s", tried.To))
	}
	return tried.To, tried
}

// checkWay compares records and kernels on the way to one target. It returns the places behind this node.
func (in *inquiry) checkWay(ctx context.Context, d destination, target netip.AddrPort) (stops []stop, _ error) {
	a, src := target.Addr(), in.source(target.Addr())
	e := in.v.WorkloadAt(a)
	var node state.NodeID
	var mac, network string
	if e != nil {
		node, mac, network = e.Owner, e.MAC, e.Network
	} else if n := nodeAt(in.v, a); n != nil {
		node = n.ID
	} else if o, err := in.Owner(ctx, url.Values{"addr": {a.String()}}); err != nil {
		return nil, err
	} else if nw := in.v.Network(o.Network); o.Free != "" && nw != nil && !nw.OnLAN() {
		in.add(fail("workload", "`nodectl endpoints` lists the workloads with their addresses",
			"no workload has the address %s: %s", a, o.Free))
	}
	remote := node != "" && node != in.Self
	if remote {
		peer := in.peer(in.v, node)
		if in.add(peer); failed(peer) {
			return nil, nil
		}
		in.add(in.encryption(in.v, node, network)...)
		if awaitsEncryption(in.v, node, network) {
			return nil, nil // it has no route meanwhile
		}
	}
	if err := in.checkPolicy(ctx, d, src, target); err != nil {
		return nil, err
	}
	isConfined := in.client.outside.IsValid() && in.isInternalAddr(a) // no trust would help
	if d.service != nil && (d.entry == nil || d.entry.Self) && !isConfined {
		step, _ := in.frontend(ctx, in.source(d.front.Addr()), frontend{d.front, in.Protocol}, d.servers(network))
		in.add(step)
	}
	steps, err := in.Links.Explain(a, mac)
	if err != nil {
		return nil, err
	}
	in.add(fold("way", "to "+a.String()+" "+lastDetail(steps), steps))
	if own := in.client.endpoint; own != nil && own.Kind != state.EndpointDevice && node != in.Self {
		back, err := in.Links.Explain(src, own.MAC) // for a target of this node, arrive does that
		if err != nil {
			return nil, err
		}
		if step := fold("way back", "", back); failed(step) {
			in.add(step)
		}
	}
	if node == "" {
		return nil, nil
	}
	if p := in.peerOf(in.v, node).Path; remote && p != nil && p.Problem != "" {
		in.add(warn("probe", p.Fix, "%s", p.Problem))
	}
	steps, err = in.arriveAt(ctx, in.v, node, arrival{From: src, To: target, Protocol: in.Protocol})
	in.add(steps...)
	if stops = []stop{{node: node, to: target}}; e != nil {
		stops = append(stops, stop{node: node, workload: a, to: target})
	}
	return stops, err
}

func lastDetail(steps []api.Check) string {
	if len(steps) == 0 {
		return ""
	}
	return steps[len(steps)-1].Detail
}

// checkPolicy applies the isolation of networks and the policies, by the records and in the kernels of both nodes.
func (in *inquiry) checkPolicy(ctx context.Context, d destination, src netip.Addr, to netip.AddrPort) error {
	port := strconv.Itoa(int(to.Port()))
	test, err := in.Policies.Test(ctx, url.Values{"from": {src.String()}, "to": {to.Addr().String()}, "port": {port},
		"protocol": {in.Protocol}})
	if code := api.CodeOf(err); code == api.CodeInvalid || code == api.CodeNotFound {
		in.add(skip("policy", "%v", err))
		return nil
	} else if err != nil {
		return err
	}
	r := test.Results[0]
	denies := func(s api.PolicySide, direction, other string) api.Check {
		return fail("policy", fmt.Sprintf("add an %s rule for %s and port %s/%s; `nodectl policy ls` lists the policies",
			direction, other, port, in.Protocol), "the %s of %s is limited by %s, and no rule allows this", direction,
			s.Endpoint, some(s.Isolated))
	}
	untrusted := slices.IndexFunc(r.Kernel, func(k api.PolicyKernel) bool { return k.Untrusted })
	const secondNetwork = " to a network that is not internal, too"
	switch {
	case r.Networks != "" && in.client.outside.IsValid() && in.isInternalAddr(to.Addr()):
		in.add(fail("network", "attach the workload"+secondNetwork, "%s", r.Networks))
	case r.Networks != "" && in.isInternalAddr(src) && in.v.WorkloadAt(to.Addr()) == nil:
		in.add(fail("network", "attach the client"+secondNetwork, "%s", r.Networks))
	case r.Trust != "" && r.Ingress.Node == "":
		in.add(fail(stepTrust, "enable forwarding in /etc/sysctl.d, or make the LANs networks that are peers",
			"%s forwards nothing from %s to %s: %s", in.v.NodeName(in.Self), r.From, to.Addr(), r.Trust))
	case r.Networks != "" && d.entry == nil && !in.client.outside.IsValid():
		in.add(fail("network", "put both into one network, or make their networks peers", "%s", r.Networks))
	case r.Networks != "" && d.entry == nil && d.service == nil:
		in.add(fail("network", "publish a port of the workload", "%s", r.Networks))
	case d.entry == nil && d.service == nil && untrusted >= 0:
		in.add(fail(stepTrust, "publish a port, or "+in.trustAdvice(r.From), "%s is not a trusted client of %s: %s",
			r.From, r.Kernel[untrusted].Node, cmp.Or(r.Kernel[untrusted].Reason, "no rule trusts it")))
	case !r.Egress.Allowed:
		in.add(denies(r.Egress, "egress", cmp.Or(r.Ingress.Endpoint, to.Addr().String())))
	case !r.Ingress.Allowed:
		step := denies(r.Ingress, "ingress", in.client.name)
		step.Fix = cmp.Or(labelFix(in.v.WorkloadAt(r.To.Addr()), r.Ingress), step.Fix)
		in.add(step)
	case r.Differs:
		k := r.Kernel[slices.IndexFunc(r.Kernel, func(k api.PolicyKernel) bool { return k.Differs })]
		in.add(fail("policy", "see the line lb of `nodectl status` on "+k.Node,
			"the policies allow it, but the rules in the kernel of %s do not", k.Node))
	case len(r.Egress.Isolated)+len(r.Ingress.Isolated) == 0:
		in.add(ok("policy", "none limits this connection"))
	default:
		in.add(ok("policy", "egress: %s; ingress: %s", r.Egress.By, r.Ingress.By))
	}
	return nil
}

// isFailure reports whether the result of an attempt shows a fault. UDP servers need not answer.
func (in *inquiry) isFailure(result error) bool {
	return result != nil && in.place.closed == "" && (in.Protocol == "tcp" || in.Protocol == "udp" && !isSilence(result))
}
