package attach

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// On a LAN, a machine that nodenet does not know may have an address that is free by the
// tables, such as a printer with a fixed one.

const (
	takenFor = time.Hour // such an address is not given out
	maxTaken = 16        // how many of them an attachment gets past
)

// reserveFree is reserving for addresses that no machine on a LAN has.
func (c *Attachments) reserveFree(ctx context.Context, v *state.View, r *api.AttachRequest) (saved chan error, err error) {
	asked := slices.Clone(r.Interfaces)
	for range maxTaken {
		if saved, err = c.reserving(ctx, r); err != nil {
			return saved, err
		}
		if err = c.waitForLANs(ctx, v, &r.Attachment); err != nil {
			return saved, errors.Join(<-saved, err, c.undo(ctx, &r.Attachment))
		}
		i, mac := c.taken(ctx, v, r.Interfaces)
		if i == nil {
			return saved, nil
		}
		a := i.Addr(false).Prefix.Addr()
		if err = <-saved; err == nil {
			err = c.refuse(ctx, i.Network, a, mac)
		}
		if err = cmp.Or(err, c.undo(ctx, &r.Attachment)); err != nil {
			return saved, err
		}
		err = api.Errorf(api.CodeExists, "address %s of network %s is in use by the machine with MAC %s", a, i.Network, mac)
		if slices.ContainsFunc(asked, func(x spec.Interface) bool {
			return x.Name == i.Name && (len(x.Addrs) > 0 || x.Reserved != "")
		}) {
			return saved, err
		}
		copy(r.Interfaces, asked)
	}
	return saved, err
}

// onLAN reports whether an interface gets a link on a LAN. It reads the view, because the overlay's plan lags.
func onLAN(v *state.View, i *spec.Interface) bool {
	n := v.Network(i.Network)
	return n != nil && n.OnLAN() && i.HasLink()
}

// waitForLANs waits for the bridges on LANs. A probe before that would find every address free.
func (c *Attachments) waitForLANs(ctx context.Context, v *state.View, a *spec.Attachment) error {
	for n := range a.Interfaces {
		i := &a.Interfaces[n]
		if !onLAN(v, i) {
			continue
		}
		if err := c.Bridges.WaitBridge(ctx, i); err != nil {
			return fmt.Errorf("attach %s to network %s: %w", a.ID, i.Network, err)
		}
	}
	return nil
}

// taken returns the first interface whose address a machine has, with the MAC of that one.
func (c *Attachments) taken(ctx context.Context, v *state.View, interfaces []spec.Interface) (*spec.Interface, string) {
	for n := range interfaces {
		mac, err := c.inUse(ctx, v, &interfaces[n])
		if err != nil {
			c.Log.Warn("ARP probe for an address on a LAN failed", "err", err)
		}
		if mac != "" {
			return &interfaces[n], mac
		}
	}
	return nil, ""
}

// refuse keeps an address from being given out for a while, as if a DHCP client had declined it.
func (c *Attachments) refuse(ctx context.Context, network string, a netip.Addr, mac string) error {
	c.Log.Warn("an address is in use by an unknown machine", "network", network, "address", a, "mac",
		mac)
	_, err := c.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		l, now := sn.NewLease(network, a), c.Now()
		l.MAC, l.Declined, l.Granted, l.Expires = mac, true, now.Unix(), now.Add(takenFor).Unix()
		return []state.Op{state.Put(state.Lease, state.KindLease, l.Key(), l)}, nil
	})
	return err
}
