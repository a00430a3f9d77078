package state

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec"
)

// KindPublish: class Owner, key as of spec.Publish.Key, value spec.Publish.
const KindPublish Kind = "publish"

// KindNodePublish: class Cluster, key as of spec.NodePublish.Key, value spec.NodePublish. Its node writes a
// KindPublish for it.
const KindNodePublish Kind = "node-publish"

func publishChanged(d *derivation, e edit) {
	if e.new.ID.Owner == d.Self {
		d.dirty.publishes = append(d.dirty.publishes, e.new.ID.Key)
	}
}

// Workload returns the endpoint that is named, or nil when it is gone.
func (v *View) Workload(w spec.Workload) *EndpointView {
	if w.ID == "" { // as in most explicit backends, each of which is looked up
		return nil
	}
	e := v.Endpoint(NodeID(w.Node), w.ID)
	if key, ok := strings.CutPrefix(w.ID, leaseID); ok && e == nil {
		// Any node may have renewed the lease.
		network, text, _ := strings.Cut(key, "/")
		addr, _ := netip.ParseAddr(text)
		at := &Endpoint{ID: w.ID, Network: network, Addrs: []netip.Addr{addr}}
		for x := range ascend(v.endpoints, &EndpointView{Endpoint: at}, func(x *EndpointView) bool { return x.ID == w.ID }) {
			e = x
		}
	}
	if e == nil || w.Since != 0 && int64(w.Since) != e.Created {
		return nil
	}
	return e
}

// workloadOf is the service of an explicit backend that is a workload, by the
// ID of that workload.
type workloadOf struct{ workload, service string }

func compareWorkloads(a, b workloadOf) int {
	return cmp.Or(strings.Compare(a.workload, b.workload), strings.Compare(a.service, b.service))
}

// publishesStep updates the list. It has this node's own ports. A port whose
// workload is gone is closed; one whose workload has another address now
// follows it.
func (d *derivation) publishesStep() {
	d.Publishes, d.changed.Publishes = spliced(d.Publishes, d.dirty.publishes, func(p spec.Publish) string { return p.Key() },
		func(key string, _ []spec.Publish) []spec.Publish {
			if p, ok := Lookup[spec.Publish](d.sn, ID{Class: Owner, Kind: KindPublish, Owner: d.Self, Key: key}); ok {
				if p := *p; p.Workload.ID == "" || d.follow(&p) {
					return []spec.Publish{p}
				}
			}
			return nil
		})
	d.changed.Publishes = d.changed.Publishes || d.PublishIPv6 != d.old.PublishIPv6
}

// follow sets the target of a published port to the address that its workload
// has; false: it has none.
func (v *View) follow(p *spec.Publish) bool {
	e := v.Workload(p.Workload)
	if e == nil {
		return false
	}
	if slices.Contains(e.Addrs, p.Target) {
		return true
	}
	i := slices.IndexFunc(e.Addrs, func(a netip.Addr) bool { return a.Is6() == p.Target.Is6() })
	if i < 0 {
		return false
	}
	p.Target = e.Addrs[i]
	return true
}
