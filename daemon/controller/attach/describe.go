package attach

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Some runtimes ask for the address first, then for the interface, and say what the
// workload is once it runs. This file has the steps that Attach does at once.

// Reserve takes an address for the interface of a later Attach, which names the
// endpoint in Interface.Reserved. Detach gives it back.
func (c *Attachments) Reserve(ctx context.Context, kind string, i spec.Interface) (
	endpoint string, _ *spec.Interface, _ error) {
	if err := c.WaitDeclared(ctx); err != nil {
		return "", nil, err
	}
	i.Mode = spec.ModeIPAM
	r := api.AttachRequest{Attachment: spec.Attachment{ID: kind + "-" + strings.ToLower(rand.Text()), Kind: kind,
		Interfaces: []spec.Interface{i}}}
	if err := checkRequest(&r); err != nil {
		return "", nil, err
	}
	r.Boot, r.Created = c.Boot, spec.TimeOf(c.Now())
	if err := c.makeWay(ctx, &r); err != nil {
		return "", nil, err
	}
	if err := c.reserve(ctx, &r, func() {}); err != nil {
		return "", nil, err
	}
	return r.EndpointID(r.Interfaces[0].Name), &r.Interfaces[0], nil
}

// container returns what the record of a new interface has of a container; nil: it is none.
func (c *Attachments) container(a *spec.Attachment, i *spec.Interface) *state.Container {
	pending := i.HasLink() && c.LabelsFollow != nil && c.LabelsFollow(a)
	if !pending && len(a.Names) == 0 && a.Kind != state.EndpointNomad {
		return nil
	}
	noAPI := pending && c.LacksAPI != nil && c.LacksAPI(a)
	return &state.Container{Names: a.Names, Pending: pending, NoAPI: noAPI, Unproven: true, Netns: a.Netns}
}

// Describe gives an attachment its names, labels and ports. Unless d has a namespace, its
// names are in that of each network; where two are the same, the first interface has them.
func (c *Attachments) Describe(ctx context.Context, id string, d api.Description) error {
	if err := c.attaching.begin(ctx, id); err != nil {
		return err
	}
	defer c.attaching.end(id)
	var ifNames map[string]string
	var err error
	if d.Netns != "" {
		if ifNames, err = c.Links.Names(d.Netns); err != nil {
			return err
		}
	}
	uplink, err := c.hasUplink(id, &d)
	if err != nil {
		return err
	}
	d.Labels = CompleteLabels(d.Labels)
	noIPv6 := c.lostIPv6(id, d.Netns, ifNames)
	err = c.Ensure(ctx, func(sn *state.Snapshot) (ops []state.Op) {
		for _, e := range c.described(sn, id, &d, ifNames) {
			if noIPv6[e.ID] {
				e.Addrs = slices.DeleteFunc(slices.Clone(e.Addrs), netip.Addr.Is6)
			}
			e.Container.Uplink = uplink
			if was, ok := state.Lookup[state.Endpoint](sn, c.endpointID(e.ID)); ok && !sameRecord(was, e) {
				ops = append(ops, state.Put(state.Owner, state.KindEndpoint, e.ID, *e))
			}
		}
		return ops
	})
	if err != nil {
		return err
	}
	c.routed.again(id)
	if err := c.CheckLabels("", d.Labels); err != nil {
		return api.Invalid("invalid labels on %s: %v", d.Name, err)
	}
	return nil
}

// hasUplink reports whether a container on internal networks alone has a default route by a network of its runtime.
func (c *Attachments) hasUplink(id string, d *api.Description) (bool, error) {
	sn := c.Store.Snapshot()
	eps := state.FindOwn[state.Endpoint](sn, state.ByWorkload(id))
	external := func(e *state.Endpoint) bool { nw, ok := c.Network(sn, e.Network); return !ok || !nw.Internal }
	if c.Gateways == nil || len(d.NetworkAliases) <= len(eps) || slices.ContainsFunc(eps, external) {
		return false, nil
	}
	gateways, err := c.Gateways(d.Netns)
	return slices.ContainsFunc(gateways, func(via netip.Addr) bool {
		return !slices.ContainsFunc(sn.View().Networks, func(n state.NetworkView) bool { return n.Has(via) })
	}), err
}

