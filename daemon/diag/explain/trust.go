package explain

import (
	"context"
	"net/netip"
	"net/url"
	"slices"
	"strconv"

	"nodenet/internal/access"
	"nodenet/internal/state"
)

// No connection can be tried in the name of an outside client, so these steps ask package access.

const stepTrust = "trust"

func (x *Explainer) trustAdvice(client netip.Addr) string {
	return "run `" + x.Clients(x.Store.Snapshot().View()).TrustCommand(client) + "`"
}

// checkEntrance adds a step if this node refuses an outside client at the address that it connects to.
func (in *inquiry) checkEntrance(ctx context.Context, d destination) {
	client := in.client.outside
	if n := nodeAt(in.v, d.front.Addr()); n != nil && !n.Self {
		in.add(skip(stepTrust, "%s decides whom it trusts: run the command there", n.Name))
		return
	}
	refuse := func(what string, target access.Target) {
		if verdict := in.Clients(in.v).Judge(client, target); !verdict.Allowed {
			in.add(fail(stepTrust, in.trustAdvice(client), "%s gets no %s: %s", client, what, verdict.Reason))
		}
	}
	zones, isDNS := in.Zones(client, d.front)
	switch {
	case in.url != nil && in.isIngress(d):
		if tr, err := in.WebTrace(ctx, url.Values{"url": {in.url.String()}}); err == nil && tr.Private {
			refuse("private routes", access.PrivateRoutes)
		}
	case isDNS && len(zones) == 0 && nodeAt(in.v, d.front.Addr()) != nil:
		refuse("DNS", access.Recursion)
	case !slices.Contains(d.targets, d.front) && !in.isInternalAddr(d.targets[0].Addr()):
		in.checkTranslated(ctx, d)
	}
}

// checkTranslated is for a published port, node port or external address that belongs to another LAN than the client's.
func (in *inquiry) checkTranslated(ctx context.Context, d destination) {
	if d.service != nil && d.service.IsVIP(d.front.Addr()) {
		return // see frontend
	}
	client := in.client.outside.String()
	test, err := in.Policies.Test(ctx, url.Values{"from": {client}, "to": {d.front.Addr().String()},
		"port": {strconv.Itoa(int(d.front.Port()))}, "protocol": {in.Protocol}})
	if err == nil && test.Results[0].Trust != "" {
		in.add(fail(stepTrust, "use an address on the client's side, or "+in.trustAdvice(in.client.outside),
			"%s does not reach %s: %s", client, d.front, test.Results[0].Trust))
	}
}

func (in *inquiry) isInternalAddr(a netip.Addr) bool {
	return slices.ContainsFunc(in.v.Networks, func(n state.NetworkView) bool { return n.Internal && n.Has(a) })
}
