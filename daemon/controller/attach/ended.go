package attach

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
	"nodenet/spec"
)

// An attachment belongs to one boot of the machine and to one network
// namespace. This file removes the records of attachments that ended with either.

// ThisBoot names the current boot. Eight of the kernel's 32 digits are enough to
// distinguish the boots of one machine, and every endpoint's record has them.
func ThisBoot() (string, error) {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil || len(b) < 8 {
		return "", fmt.Errorf("read the ID of this boot: %w", err)
	}
	return string(b[:8]), nil
}

// ended reports whether an attachment of this node is over for certain. The
// host side of a veth pair goes with the namespace, and we can always see that
// side. Where another program made the link, or nobody did, the namespace itself
// counts, if it was seen when the workload was attached.
func (c *Attachments) ended(e *state.Endpoint) bool {
	switch {
	case e.Boot != c.Boot:
		return true
	case e.HostIf != "":
		return !c.Links.Exists(e.HostIf)
	}
	return isAbandoned(e)
}

// isAbandoned reports whether neither its path nor a process holds the namespace of an attachment.
func isAbandoned(e *state.Endpoint) bool {
	return e.NetnsID != "" && api.NetnsID(e.Netns) != e.NetnsID && !hasProcess(e.NetnsID)
}

// remains reports whether there is still something of an attachment of this node. Unlike
// ended, it is certain of a path that leads nowhere.
func (c *Attachments) remains(ctx context.Context, e *state.Endpoint) bool {
	if isAbandoned(e) && c.unplugged(ctx, e) {
		return false
	}
	return !c.ended(e) && (e.HostIf != "" || e.NetnsID != "" || api.NetnsID(e.Netns) != "")
}

// hasProcess reports whether a process is in a network namespace. One may outlive the
// path by which the namespace was attached.
func hasProcess(netns string) bool {
	procs, err := filepath.Glob("/proc/[0-9]*/ns/net")
	return err != nil || slices.ContainsFunc(procs, func(path string) bool { return api.NetnsID(path) == netns })
}

// replaced reports whether an endpoint may give way to a new one of its ID:
// it is over, or its path leads to another namespace, while processes that are
// left may keep the old one alive.
func (c *Attachments) replaced(ctx context.Context, e *state.Endpoint) bool {
	switch {
	case c.ended(e) || e.NetnsID != api.NetnsID(e.Netns):
		return true
	case e.Mode == spec.ModeNone:
		// The inode may be one that was used again: lo is down in a new namespace.
		return c.Links.CheckAttached(ctx, c.attachment(e)) != nil
	}
	return false
}

// makeWay removes endpoints that are in the way of a new attachment although
// their own is over. The caller holds the attachment's ID.
func (c *Attachments) makeWay(ctx context.Context, r *api.AttachRequest) error {
	held := map[string]bool{r.ID: true}
	for _, old := range c.inTheWay(r) {
		id := spec.AttachmentID(old.ID)
		if !held[id] {
			if c.attaching.try(id) != nil {
				continue
			}
			defer c.attaching.end(id)
			held[id] = true
		}
		switch over := c.replaced(ctx, old); {
		case over && id != r.ID && !c.unplugged(ctx, old):
			continue // processes that are left use it: its address and names are taken
		case over:
			if err := c.remove(ctx, old); err != nil {
				return err
			}
			c.Log.Info("removed an endpoint whose attachment is over, for a new one",
				"endpoint", old.ID, "addrs", old.Addrs, "new", r.ID)
		case id == r.ID:
			where := ""
			if old.Netns != "" {
				where = " to " + old.Netns
			}
			return api.Errorf(api.CodeExists, "endpoint %s is attached already%s: detach it first", old.ID, where)
		}
	}
	return nil
}

