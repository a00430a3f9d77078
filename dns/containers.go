package dns

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"nodenet/internal/state"
	"nodenet/spec"
)

// A container on several networks of one namespace has the address on the client's network, also as a backend of a
// headless service.

// container counts an endpoint's names of that kind, and the containers that are undescribed.
func (d *clientChange) container(e *state.EndpointView, n int) {
	if e.Pending() && !e.Container.NoAPI && e.Owner == d.view.Self {
		d.undescribed += n
	}
	if e.Container == nil || !e.Secondary {
		return
	}
	if !d.ownsVarying {
		now := make(map[string]int, len(d.varying)+1)
		maps.Copy(now, d.varying)
		d.varying = now
		d.ownsVarying = true
	}
	for _, name := range slices.Concat([]string{e.Name}, e.Names()) {
		first, _, _ := strings.Cut(strings.ToLower(name), ".")
		d.varying[first] += n
		if d.varying[first] == 0 {
			delete(d.varying, first)
		}
	}
}

// Multihomed implements packed.Clients.
func (c *clientIndex) Multihomed(name string) bool {
	if len(c.varying) == 0 {
		return false
	}
	first, _, _ := strings.Cut(name, ".")
	return c.varying[first] > 0
}

// Reachable implements packed.Clients.
func (c *clientIndex) Reachable(client, a netip.Addr) netip.Addr {
	shared := map[string]bool{}
	for _, i := range c.interfaces(client.Unmap()) {
		shared[i.Network] = true
	}
	all := c.interfaces(a)
	own := slices.IndexFunc(all, func(i *state.EndpointView) bool { return slices.Contains(i.Addrs, a) })
	if own < 0 || shared[all[own].Network] {
		return a
	}
	for _, i := range all {
		at := slices.IndexFunc(i.Addrs, func(b netip.Addr) bool { return b.Is4() == a.Is4() })
		if at >= 0 && shared[i.Network] && i.Serving && i.Namespace == all[own].Namespace {
			return i.Addrs[at]
		}
	}
	return a
}

// interfaces returns all endpoints of the workload that has an address.
func (c *clientIndex) interfaces(a netip.Addr) (list []*state.EndpointView) {
	for _, e := range c.shards[shardOf(a)][a].of {
		list = slices.AppendSeq(list, c.view.Interfaces(e.Owner, spec.AttachmentID(e.ID)))
	}
	return list
}
