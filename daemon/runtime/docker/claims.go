package docker

import (
	"cmp"
	"context"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// This file keeps a state.NameClaim for each container on a network of the cluster, and for its neighbours on the
// runtime's own networks.

// claimsOutlast is how long the claims of a runtime without a socket stay. After that it counts as removed.
const claimsOutlast = 24 * time.Hour

// runClaims makes up for lost events. Only a complete list shows that a container was removed.
func (cs *containers) runClaims(ctx context.Context) error {
	lastSeen := cs.Now()
	return cs.Keep(ctx, controller.Task{Name: "names of the containers of " + cs.name, Every: readEvery, Wake: cs.relist,
		Only: func(r *state.Record) bool { return r.ID.Kind == state.KindNetwork && r.ID.Owner == cs.Self },
		Do: func(ctx context.Context) error {
			if err := cs.endAddresses(ctx, func(c *state.NameClaim) bool { return c.Boot != cs.hosts.boot }); err != nil {
				return err
			}
			err := cs.readNames(ctx)
			if !api.IsDown(err) {
				lastSeen = cs.Now()
				return err
			}
			cs.directory.setLost()
			if cs.Now().Sub(lastSeen) > claimsOutlast {
				return cs.Ensure(ctx, func(sn *state.Snapshot) []state.Op { return claimOps(cs.storedClaims(sn), nil) })
			}
			return cs.endAddresses(ctx, func(*state.NameClaim) bool { return true })
		}})
}

func (cs *containers) readNames(ctx context.Context) error {
	known := cs.directory.known()
	all, err := cs.client.allContainers(ctx)
	if err != nil {
		return err
	}
	cs.listed()
	cs.readEach(ctx, cs.directory.outdated(all)) // one that hangs stays outdated
	unread := cs.directory.unknown(all)
	cs.claiming.Lock()
	cs.directory.prune(known, all)
	cs.unread = unread
	cs.claiming.Unlock()
	return cs.syncClaims(ctx)
}

// endAddresses keeps the names of some claims, but not their addresses, which may be other containers' by now.
func (cs *containers) endAddresses(ctx context.Context, of func(*state.NameClaim) bool) error {
	cs.claiming.Lock()
	defer cs.claiming.Unlock()
	return cs.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
		stored := cs.storedClaims(sn)
		want := maps.Clone(stored)
		for name, c := range stored {
			if of(&c) {
				c.Boot = ""
				c.Networks = slices.Clone(c.Networks)
				for i := range c.Networks {
					c.Networks[i].Addrs = nil
				}
				want[name] = c
			}
		}
		return claimOps(stored, want)
	})
}

// syncClaims writes the changes of the directory.
func (cs *containers) syncClaims(ctx context.Context) error {
	cs.claiming.Lock()
	defer cs.claiming.Unlock()
	d := &cs.directory
	d.mu.Lock()
	if !d.dirty || !d.complete {
		d.mu.Unlock()
		return nil
	}
	entries := maps.Clone(d.entries)
	networks := d.networks
	d.mu.Unlock()

	wrote := false
	err := cs.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
		stored := cs.storedClaims(sn)
		want := cs.claimsOf(sn, entries, networks, stored)
		for name, c := range stored {
			if _, has := want[name]; !has && cs.unread[name] {
				want[name] = c
			}
		}
		ops := claimOps(stored, want)
		wrote = wrote || len(ops) > 0
		return ops
	})
	if err != nil {
		return err
	}
	if wrote || !cs.claimed {
		d.setRev(cs.Store.Snapshot().Rev())
		cs.claimsChanged()
	}
	cs.claimed = true
	d.mu.Lock()
	defer d.mu.Unlock()
	d.dirty = !reflect.DeepEqual(entries, d.entries)
	return nil
}

// hasReplicas implements that method of dnsproxy.Containers.
func (cs *containers) hasReplicas() bool {
	const own = 2 // its name and its ID
	for c := range state.Of[state.NameClaim](cs.Store.Snapshot(), cs.Self) {
		shares := func(n state.ClaimedNames) bool { return n.Namespace != "" && (c.Project != "" || len(n.Names) > own) }
		if c.Runtime == cs.kind && slices.ContainsFunc(c.Networks, shares) {
			return true
		}
	}
	return false
}

// storedClaims returns the runtime's by container.
func (cs *containers) storedClaims(sn *state.Snapshot) map[string]state.NameClaim {
	stored := map[string]state.NameClaim{}
	for c := range state.Of[state.NameClaim](sn, cs.Self) {
		if c.Runtime == cs.kind {
			stored[c.Container] = *c
		}
	}
	return stored
}

