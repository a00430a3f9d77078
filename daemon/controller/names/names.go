// Package names changes the static DNS records of a cluster and queries this node's DNS
// server for a client.
package names

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/dns"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Options of Names.
type Options struct {
	controller.Env
	DNS       *dns.Server
	Advertise func() netip.Addr // the node's own address, for queries without a client
}

// Names are the names of the cluster.
type Names struct{ Options }

// New returns the names of the cluster.
func New(o Options) *Names { return &Names{o} }

// List returns the static DNS records.
func (c *Names) List(context.Context) ([]spec.Name, error) {
	out := []spec.Name{}
	for _, v := range state.All[spec.Name](c.Store.Snapshot()) {
		out = append(out, *v)
	}
	slices.SortFunc(out, func(a, b spec.Name) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Type, b.Type),
			strings.Compare(a.Target, b.Target))
	})
	return out, nil
}

// Add stores a static DNS record for the whole cluster.
func (c *Names) Add(ctx context.Context, r spec.Name) (*spec.Name, error) {
	err := c.Change(ctx, c.Store, func(sn *state.Snapshot) ([]state.Op, error) {
		ops, err := putOps(sn, &r)
		if err != nil {
			return nil, err
		}
		for _, o := range state.Find[spec.Name](sn, state.ByName(r.Name)) {
			if excludes(&r, o) {
				return nil, api.Errorf(api.CodeExists, "%s already has %s %s, and a name with a CNAME can have no other "+
					"record: run `nodectl name rm %s` first", o.Name, o.Type, o.Target, o.Name)
			}
		}
		// Another node may have added a record that this one excludes.
		if r.Type == "CNAME" {
			return append(ops, state.Whole(state.NameObject(r.Name))), nil
		}
		alias := spec.Name{Name: r.Name, Type: "CNAME"}
		return append(ops, state.Del(state.Cluster, state.KindName, alias.Key())), nil
	})
	if err != nil {
		return nil, err
	}
	return &r, nil
}

// putOps brings a record into its stored form, and stores it.
func putOps(_ *state.Snapshot, r *spec.Name) ([]state.Op, error) {
	v, err := spec.ParseName(r.Name, r.Type, r.Target)
	if err = cmp.Or(v.Typo(), err); err != nil {
		return nil, api.Invalid("name %s: %v", r.Name, err)
	}
	*r = v
	return []state.Op{state.Put(state.Cluster, state.KindName, v.Key(), v)}, nil
}

// excludes reports whether two records cannot exist together (RFC 1034 section 3.6.2).
func excludes(a, b *spec.Name) bool {
	return a.Name == b.Name && a.Key() != b.Key() && (a.Type == "CNAME" || b.Type == "CNAME")
}

// ReplaceOps returns the changes by which each name of a list has the list's records and no others.
func (c *Names) ReplaceOps(sn *state.Snapshot, list []spec.Name) ([]state.Op, error) {
	list = slices.Clone(list)
	ops, err := controller.ForEach(list, putOps)(sn)
	if err != nil {
		return nil, err
	}
	first, keys := map[string]*spec.Name{}, map[string]bool{}
	var terms []state.Term
	for i := range list {
		r := &list[i]
		if o := first[r.Name]; o == nil {
			first[r.Name] = r
		} else if excludes(r, o) {
			return nil, api.Invalid("name %s: %s %s and %s %s, but a name with a CNAME can have no other record: keep one",
				r.Name, o.Type, o.Target, r.Type, r.Target)
		}
		keys[r.Key()], terms = true, append(terms, state.ByName(r.Name))
	}
	for rec := range state.Find[spec.Name](sn, terms...) {
		if rec.ID.Class == state.Cluster && !keys[rec.ID.Key] {
			ops = append(ops, state.Del(state.Cluster, state.KindName, rec.ID.Key))
		}
	}
	return ops, nil
}

// Remove removes the record with a key, or all records of a name.
func (c *Names) Remove(ctx context.Context, key string) error {
	return c.Change(ctx, c.Store, func(sn *state.Snapshot) ([]state.Op, error) { return c.RemoveOps(sn, key) })
}

// RemoveOps returns the changes of Remove.
func (c *Names) RemoveOps(sn *state.Snapshot, key string) (ops []state.Op, _ error) {
	if sn.Has(state.ID{Class: state.Cluster, Kind: state.KindName, Key: key}) {
		ops = append(ops, state.Del(state.Cluster, state.KindName, key))
	}
	for rec := range state.Find[spec.Name](sn, state.ByName(spec.PlainName(key))) {
		if rec.ID.Class == state.Cluster && rec.ID.Key != key {
			ops = append(ops, state.Del(state.Cluster, state.KindName, rec.ID.Key))
		}
	}
	if len(ops) == 0 {
		return nil, api.Errorf(api.CodeNotFound, "no static name %s: `nodectl name ls` lists them", key)
	}
	if ops[0].Key != key {
		ops = append(ops, state.Whole(state.NameObject(spec.PlainName(key))))
	}
	return ops, nil
}
