package space

import (
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
)

// Rings returns the owners of the networks, and after them those of the VIPs and the
// node ports.
func (sp *Space) Rings(context.Context) ([]api.Ring, error) {
	sn := sp.Store.Snapshot()
	specs := sp.specs(sn)
	out := []api.Ring{}
	for _, s := range slices.Concat(specs[2:], specs[:2]) {
		nw, _ := sp.Network(sn, s.Ring)
		out = append(out, ipam.Describe(sn, sp.RingID(), s, nw, time.Now()))
	}
	return out, nil
}

// Explain returns the user of an address, with the reasons.
func (sp *Space) Explain(_ context.Context, q url.Values) (*api.Explanation, error) {
	text := q.Get("addr")
	addr, err := netip.ParseAddr(text)
	if err != nil {
		return nil, api.Invalid("explain %q: not an address", text)
	}
	sn := sp.Store.Snapshot()
	v, now := sn.View(), time.Now()
	var networks []spec.Network
	for i := range v.Networks {
		nw := v.Networks[i].Network
		networks = append(networks, nw)
		for _, nw.Prefix = range v.Networks[i].Others {
			networks = append(networks, nw)
		}
	}
	e := ipam.Explain(sn, sp.RingID(), networks, ipam.Specs(sp.Config.ServiceRange)[0], addr, now)
	if e.Network == "" {
		e.Summary = explainForeign(v, e.Addr)
		return e, nil
	}
	if left := sp.Alloc.Resting(e.Network, e.Addr, now); left > 0 && strings.HasPrefix(e.Free, "free") {
		e.Free = fmt.Sprintf("released a moment ago on this node, in quarantine for %s", left.Round(time.Second))
	}
	if e.Network != state.RingServices && sp.Route != nil {
		e.Route = sp.Route(e.Network, e.Addr)
	}
	for _, c := range sp.Conflicts(sn, v) {
		if conflictAbout(c, e) {
			e.Conflicts = append(e.Conflicts, ConflictText(&c))
		}
	}
	if e.Part != nil && len(e.Part.Contested) > 0 && len(e.Conflicts) == 0 {
		e.Conflicts = append(e.Conflicts, "its range is also claimed by "+strings.Join(e.Part.Contested, ", "))
	}
	e.Summary = explainSummary(e)
	return e, nil
}

// ConflictText is a conflict in one line.
func ConflictText(c *state.Conflict) string {
	return fmt.Sprintf("%s: %s (%s is used, not %s)", c.What, c.Detail, c.Winner, c.Loser)
}

// conflictAbout reports whether a conflict concerns an address.
func conflictAbout(c state.Conflict, e *api.Explanation) bool {
	if strings.Contains(c.What, "("+e.Addr.String()+")") || c.What == "VIP "+e.Addr.String() {
		return true
	}
	for _, word := range strings.Fields(c.What) {
		if p, err := netip.ParsePrefix(word); err == nil && p.Contains(e.Addr) {
			return true
		}
	}
	return e.Part != nil && len(e.Part.Contested) > 0 &&
		strings.HasPrefix(c.What, fmt.Sprintf("range %s-%s of ", e.Part.From, e.Part.To))
}

func explainSummary(e *api.Explanation) string {
	where := "network " + e.Network
	switch {
	case e.Network == state.RingServices:
		where = "service range"
	case e.Local:
		where += ", which each node uses for itself"
	}
	switch {
	case e.Free != "":
		return where + ": " + e.Free
	case len(e.Holders) == 0:
		return where
	}
	h := e.Holders[0]
	where += ": " + h.What + " " + h.Name
	if h.Node != "" {
		where += " on " + h.Node
	}
	return where
}

// explainForeign describes an address outside of all ranges.
func explainForeign(v *state.View, a netip.Addr) string {
	for _, d := range v.Devices {
		if d.Addr == a {
			return "device " + d.Name + " of " + v.NodeName(d.Node)
		}
	}
	if v.DeviceRange.Contains(a) {
		return "range of the devices: no device has it"
	}
	for i := range v.Nodes {
		if nv := &v.Nodes[i]; nv.Advertise == a || nv.Underlay == a {
			return "in no range of this cluster; it is the address of node " + nv.Name
		}
	}
	return "in no range of this cluster: `nodectl ipam` lists the ranges"
}
