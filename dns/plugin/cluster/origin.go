package cluster

import (
	"cmp"
	"fmt"
	"slices"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/internal/state"
)

// sourcesOf finds the records of the cluster that a name of the zone comes
// from. It derives every source again and looks which of them make the name:
// that costs as much as building the zone, and is only for traces.
func (z *zone) sourcesOf(v *state.View, name string) (out []plugin.Source) {
	add := func(kind state.Kind, key string, owner state.NodeID) {
		if s := (plugin.Source{Kind: string(kind), Key: key, Owner: string(owner)}); !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	n := z.names.get(name)
	if n == nil {
		return nil
	}
	visible := n.sets[:n.shown]
	d := &changeSet{zone: z, changes: make(map[string]*nameChange), only: name}
	b := newSources(d, z, v, 1)
	made := func() []op { // by the source in hand
		e := d.changes[name]
		if e == nil {
			return nil
		}
		delete(d.changes, name)
		var data []op
		for _, o := range e.ops {
			// Not what another source's records hide, see layer; nor a pin.
			if slices.ContainsFunc(visible, func(s rrset) bool { return s.qtype == o.qtype && s.layer == o.layer }) {
				data = append(data, o)
			}
		}
		return data
	}
	for _, origin := range z.origins {
		if b.apex(origin); len(made()) > 0 {
			add("zone", origin, "")
		}
	}
	for s := range v.Services() {
		b.service(s, nil)
		ops := made()
		if len(ops) == 0 {
			continue
		}
		add(state.KindService, s.Namespace+"/"+s.Name, "")
		c := choose(v, s)
		for i := range s.Backends {
			be := &s.Backends[i]
			if be.Endpoint == "" || !c.uses(be) {
				continue
			}
			qtype, data := addressData(be.Addr)
			for _, o := range ops {
				if o.qtype == qtype && o.data == data {
					add(state.KindEndpoint, be.Endpoint, be.Node)
				}
			}
		}
	}
	for e := range v.Endpoints() {
		if b.endpoint(e); len(made()) == 0 {
			continue
		}
		kind := state.KindEndpoint
		if e.Lease {
			kind = state.KindLease
		}
		add(kind, e.ID, e.Owner)
	}
	for i := range v.Nodes {
		if b.node(&v.Nodes[i]); len(made()) > 0 {
			add(state.KindNode, v.Nodes[i].Name, v.Nodes[i].ID)
		}
	}
	for i := range v.ReservedHosts {
		if b.reservation(&v.ReservedHosts[i]); len(made()) > 0 {
			add(state.KindReservation, v.ReservedHosts[i].Key(), "")
		}
	}
	for i := range v.Names {
		if b.static(&v.Names[i]); len(made()) > 0 {
			add(state.KindName, v.Names[i].Name+" "+v.Names[i].Type+" "+v.Names[i].Target, "")
		}
	}
	return out
}

// record tells where the answer to a traced question comes from.
func (c *Cluster) record(q *plugin.Query, z *zone, a *answer) {
	v := c.view.Load()
	if q.Trace == nil || v == nil {
		return
	}
	step := plugin.Step{Plugin: "cluster", Decision: "looked up", Rcode: wire.RcodeToString[a.Rcode],
		Origin: fmt.Sprintf("zone %s, revision %d", a.origin, z.rev)}
	names := []string{q.Name}
	for _, rr := range a.Answer {
		// Of a chain of CNAMEs each name.
		if n := wire.CanonicalName(rr.Header().Name); n != names[len(names)-1] {
			names = append(names, n)
		}
	}
	for _, n := range names {
		if w := cmp.Or(z.names.get(n), z.workload(a.origin, n), z.wildcard(n)); w != nil {
			n = w.name
		}
		found := z.sourcesOf(v, n)
		if len(found) == 0 && z.pod(a.origin, n) != nil {
			found = []plugin.Source{{Kind: "address in the name", Key: n}}
		}
		step.Sources = append(step.Sources, found...)
	}
	q.Record(step)
}