func claimOps(stored, want map[string]state.NameClaim) (ops []state.Op) {
	for name, c := range want {
		if !reflect.DeepEqual(c, stored[name]) {
			ops = append(ops, state.Put(state.Owner, state.KindNameClaim, c.Key(), c))
		}
	}
	for name, c := range stored {
		if _, stays := want[name]; !stays {
			ops = append(ops, state.Del(state.Owner, state.KindNameClaim, c.Key()))
		}
	}
	return ops
}

// claimsOf returns the claims of some containers, by name. The caller holds cs.claiming.
func (cs *containers) claimsOf(sn *state.Snapshot, entries map[string]entry, networks map[string]dockerNetwork,
	stored map[string]state.NameClaim) map[string]state.NameClaim {
	namespaceOf := func(network string) string {
		nw, ok := cs.Network(sn, network)
		if driver := networks[network].Driver; !ok || driver != "" && driver != Driver {
			return ""
		}
		return cmp.Or(nw.Namespace, spec.DefaultNamespace)
	}
	matters := map[string]bool{} // the networks of containers that are on one of the cluster's
	for _, e := range entries {
		if slices.ContainsFunc(slices.Collect(maps.Keys(e.on)), func(network string) bool { return namespaceOf(network) != "" }) {
			for network := range e.on {
				matters[network] = hasNames(network) || namespaceOf(network) != ""
			}
		}
	}
	ages := agesOf(stored)
	want := map[string]state.NameClaim{}
	// A removed container may still have an entry beside the later one with its name.
	for _, e := range slices.SortedFunc(maps.Values(entries), func(a, b entry) int { return a.created.Compare(b.created) }) {
		c := state.NameClaim{Runtime: cs.kind, Container: e.name, Project: e.labels[state.LabelComposeProject]}
		for _, network := range slices.Sorted(maps.Keys(e.on)) {
			if !matters[network] {
				continue
			}
			n := state.ClaimedNames{Network: network, Namespace: namespaceOf(network), Names: e.on[network].names}
			if n.Namespace != "" {
				n.Service = serviceOf(sn.View(), &e, &n)
				n.Since = ages.since(&c, &n, cs.joinedAt(&e))
			} else if n.Addrs = e.on[network].addrs; n.Addrs != nil {
				c.Boot = cs.hosts.boot
			}
			c.Networks = append(c.Networks, n)
		}
		if len(c.Networks) > 0 {
			want[e.name] = c
		}
	}
	return want
}

// joinedAt returns when a container without a claim has come to a network. For those that this process found, only
// their creation is known.
func (cs *containers) joinedAt(e *entry) time.Time {
	if cs.claimed {
		return cs.Now()
	}
	return e.created
}

// serviceOf returns the service that has one of a container's names and selects it, or "".
func serviceOf(v *state.View, e *entry, n *state.ClaimedNames) string {
	if isOneOff(e.labels) {
		return ""
	}
	for _, name := range n.Names {
		if s := v.Service(n.Namespace + "/" + name); s != nil && len(s.Selector) > 0 && spec.Matches(s.Selector, e.labels) {
			return name
		}
	}
	labelled, _, _ := strings.Cut(e.labels[state.LabelService], ":")
	return labelled
}

// ages has since when a container, or a project with one of its names, has been on a network.
type ages map[ageKey]int64

type ageKey struct{ network, container, project, name string }

func ageKeys(c *state.NameClaim, n *state.ClaimedNames) []ageKey {
	keys := []ageKey{{network: n.Network, container: c.Container}}
	for _, name := range n.Names {
		if c.Project != "" { // Compose replaces a container by one with another name
			keys = append(keys, ageKey{network: n.Network, project: c.Project, name: name})
		}
	}
	return keys
}

func agesOf(stored map[string]state.NameClaim) ages {
	all := ages{}
	for _, c := range stored {
		for _, n := range c.Networks {
			for _, key := range ageKeys(&c, &n) {
				if since, known := all[key]; !known || n.Since < since {
					all[key] = n.Since
				}
			}
		}
	}
	return all
}

// since returns the age that a claim keeps or inherits, or else now.
func (a ages) since(c *state.NameClaim, n *state.ClaimedNames, now time.Time) int64 {
	var known []int64
	for _, key := range ageKeys(c, n) {
		if since, has := a[key]; has {
			known = append(known, since)
		}
	}
	if len(known) == 0 {
		return now.UnixMilli()
	}
	return slices.Min(known)
}
