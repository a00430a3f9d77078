package health

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"nodenet/daemon/controller/service/check"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Keys of assignments: whose record the result is, then the record's key.
const (
	ownHealth    = "own "
	sharedHealth = "shared "
)

// healthID is the record that an assignment's result is kept in.
func (hc *Health) healthID(key string) state.ID {
	if k, ok := strings.CutPrefix(key, ownHealth); ok {
		return state.ID{Class: state.Owner, Kind: state.KindHealth, Owner: hc.Self, Key: k}
	}
	return state.ID{Class: state.Cluster, Kind: state.KindHealth, Key: strings.TrimPrefix(key, sharedHealth)}
}

// assignments is what this node has to check. An endpoint is checked by its own
// node. While that is suspect, or dead and its backends are still in use, one
// other node checks in its stead, and one node checks an explicit backend: see
// placement.Chosen. Nodes that see different ones alive may both check for a
// moment: their results are one record, which the remaining checker corrects.
type assignments struct {
	self state.NodeID
	view *state.View                            // of of
	of   map[string]map[string]check.Assignment // by service, then by key
}

func newAssignments(self state.NodeID) *assignments {
	return &assignments{self: self, of: map[string]map[string]check.Assignment{}}
}

// update brings the assignments up to a view and reports whether they changed.
func (d *assignments) update(v *state.View) bool {
	c := v.Since(d.view)
	d.view = v
	changed := false
	set := func(key string, s *state.ServiceView) {
		was := len(d.of[key])
		if now := d.ofService(v, s); len(now) > 0 {
			d.of[key] = now
		} else {
			delete(d.of, key)
		}
		changed = changed || was > 0 || len(d.of[key]) > 0
	}
	if c.InNodes(state.NodeLiveness | state.NodeRest) {
		for key := range d.of {
			if v.Service(key) == nil {
				set(key, nil)
			}
		}
		for s := range v.Services() {
			set(s.Key(), s)
		}
		return changed
	}
	for _, s := range c.Services {
		set(cmp.Or(s.New, s.Old).Key(), s.New)
	}
	return changed
}

func (d *assignments) all() map[string]check.Assignment {
	out := map[string]check.Assignment{}
	for _, m := range d.of {
		maps.Copy(out, m)
	}
	return out
}

// has reports whether there is an assignment with a key.
func (d *assignments) has(key string) bool {
	_, at, _ := strings.Cut(key, " ")
	service, _ := state.SplitBackendKey(at)
	_, ok := d.of[service][key]
	return ok
}

// ofService lists this node's assignments of one service.
func (d *assignments) ofService(v *state.View, s *state.ServiceView) map[string]check.Assignment {
	if s == nil || s.Probe == nil && s.SlowStart == 0 {
		return nil
	}
	out := map[string]check.Assignment{}
	seen := map[string]bool{} // an endpoint of both IP versions is asked by its IPv4 address, which comes first
	for i := range s.Backends {
		b := &s.Backends[i]
		if seen[b.Key] {
			continue
		}
		seen[b.Key] = true
		shared := sharedHealth + s.Key() + "/" + b.Key
		switch {
		case b.Node == d.self:
			if assignment := assignmentOf(v, s, b); assignment.Type != "" || assignment.SlowStart > 0 {
				out[ownHealth+s.Key()+"/"+b.Endpoint] = assignment
			}
		case s.Probe != nil && s.Probe.Type == spec.CheckExec: // a program here says nothing about a backend there
		case b.Node == "" && checker(v, b, shared) == d.self:
			out[shared] = assignmentOf(v, s, b)
		case b.Node != "" && s.Probe != nil && standIn(v, b, shared) == d.self:
			assignment := assignmentOf(v, s, b)
			assignment.SlowStart, assignment.Always = 0, true // its own node counts the slow start
			if assignment.Type != "" {
				out[shared] = assignment
			}
		}
	}
	return out
}

// assignmentOf is what there is to check of a backend, whoever does it.
func assignmentOf(v *state.View, s *state.ServiceView, b *state.BackendOf) check.Assignment {
	d := check.Assignment{SlowStart: time.Duration(s.SlowStart), Ready: true}
	if e := v.Endpoint(b.Node, b.Endpoint); e != nil {
		d.Ready, d.Created = e.Serving, time.Unix(e.Created, 0)
		d.Always = s.Probe != nil && e.Unproven() // it is passed over until there is a result
		if e.Created == 0 {
			d.Created = time.Time{}
		}
	}
	p := s.Probe
	if p == nil {
		return d
	}
	port := checkPort(s, b)
	if port == 0 && p.Type != spec.CheckExec {
		return d // no port of it can be asked: see spec.Probe
	}
	d.Probe = check.Probe{Probe: *p, Addr: netip.AddrPortFrom(b.Addr, port), Service: s.FullName(), Endpoint: b.Endpoint}
	if p.Type == spec.CheckExec {
		d.Dir = checkDir
	}
	return d
}

// checkPort is the port of a backend that a check asks: the one that it names,
// else the target of the first port of its protocol.
func checkPort(s *state.ServiceView, b *state.BackendOf) uint16 {
	if s.Probe.Port != 0 {
		return s.Probe.Port
	}
	for i, p := range s.Ports {
		if p.Protocol == cmp.Or(s.Probe.Protocol(), "tcp") && b.Targets[i] != 0 {
			return b.Targets[i]
		}
	}
	return 0
}

// standIn is the node that checks a backend of another node in its stead; empty:
// that node does, or its backends are not in use.
func standIn(v *state.View, b *state.BackendOf, key string) state.NodeID {
	nv := v.NodeByID(b.Node)
	if nv == nil || !nv.Serving() || nv.State != state.Suspect && nv.State != state.Dead {
		return ""
	}
	return checker(v, b, key)
}

// checker is the node that checks a backend for all, other than its own: a member of its site, if it has one.
func checker(v *state.View, b *state.BackendOf, key string) state.NodeID {
	may := func(o *state.NodeView) bool { return o != nil && o.ID != b.Node && o.Available() }
	if host := v.NodeByID(b.RunsOn()); b.Site == nil && host != nil && state.IsPublic(b.Addr) &&
		slices.Contains(host.HostAddrs(), b.Addr) && v.RequiresEncryption() { // there is no tunnel to it yet
		return placement.Chosen(v, key, func(o *state.NodeView) bool { return o.ID == host.ID && may(o) })
	}
	if b.Site == nil || b.Site.Here && len(b.Site.Gateways) == 0 { // its site is unknown
		return placement.Chosen(v, key, may)
	}
	for _, id := range b.Site.Gateways {
		if may(v.NodeByID(id)) {
			return id
		}
	}
	return ""
}