// unplugged waits until the link of an attachment is gone, which takes the kernel
// a moment after the last process of a namespace. False: it stays.
func (c *Attachments) unplugged(ctx context.Context, e *state.Endpoint) bool {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for e.HostIf != "" && c.Links.Exists(e.HostIf) {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// inTheWay returns this node's endpoints with the ID, the name, an address or a
// published port that is asked for, and those that the attachment has in another
// namespace.
func (c *Attachments) inTheWay(r *api.AttachRequest) (list []*state.Endpoint) {
	sn := c.Store.Snapshot()
	publishes := map[string]bool{}
	terms := []state.Term{state.ByWorkload(r.ID), state.ByName(r.Name)}
	for _, q := range r.Publish {
		for _, p := range state.FindOwn[spec.Publish](sn, state.PublishedAt(q.HostPort, q.LastPort())...) {
			if q.Overlaps(p) {
				publishes[p.Workload.ID], terms = true, append(terms, state.ByWorkload(spec.AttachmentID(p.Workload.ID)))
			}
		}
	}
	for _, i := range r.Interfaces {
		for _, a := range i.Addrs {
			terms = append(terms, state.ByAddr(a.Prefix.Addr()))
		}
	}
	for _, e := range state.FindOwn[state.Endpoint](sn, terms...) {
		same := spec.AttachmentID(e.ID) == r.ID
		if !same && publishes[e.ID] || same && (e.NetnsID != r.NetnsID || c.ended(e)) || slices.ContainsFunc(r.Interfaces,
			func(i spec.Interface) bool {
				return e.ID == r.EndpointID(i.Name) || e.Network == i.Network &&
					(!same && r.Name != "" && e.Name == r.Name && e.Namespace == r.Namespace ||
						slices.ContainsFunc(i.Addrs, func(a spec.InterfaceAddr) bool { return slices.Contains(e.Addrs, a.Prefix.Addr()) }))
			}) {
			list = append(list, e)
		}
	}
	return list
}

// remove takes endpoints out of the answers first and then removes their links.
func (c *Attachments) remove(ctx context.Context, eps ...*state.Endpoint) error {
	var ids, linked []string
	for _, e := range eps {
		ids = append(ids, e.ID)
		if e.HostIf != "" {
			linked = append(linked, e.ID)
		}
	}
	policed := len(c.Store.Snapshot().View().Policies) > 0 || slices.ContainsFunc(eps, isolatesItself)
	if policed { // a workload's policy ends with its record, so the record has to outlast the link
		if err := c.withdraw(ctx, ids); err != nil {
			return err
		}
		if err := c.unplug(ctx, eps, linked); err != nil {
			return err
		}
	}
	rev, err := c.release(ctx, ids...)
	if err != nil {
		return err
	}
	c.Settle(ctx, rev)
	if policed {
		return nil
	}
	return c.unplug(ctx, eps, linked)
}

func (c *Attachments) unplug(ctx context.Context, eps []*state.Endpoint, linked []string) error {
	var errs []error
	for _, e := range eps {
		errs = append(errs, c.unplugCard(e))
	}
	if len(linked) > 0 {
		errs = append(errs, c.Links.Detach(ctx, linked...))
	}
	return errors.Join(errs...)
}

// unplugCard removes an interface on a network card, which has no end on the host.
func (c *Attachments) unplugCard(e *state.Endpoint) error {
	switch i := (spec.Interface{Mode: e.Mode}); {
	case e.HostIf != "" || !i.HasLink() || e.Boot != c.Boot:
		return nil
	case e.Netns == "": // its runtime has moved it back here
		return c.Links.Unplug("", spec.PeerName(e.ID))
	case api.NetnsID(e.Netns) != e.NetnsID:
		return nil // another one is there by now
	}
	return c.Links.Unplug(e.Netns, e.IfName)
}

// Reclaim releases the endpoints whose attachment is over, of all or of those
// with the given host's ends. False: some are left, try again soon.
func (c *Attachments) Reclaim(ctx context.Context, hostIfs ...string) (done bool) {
	over := map[string]*state.Endpoint{}
	held := map[string]bool{}
	done = true
	for _, e := range c.behind(hostIfs) {
		if !c.ended(e) {
			continue
		}
		if id := spec.AttachmentID(e.ID); !held[id] {
			if c.attaching.try(id) != nil {
				done = false // it is being attached or detached
				continue
			}
			defer c.attaching.end(id)
			held[id] = true
		}
		// Again with the ID held: it may have been attached since the table was read.
		e, ok := state.Lookup[state.Endpoint](c.Store.Snapshot(), c.endpointID(e.ID))
		if ok && c.ended(e) {
			over[e.ID] = e
		}
	}
	if len(over) == 0 {
		return done
	}
	if _, err := c.release(ctx, slices.Sorted(maps.Keys(over))...); err != nil {
		return false
	}
	for _, e := range over {
		c.Log.Info("reclaimed an endpoint whose attachment is over", "endpoint", e.ID, "addrs", e.Addrs)
	}
	return done
}

// behind returns this node's endpoints with the given host's ends, or all if none is given.
func (c *Attachments) behind(hostIfs []string) []*state.Endpoint {
	if len(hostIfs) == 0 {
		return slices.Collect(state.Of[state.Endpoint](c.Store.Snapshot(), c.Self))
	}
	return state.FindOwn[state.Endpoint](c.Store.Snapshot(), each(state.ByLink, hostIfs)...)
}

func each(by func(string) state.Term, values []string) (terms []state.Term) {
	for _, v := range values {
		terms = append(terms, by(v))
	}
	return terms
}

// release takes the records, addresses and published ports of endpoints back.
func (c *Attachments) release(ctx context.Context, ids ...string) (uint64, error) {
	rev, err := c.Store.Report(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		var ops []state.Op
		for _, id := range ids {
			ops = append(ops, c.Alloc.Release(sn, c.Self, id, c.Now())...)
		}
		ops = append(ops, c.releaseLeases(sn, ids)...)
		ops = append(ops, c.unpublish(sn, ids...)...)
		for rec := range state.Find[state.Health](sn, each(state.ByWorkload, ids)...) {
			ops = append(ops, state.Del(state.Owner, state.KindHealth, rec.ID.Key))
		}
		return ops, nil
	})
	if err != nil {
		c.Log.Error("endpoints not released", "endpoints", ids, "err", err)
	}
	return rev, err
}

// releaseLeases ends the DHCP leases of endpoints. The same client may have its
// address back at once.
func (c *Attachments) releaseLeases(sn *state.Snapshot, ids []string) (ops []state.Op) {
	macs := map[[2]string]bool{}
	for _, id := range ids {
		if ep, ok := state.Lookup[state.Endpoint](sn, c.endpointID(id)); ok && ep.Leases() {
			macs[[2]string{ep.Network, ep.MAC}] = true
		}
	}
	for at := range macs {
		for _, l := range sn.LeasesOf(at[0], at[1]) {
			if l.Server == c.Self {
				ops = append(ops, l.End(c.Now().Unix()), c.Alloc.ReleaseLease(l, c.Now()))
			}
		}
	}
	return ops
}

// leakRetry is how soon endpoints that could not be released are tried again.
const leakRetry = time.Second

// Run releases the endpoints of workloads that end without a detach.
func (c *Attachments) Run(ctx context.Context) error {
	if !c.Begin(ctx) {
		return nil
	}
	leaks := time.NewTimer(reconcile.Until(reconcile.Resync)) // an event may have been missed
	defer leaks.Stop()
	for {
		select {
		case <-leaks.C:
			if c.Reclaim(ctx) {
				leaks.Reset(reconcile.Until(reconcile.Resync))
			} else {
				leaks.Reset(leakRetry)
			}
		case hostIf := <-c.Links.Unplugged():
			list := []string{hostIf}
			for len(c.Links.Unplugged()) > 0 {
				list = append(list, <-c.Links.Unplugged())
			}
			if !c.Reclaim(ctx, list...) {
				leaks.Reset(leakRetry)
			}
		case <-ctx.Done():
			return nil
		}
	}
}
