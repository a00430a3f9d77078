package declare

import (
	"slices"

	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
)

// Records are what a node declares: values by kind, then by key.
type Records map[state.Kind]map[string]any

// kinds are those that a Nodefile declares.
var kinds = []state.Kind{state.KindNode, state.KindNetwork, state.KindService, state.KindPublish, state.KindPolicy,
	state.KindIngress, state.KindReservation}

// Declares reports whether records of a kind come from a Nodefile.
func Declares(kind state.Kind) bool { return slices.Contains(kinds, kind) }

// RecordsOf returns the records of a Nodefile. self is the node's own record.
func RecordsOf(cfg *config.Config, self state.Node) Records {
	want := Records{}
	for _, k := range kinds {
		want[k] = map[string]any{}
	}
	want[state.KindNode]["self"] = self
	for _, nw := range cfg.Networks {
		nw.Source = spec.FromNodefile
		want[state.KindNetwork][nw.Name] = nw
		for _, r := range nw.Reserved {
			want[state.KindReservation][r.Key()] = r
		}
	}
	for _, x := range cfg.Services {
		x.Source = spec.FromNodefile
		want[state.KindService][x.Key()] = x
	}
	for _, p := range cfg.Publishes {
		p.Target, p.Source = cfg.Aim(&p), spec.FromNodefile
		want[state.KindPublish][p.Key()] = p
	}
	policies, routes := cfg.Corrected()
	for _, p := range slices.Concat(cfg.Policies, policies) {
		p.Source = spec.FromNodefile
		want[state.KindPolicy][p.Key()] = p
	}
	for _, r := range slices.Concat(cfg.Ingress, routes) {
		r.Source = spec.FromNodefile
		want[state.KindIngress][r.Key()] = r
	}
	return want
}

// Ops returns the changes that make a node's records equal to the declared ones. They
// only remove records that came from a Nodefile.
func (want Records) Ops(sn *state.Snapshot, self state.NodeID) []state.Op {
	var ops []state.Op
	for v := range state.Of[spec.Network](sn, self) {
		if now, ok := want[state.KindNetwork][v.Name].(spec.Network); ok {
			ops = append(ops, ipam.ChangeRange(sn, self, v, &now)...)
		}
	}
	ops = slices.Concat(ops,
		dropped(sn, self, want, func(v *spec.Network) string { return v.Source }),
		dropped(sn, self, want, func(v *spec.Service) string { return v.Source }),
		dropped(sn, self, want, func(v *spec.Publish) string { return v.Source }),
		dropped(sn, self, want, func(v *spec.Policy) string { return v.Source }),
		dropped(sn, self, want, func(v *spec.IngressRoute) string { return v.Source }),
		dropped(sn, self, want, func(*spec.Reservation) string { return spec.FromNodefile }))
	for k, m := range want {
		for key, v := range m {
			ops = append(ops, state.Put(state.Owner, k, key, v))
		}
	}
	return ops
}

// dropped removes the records of T's kind that the Nodefile had and has no more, invalid ones too.
func dropped[T any](sn *state.Snapshot, self state.NodeID, want Records, source func(*T) string) (ops []state.Op) {
	for r, v := range state.ClaimsOf[T](sn, self) {
		if _, keep := want[r.ID.Kind][r.ID.Key]; !keep && source(v) == spec.FromNodefile {
			ops = append(ops, state.Del(state.Owner, r.ID.Kind, r.ID.Key))
		}
	}
	return ops
}
