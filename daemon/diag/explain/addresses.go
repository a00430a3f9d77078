package explain

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"nodenet/api"
)

const stepAddress = "address"

// branch is the part of an inquiry that concerns one destination. It starts with the steps that all branches share.
type branch struct {
	*inquiry
	destination
}

// reachAll explains the path to each address of the target, IPv4 first.
func (in *inquiry) reachAll(ctx context.Context, addrs []netip.Addr) error {
	var branches []branch
	for _, left := range in.byVersion(addrs) {
		for len(left) > 0 {
			b := branch{inquiry: new(*in)}
			b.steps = slices.Clone(in.steps)
			b.untraced = slices.ContainsFunc(branches, branch.broken)

			var err error
			if b.destination, err = b.reach(ctx, left); err != nil {
				return err
			}
			b.blame(stepOverride)
			if in.url != nil && b.proven != "" && !b.broken() {
				b.request(ctx, b.destination)
			}
			if left[0].Is6() && b.failsAtOnce() && slices.ContainsFunc(branches, branch.connectsByIPv4) {
				b.excuse()
			}
			branches = append(branches, b)
			left = slices.DeleteFunc(left[1:], b.covers)
		}
	}
	in.merge(branches)
	return nil
}

// byVersion returns the addresses to try, for each IP version. Steps name the others.
func (in *inquiry) byVersion(addrs []netip.Addr) (groups [][]netip.Addr) {
	if !mayProbe(addrs[0]) {
		return [][]netip.Addr{addrs[:1]} // reach says so
	}
	routable := func(a netip.Addr) bool { return mayProbe(a) && in.source(a).IsValid() }
	if !slices.ContainsFunc(addrs, routable) {
		return [][]netip.Addr{addrs[:1]}
	}
	for _, ofVersion := range []func(netip.Addr) bool{netip.Addr.Is4, netip.Addr.Is6} {
		var group, others []netip.Addr
		for _, a := range addrs {
			switch {
			case !ofVersion(a):
			case !mayProbe(a):
				in.qualify(skip(stepAddress, "%s is local to the client or its link, and is not tried", a))
			case routable(a):
				group = append(group, a)
			default:
				others = append(others, a)
			}
		}
		if len(others) > 0 { // programs skip them too
			in.add(skip(stepAddress, "the client has no address or route for %s", some(others)))
		}
		if len(group) > maxTargets {
			in.qualify(skip(stepAddress, "only %d of %d addresses were tried", maxTargets, len(group)))
			group = group[:maxTargets]
		}
		groups = append(groups, group)
	}
	return groups
}

// covers reports whether the branch has tried an address of the name.
func (b branch) covers(a netip.Addr) bool {
	return slices.Contains(b.direct(), netip.AddrPortFrom(a, b.Port))
}

// connectsByIPv4 ignores what fails after the handshake, such as a request: the client has chosen its address by then.
func (b branch) connectsByIPv4() bool { return b.front.Addr().Is4() && b.proven != "" }

// failsAtOnce reports whether no connection opened, and none kept the client waiting.
func (b branch) failsAtOnce() bool {
	return b.broken() && !slices.ContainsFunc(b.tallies, func(t tally) bool { return t.Succeeded > 0 || isSilence(t.err) })
}

// excuse turns the failures of an IPv6 address into warnings, because clients go on to the next address.
func (b branch) excuse() {
	first := b.steps[slices.IndexFunc(b.steps, failed)]
	b.caveat = "only by IPv4: " + first.Detail
	for i := range b.steps {
		if failed(b.steps[i]) {
			b.steps[i].Status = api.CheckWarn
		}
	}
}

// merge takes over the results of the branches. A shared step has failed if it has for any of them.
func (in *inquiry) merge(branches []branch) {
	shared := len(in.steps)
	for n, b := range branches {
		for i, step := range b.steps {
			same := func(c api.Check) bool {
				return c.Name == step.Name && c.Node == step.Node && c.Status == step.Status && c.Detail == step.Detail
			}
			switch {
			case i < shared && (n == 0 || failed(step)):
				in.steps[i] = step
			case i >= shared && (n == 0 || !slices.ContainsFunc(in.steps, same)):
				in.add(step)
			}
		}
		in.tallies = append(in.tallies, b.tallies...)
		in.proven = cmp.Or(in.proven, b.proven)
		in.caveat = cmp.Or(in.caveat, b.caveat)
	}
	for _, b := range branches {
		if b.proven == "" {
			in.caveat = cmp.Or(in.caveat, "nothing shows that "+b.front.String()+" responds")
		}
	}
}
