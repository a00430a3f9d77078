package attach

import (
	"context"
	"errors"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// A workload's packet rules come before its interfaces, and go after them.

// rulesWait bounds how long an attach waits for the rules of policies.
const rulesWait = 20 * time.Second

// isolatesItself reports whether an endpoint has rules without any stored policy: by its label, or until its labels arrive.
func isolatesItself(e *state.Endpoint) bool {
	_, labelled := state.AllowFromIn(e.Labels)
	return labelled || e.IsolationBy(nil, spec.Ingress).Unknown
}

// connect creates the interfaces of an attachment whose records are being saved. before is the view without them.
func (c *Attachments) connect(ctx context.Context, a *spec.Attachment, before *state.View, saved <-chan error) error {
	isolated := slices.ContainsFunc(a.Interfaces, func(i spec.Interface) bool { return isolatesItself(c.endpoint(a, &i)) })
	policed := (len(before.Policies) > 0 || isolated) && c.Filtered != nil
	newNetwork := slices.ContainsFunc(a.Interfaces, func(i spec.Interface) bool {
		return i.HasLink() && before.Network(i.Network) == nil
	})
	if !policed && !newNetwork { // no rule is missing, so the links need not wait for the disk
		err := c.Links.Attach(ctx, a)
		return errors.Join(<-saved, err)
	}
	if err := <-saved; err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, rulesWait)
	defer cancel()
	if rev := c.Store.Snapshot().Rev(); !policed {
		c.Settle(ctx, rev)
	} else if c.Filtered(limited, rev) != nil {
		return api.Errorf(api.CodeNotReady, "attach %s: timed out waiting for the rules of policies: see the line lb of "+
			"`nodectl status`", a.ID)
	}
	return c.Links.Attach(ctx, a)
}

// withdraw takes endpoints out of DNS and services. They keep their addresses and policies.
func (c *Attachments) withdraw(ctx context.Context, ids []string) error {
	err := c.Ensure(ctx, func(sn *state.Snapshot) (ops []state.Op) {
		for _, id := range ids {
			if e, ok := state.Lookup[state.Endpoint](sn, c.endpointID(id)); ok && e.Ready {
				now := *e
				now.Ready, now.Why = false, "it is being detached"
				ops = append(ops, state.Put(state.Owner, state.KindEndpoint, id, now))
			}
		}
		return ops
	})
	if err == nil {
		c.Settle(ctx, c.Store.Snapshot().Rev())
	}
	return err
}
