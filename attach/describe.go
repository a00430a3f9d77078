package attach

import (
	"cmp"
	"context"
	"crypto/rand"
	"reflect"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/spec"
	"nodenet/state"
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

// Describe gives an attachment its names, labels and ports. Unless d has a namespace, its
// names are in that of each network; where two are the same, the first interface has them.
func (c *Attachments) Describe(ctx context.Context, id string, d api.Description) error {
	if err := c.attaching.begin(ctx, id); err != nil {
		return err
	}
	defer c.attaching.end(id)
	var names map[string]string
	var err error
	if d.Netns != "" {
		if names, err = c.Links.Names(d.Netns); err != nil {
			return err
		}
	}
	labels := completeLabels(d.Labels)
	change := func(sn *state.Snapshot) (ops []state.Op) {
		var eps []*state.Endpoint
		for e := range state.Of[state.Endpoint](sn, c.Self) {
			if spec.AttachmentID(e.ID) == id {
				now := *e
				now.IfName = cmp.Or(names[e.MAC], e.IfName)
				eps = append(eps, &now)
			}
		}
		slices.SortFunc(eps, func(a, b *state.Endpoint) int { return strings.Compare(a.IfName, b.IfName) })
		named := map[string]bool{}
		for _, e := range eps {
			if nw, ok := c.Network(sn, e.Network); ok {
				e.Namespace = cmp.Or(d.Namespace, nw.Namespace, spec.DefaultNamespace)
			}
			e.Name, e.Aliases, e.Labels, e.Ports, e.Why = d.Name, d.Aliases, labels, d.Ports, d.Waits
			e.Secondary, named[e.Namespace] = named[e.Namespace], true
			if was, ok := state.Lookup[state.Endpoint](sn, c.endpointID(e.ID)); ok && !reflect.DeepEqual(was, e) {
				ops = append(ops, state.Put(state.Owner, state.KindEndpoint, e.ID, *e))
			}
		}
		return ops
	}
	if err := c.Ensure(ctx, change); err != nil {
		return err
	}
	if err := c.CheckLabels("", labels); err != nil {
		return api.Invalid("labels of %s declare no service: %v", d.Name, err)
	}
	return nil
}
