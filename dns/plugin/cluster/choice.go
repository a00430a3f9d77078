package cluster

import (
	"net/netip"
	"slices"

	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
)

// ignored reports whether `ignore empty_service` hides a service. Headless and external ones have no VIP to hide.
func (b *sources) ignored(s *state.ServiceView) bool {
	return b.opt.ignoreEmpty && !s.Headless && s.External == "" && s.Ready() == 0
}

// choice is which backends of a service are in the responses.
type choice struct {
	v4, v6   versionChoice
	weighted bool // by weight; where all have the same, it is left to the set
}

// versionChoice is the choice among the backends of one IP version.
type versionChoice struct {
	placement.Choice
	best placement.Rank
}

func chooseVersion(v *state.View, s *state.ServiceView, version netip.Addr) versionChoice {
	serves := placement.OfVersion(version)
	c := placement.ChoiceAt(v, v.Self, spec.PolicyAll).For(s, serves)
	return versionChoice{Choice: c, best: c.Best(s, serves)}
}

func choose(v *state.View, s *state.ServiceView) choice {
	c := choice{v4: chooseVersion(v, s, netip.IPv4Unspecified()), v6: chooseVersion(v, s, netip.IPv6Unspecified())}
	var first *state.BackendOf
	for i := range s.Backends {
		be := &s.Backends[i]
		switch {
		case !s.Headless || !c.shares(be):
		case first == nil:
			first = be
		case be.Weight != first.Weight:
			c.weighted = true
		}
	}
	return c
}

// shares reports whether a backend is behind the name of its headless service.
func (c choice) shares(be *state.BackendOf) bool {
	of := &c.v6
	if be.Addr.Is4() {
		of = &c.v4
	}
	return of.best != placement.Unused && of.Rank(be) == of.best
}

// uses reports whether a backend has a name of its own. One behind a broken path keeps it, since no other can serve it.
func (c choice) uses(be *state.BackendOf) bool { return be.Ready || c.shares(be) }

// weight is that of the SRV record of a backend among the others; 0: follows
// from the set.
func (c choice) weight(be *state.BackendOf) uint16 {
	if !c.weighted {
		return 0
	}
	return max(1, be.Weight)
}

// changed returns the backends of a service that are in the answers, at
// addresses where another version of it has not the very same ones. Both are
// sorted by address.
func changed(v *state.View, s, other *state.ServiceView, c choice) (out []*state.BackendOf) {
	var theirs []state.BackendOf
	var was choice
	if other != nil {
		theirs = other.Backends
		was = choose(v, other)
	}
	same := func(a, b state.BackendOf) bool {
		return sameNames(a, b) && c.uses(&a) == was.uses(&b) && c.shares(&a) == was.shares(&b) &&
			c.weight(&a) == was.weight(&b)
	}
	for ours := s.Backends; len(ours) > 0; {
		a := ours[0].Addr
		n := 1
		for n < len(ours) && ours[n].Addr == a {
			n++
		}
		for len(theirs) > 0 && theirs[0].Addr.Less(a) {
			theirs = theirs[1:]
		}
		m := 0
		for m < len(theirs) && theirs[m].Addr == a {
			m++
		}
		if !slices.EqualFunc(ours[:n], theirs[:m], same) {
			for i := range ours[:n] {
				if be := &ours[i]; c.uses(be) && a.IsValid() {
					out = append(out, be)
				}
			}
		}
		ours, theirs = ours[n:], theirs[m:]
	}
	return out
}

// sameService reports whether two versions of a service differ in their
// backends only.
func sameService(a, b *state.ServiceView) bool {
	return a.Name == b.Name && a.Namespace == b.Namespace && a.External == b.External &&
		a.Headless == b.Headless && a.VIP == b.VIP && a.VIP6 == b.VIP6 && slices.Equal(a.Ports, b.Ports)
}

// sameNames reports whether two backends make the same names.
func sameNames(a, b state.BackendOf) bool {
	return a.Addr == b.Addr && a.Hostname == b.Hostname && a.Node == b.Node && slices.Equal(a.Targets, b.Targets)
}
