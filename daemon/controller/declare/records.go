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

// kind is a kind of record that a Nodefile declares.
type kind struct {
	records func(*config.Config) map[string]any
	// declared returns the keys of a node's records that came from its Nodefile, invalid ones too.
	declared func(*state.Snapshot, state.NodeID) []string
}

var kinds = map[state.Kind]kind{
	state.KindNetwork: kindOf(config.Networks.Name, func(n *spec.Network) *string { return &n.Source },
		func(c *config.Config) []spec.Network { return c.Networks }),
	state.KindService: kindOf((*spec.Service).Key, func(s *spec.Service) *string { return &s.Source },
		func(c *config.Config) []spec.Service { return c.Services }),
	state.KindPolicy: kindOf((*spec.Policy).Key, func(p *spec.Policy) *string { return &p.Source },
		func(c *config.Config) []spec.Policy {
			corrected, _ := c.Corrected()
			return slices.Concat(c.Policies, corrected)
		}),
	state.KindIngress: kindOf((*spec.IngressRoute).Key, func(r *spec.IngressRoute) *string { return &r.Source },
		func(c *config.Config) []spec.IngressRoute {
			_, corrected := c.Corrected()
			return slices.Concat(c.Ingress, corrected)
		}),
	state.KindPublish: kindOf((*spec.Publish).Key, func(p *spec.Publish) *string { return &p.Source },
		func(c *config.Config) (list []spec.Publish) {
			for _, p := range c.Publishes {
				p.Target = c.Aim(&p)
				list = append(list, p)
			}
			return list
		}),
	state.KindReservation: kindOf((*spec.Reservation).Key,
		func(*spec.Reservation) *string { return new(spec.FromNodefile) }, // a node's own have no other source
		func(c *config.Config) (list []spec.Reservation) {
			for _, n := range c.Networks {
				list = append(list, n.Reserved...)
			}
			return list
		}),
}

func kindOf[T any](key func(*T) string, source func(*T) *string, in func(*config.Config) []T) kind {
	return kind{
		records: func(c *config.Config) map[string]any {
			all := map[string]any{}
			for _, x := range in(c) {
				*source(&x) = spec.FromNodefile
				all[key(&x)] = x
			}
			return all
		},
		declared: func(sn *state.Snapshot, self state.NodeID) (keys []string) {
			for r, v := range state.ClaimsOf[T](sn, self) {
				if *source(v) == spec.FromNodefile {
					keys = append(keys, r.ID.Key)
				}
			}
			return keys
		},
	}
}

// Declares reports whether records of a kind come from a Nodefile.
func Declares(k state.Kind) bool { return k == state.KindNode || kinds[k].records != nil }

// RecordsOf returns the records of a Nodefile. self is the node's own record.
func RecordsOf(cfg *config.Config, self state.Node) Records {
	want := Records{state.KindNode: {"self": self}}
	for k, row := range kinds {
		want[k] = row.records(cfg)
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
	for k, row := range kinds {
		for _, key := range row.declared(sn, self) {
			if _, keep := want[k][key]; !keep {
				ops = append(ops, state.Del(state.Owner, k, key))
			}
		}
	}
	for k, m := range want {
		for key, v := range m {
			ops = append(ops, state.Put(state.Owner, k, key, v))
		}
	}
	return ops
}
