package attach

import (
	"cmp"
	"context"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
)

// defineAndReserve records the network that a CNI configuration brings with it, and then the
// interfaces.
func (c *Attachments) defineAndReserve(ctx context.Context, r *api.AttachRequest, assigned func()) error {
	if err := c.define(ctx, r.Interfaces[0].Network, r.Define); err != nil {
		return err
	}
	return c.reserve(ctx, r, assigned)
}

// define records a network that a CNI configuration brings with it. It is
// this node's alone.
func (c *Attachments) define(ctx context.Context, name string, d *spec.Network) error {
	nw := *d
	nw.Name, nw.Overlay, nw.Source = name, spec.OverlayNone, spec.FromCNI
	if err := nw.Validate(); err != nil {
		return api.Invalid("network %s: %v", name, err)
	}
	if nw.Bridge != "" && nw.VLAN == 0 { // on one with VLANs, the reference plugin has links of its own
		nw.BridgeMAC = c.Links.TakeOver(nw.Bridge, nw.Gateway)
	}
	_, err := c.Store.Write(ctx, func(sn *state.Snapshot) (ops []state.Op, _ error) {
		if err := c.CheckPeers(sn, &nw); err != nil {
			return nil, err
		}
		if old, ok := c.Network(sn, name); ok {
			if old.Source != spec.FromCNI {
				return nil, api.Invalid("network %s is one of the Nodefile or of the cluster: a CNI configuration of that "+
					"name must have `\"type\": \"nodenet\"`", name)
			}
			ops = ipam.ChangeRange(sn, c.Self, old, &nw)
			nw.BridgeMAC = cmp.Or(nw.BridgeMAC, old.BridgeMAC)
		}
		for o := range state.Of[spec.Network](sn, c.Self) {
			if why := nw.Overlap(o); o.Name != name && why != "" {
				return nil, api.Invalid("network %s: %s", name, why)
			}
		}
		services := &spec.Network{Name: "services", Prefix: c.Config.ServiceRange.Prefix,
			Prefix6: c.Config.ServiceRange.Prefix6}
		if why := nw.Overlap(services); why != "" {
			return nil, api.Invalid("network %s: %s", name, why)
		}
		return append(ops, state.Put(state.Owner, state.KindNetwork, name, nw)), nil
	})
	return err
}