// sameRecord compares endpoints as they are stored, where an empty list and none are the same.
func sameRecord(a, b *state.Endpoint) bool {
	x, err1 := state.Encode(a)
	y, err2 := state.Encode(b)
	return err1 == nil && err2 == nil && bytes.Equal(x, y)
}

// described returns the endpoints of an attachment as a description has them. ifNames are the names of its
// links by MAC.
func (c *Attachments) described(sn *state.Snapshot, id string, d *api.Description, ifNames map[string]string) (
	eps []*state.Endpoint) {
	for _, e := range state.FindOwn[state.Endpoint](sn, state.ByWorkload(id)) {
		now := *e
		now.IfName = cmp.Or(ifNames[e.MAC], e.IfName)
		eps = append(eps, &now)
	}
	slices.SortFunc(eps, func(a, b *state.Endpoint) int { return strings.Compare(a.IfName, b.IfName) })
	taken := map[string][]string{} // by namespace: the names that lead to an earlier interface
	for _, e := range eps {
		labels := d.Labels
		if e.Kind == state.EndpointPodman && e.Labels[spec.LabelCNIConf] != "" {
			labels = withCNILabels(d.Labels, e.Labels) // its namespace is that of the configuration too
		} else if nw, ok := c.Network(sn, e.Network); ok {
			e.Namespace = cmp.Or(d.Namespace, nw.Namespace, spec.DefaultNamespace)
		}
		e.Name, e.Labels, e.Ports, e.Secondary = d.Name, labels, d.Ports, taken[e.Namespace] != nil
		names := spec.Attachment{Name: d.Name}
		for _, alias := range slices.Concat(d.Aliases, d.NetworkAliases[e.Network]) {
			names.AddAlias(alias)
		}
		e.Aliases = slices.DeleteFunc(names.Aliases, func(a string) bool { return slices.Contains(taken[e.Namespace], a) })
		taken[e.Namespace] = slices.Concat(taken[e.Namespace], []string{d.Name}, e.Aliases)
		e.Container = describedContainer(e, d)
		e.Container.Resolver = resolverOf(eps, d)
		if e.Ready { // otherwise Why is the reason for that
			e.Why = d.Waits
		}
		if e.Ready && e.Container.Stopping {
			e.Why = "it has got its stop signal"
		}
	}
	return eps
}

// resolverOf returns nil for a container that has only the networks of its endpoints, and no link or search domain.
func resolverOf(eps []*state.Endpoint, d *api.Description) *state.ContainerResolver {
	own := slices.DeleteFunc(slices.Sorted(maps.Keys(d.NetworkAliases)), func(network string) bool {
		return slices.ContainsFunc(eps, func(e *state.Endpoint) bool { return e.Network == network })
	})
	if len(own)+len(d.Links)+len(d.Search) == 0 {
		return nil
	}
	return &state.ContainerResolver{Networks: own, Links: d.Links, Search: d.Search}
}

// withCNILabels adds to a container's own labels those that it has from its CNI configuration, which win.
func withCNILabels(own, was map[string]string) map[string]string {
	all := map[string]string{}
	maps.Copy(all, own)
	for _, label := range append(strings.Fields(was[spec.LabelCNIGiven]), spec.LabelCNIConf, spec.LabelCNIGiven) {
		delete(all, label)
		if value, ok := was[label]; ok {
			all[label] = value
		}
	}
	return all
}

func describedContainer(e *state.Endpoint, d *api.Description) *state.Container {
	was := cmp.Or(e.Container, new(state.Container))
	now := &state.Container{
		Names: word.ContainerNames(d.Names, d.NetworkAliases[e.Network]), Netns: cmp.Or(d.Netns, was.Netns),
		Pending: was.Pending && d.MoreLabels, Stopping: d.Stopping && d.Waits == "",
		Unproven: !d.Checked, Accepted: was.Accepted, Exposes: d.Exposes,
	}
	switch {
	case was.Stopping && !d.Stopping: // it runs on, but may have closed its ports
		now.Unproven, now.Accepted = true, nil
	case e.Container != nil && !was.Pending && e.Why == "": // it has been ready since then
		now.Unproven = was.Unproven
	}
	return now
}
