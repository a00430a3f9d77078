package explain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"

	"nodenet/api"
	"nodenet/spec"
)

// outcome is the step for the attempts at an address.
func (in *inquiry) outcome(name string, t tally) api.Check {
	switch flaw := in.flawOf(t); {
	case flaw >= partial:
		return fail(name, "", "%s", in.describe(t))
	case flaw == lossy:
		return warn(name, "", "%s", in.describe(t))
	case t.Succeeded == 0:
		return skip(name, "%s/udp does not answer an empty datagram, as most servers do not", t.To)
	}
	return ok(name, "%s", in.describe(t))
}

// concludeSome looks for the place that loses some connections or packets. It follows single packets until one is lost.
func (in *inquiry) concludeSome(ctx context.Context, t tally, stops []stop) {
	last := in.outcome(stepConnection, t)
	var seen traced
	for i := 0; i < connections && seen.result == nil && !in.untraced && ctx.Err() == nil; i++ {
		seen = in.trace(ctx, in.Protocol, t.To, stops, singleLimit)
	}
	cause := last.Detail
	if seen.result != nil && seen.fault != nil {
		seen.fault.Status = last.Status
		in.add(*seen.fault)
		cause += "; " + seen.fault.Detail
	} else if seen.delivered && isSilence(seen.result) {
		last.Detail += "; a packet without a reply was seen to arrive"
		last.Guess = "the server's accept queue overflows"
	} else {
		last.Guess = "packet loss, one broken link of a bond or ECMP route, a rate limit, or a server that restarts"
	}
	in.add(last)
	if !failed(last) {
		in.caveat = cmp.Or(in.caveat, cause)
	}
}

// concludeNone says why no connection succeeded although records and kernels are in order.
func (in *inquiry) concludeNone(ctx context.Context, t *tally, target netip.AddrPort, stops []stop) {
	seen := in.trace(ctx, in.Protocol, t.To, stops, tracedLimit)
	if confirmed := t.Tried > connections; !seen.dropped && !confirmed {
		seen.result = in.confirm(ctx, t.To, seen.result)
	}
	t.countLate(seen.result)

	last := in.outcome(stepConnection, *t)
	targetKnown := t.To == target || slices.ContainsFunc(stops, func(s stop) bool { return s.to == target })
	switch {
	case seen.result == nil:
		last.Guess = "a very slow or lossy path, or a server that has just started"
		in.caveat = cmp.Or(in.caveat, last.Detail)
	case seen.fault != nil:
		in.add(*seen.fault)
	case targetKnown && seen.end.workload.IsValid() && seen.deliveredTo.IsValid() && seen.deliveredTo != target:
		name := in.stopName(seen.end)
		in.add(fail("redirect", "start the program that should listen there, or remove the rule: see `nft list ruleset` "+
			"and `iptables-save -t nat` inside "+name, "inside %s, a NAT rule redirects the packets to %s", name,
			seen.deliveredTo))
	case !failed(last) && seen.delivered:
		last = ok(stepConnection, "a datagram to %s arrives", t.To)
		in.caveat = cmp.Or(in.caveat, "the server does not answer an empty datagram, so replies were not tried")
	case failed(last):
		observed, guess := in.whereLast(seen, target, len(stops) > 0)
		last.Detail += observed
		last.Guess = guess
	}
	in.add(last)
}

// whereLast returns what was seen of packets that no place has dropped, as the end of a sentence, and a guess.
func (in *inquiry) whereLast(seen traced, target netip.AddrPort, inCluster bool) (observed, guess string) {
	listens := slices.ContainsFunc(in.steps, func(c api.Check) bool { return c.Name == stepListener && c.Status == api.CheckOK })
	switch {
	case seen.unseen != nil:
		return fmt.Sprintf("; the packets could not be followed (%v): use `nodectl capture` at both ends", seen.unseen), ""
	case seen.delivered && isSilence(seen.result):
		return "; the packets arrive at " + in.stopName(seen.end) + ", which sends no reply",
			"its accept queue is full, it has no route to the client, or an IPsec policy or a socket filter drops them"
	case seen.delivered && listens && errors.Is(seen.result, syscall.ECONNREFUSED):
		return "; the packets arrive at " + in.stopName(seen.end),
			"a NAT rule redirects them, or the socket is bound to another interface"
	case inCluster || in.v.WorkloadAt(target.Addr()) != nil:
		return "; no place was seen to drop the packets: use `nodectl capture` at both ends", ""
	}

	if seen.leftNode {
		observed = "; the packets leave " + in.v.NodeName(in.Self)
	}
	guess = target.String() + " is down or does not listen, or a firewall before it blocks the client"
	e := in.client.endpoint
	if e == nil || !isSilence(seen.result) {
		return observed, guess
	}
	switch nw := in.v.Network(e.Network); {
	case nw == nil:
	case !nw.Masquerade && !nw.OnLAN():
		observed += "; network " + e.Network + " keeps the client's own address"
		guess = "the target has no route to that network: add one, or add masquerade to the network"
	case spec.Within(target.Addr(), nw.MasqueradeExcept):
		observed += "; `masquerade except` of network " + e.Network + " keeps the client's own address"
		guess = "the target has no route to the client's node; if its route points to another node, " +
			"it also needs `nodectl trust add " + target.Addr().String() + "`"
	}
	return observed, guess
}
