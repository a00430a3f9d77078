package dns

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Two kinds of container names depend on who asks:
//
//   - A name with dots hides the same name of the internet, for the clients in the container's namespace.
//   - A container on several networks of one namespace has the address on the client's network.

// container counts the names of those kinds that an endpoint has.
func (d *clientChange) container(e *state.EndpointView, n int) {
	if e.Container == nil {
		return
	}
	count := func(key string) {
		if !d.ownsVarying {
			now := make(map[string]int, len(d.varying)+1)
			maps.Copy(now, d.varying)
			d.varying, d.ownsVarying = now, true
		}
		if d.varying[key] += n; d.varying[key] == 0 {
			delete(d.varying, key)
		}
	}
	for _, name := range slices.Concat([]string{e.Name}, e.Names()) {
		name = strings.ToLower(name)
		first, _, dotted := strings.Cut(name, ".")
		if dotted {
			count(name + ".")
		}
		if e.Secondary && first != "" {
			count(first)
		}
	}
}

// Dotted implements packed.Clients.
func (c *clientIndex) Dotted(name string) bool { return c.varying[name] > 0 }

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
