package declare

import (
	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// Status shows the faults of the Nodefile on disk, or else the notices of the one in use; false: there are none.
// Notices are not red, because an upgrade must not turn a working node into a failed one.
func (d *Declarer) Status(v *state.View) (api.SubsystemStatus, bool) {
	notices := d.newest.Load().Notices
	s := api.SubsystemStatus{OK: true, Applied: v.Rev,
		Detail: word.Count(len(notices), "notice") + ", see `nodectl check`: " + word.List(notices, 1)}
	d.lookNow()
	d.faults.Load().mark(&s)
	return s, len(notices) > 0 || !s.OK
}

func (d *Declarer) logNotices(cfg *config.Config) {
	for _, n := range cfg.Notices {
		d.Log.Warn("mistake in the Nodefile", "notice", n)
	}
}
