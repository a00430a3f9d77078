package names

import (
	"nodenet/config"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Kind describes static names.
func (c *Names) Kind() controller.Kind[spec.Name] {
	return controller.Kind[spec.Name]{Kind: config.Names,
		Complete: func(_ *state.Snapshot, n *spec.Name) error { n.Name = spec.PlainName(n.Name); return nil },
		Put: func(d *state.Draft, list []spec.Name) error {
			return d.Do(func(sn *state.Snapshot) ([]state.Op, error) { return c.ReplaceOps(sn, list) })
		},
	}
}
