package attach

import (
	"context"
	"slices"

	"nodenet/api"
	"nodenet/spec"
	"nodenet/state"
)

// Publish replaces the published ports of an endpoint.
func (c *Attachments) Publish(ctx context.Context, endpoint string, ports []spec.Publish) error {
	id := spec.AttachmentID(endpoint)
	if err := checkPublish(ports); err != nil {
		return err
	}
	if err := c.Ports.CheckFree(ports...); err != nil {
		return err
	}
	if err := c.attaching.begin(ctx, id); err != nil {
		return err
	}
	defer c.attaching.end(id)
	return c.Change(ctx, c.Store, func(sn *state.Snapshot) ([]state.Op, error) {
		e, ok := state.Lookup[state.Endpoint](sn, c.endpointID(endpoint))
		if !ok {
			return nil, api.Errorf(api.CodeNotFound, "no endpoint %s on this node", endpoint)
		}
		ops, err := c.Ports.For(sn, e, ports)
		if err != nil {
			return nil, err
		}
		return append(c.unpublish(sn, endpoint), ops...), nil
	})
}

// unpublish closes the published ports of endpoints.
func (c *Attachments) unpublish(sn *state.Snapshot, ids ...string) (ops []state.Op) {
	for p := range state.Of[spec.Publish](sn, c.Self) {
		if p.Workload.Node == string(c.Self) && slices.Contains(ids, p.Workload.ID) {
			ops = append(ops, state.Del(state.Owner, state.KindPublish, p.Key()))
		}
	}
	return ops
}

// checkPublish completes the ports to publish and finds mistakes in them.
func checkPublish(ports []spec.Publish) error {
	for n := range ports {
		p := &ports[n]
		p.Complete()
		if err := p.ValidatePorts(); err != nil {
			return api.Invalid("publish %s: %v", p.Key(), err)
		}
		if slices.ContainsFunc(ports[:n], func(o spec.Publish) bool { return o.Overlaps(p) }) {
			return api.Invalid("publish %s: given twice", p.Key())
		}
	}
	return nil
}
