package declare

import (
	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// Status shows the notices of the Nodefile in use; false: it has none. The line is not red, because an upgrade must
// not turn a working node into a failed one.
func (d *Declarer) Status(v *state.View) (api.SubsystemStatus, bool) {
	notices := d.newest.Load().Notices
	return api.SubsystemStatus{OK: true, Applied: v.Rev,
		Detail: word.Count(len(notices), "notice") + ", see `nodectl check`: " + word.List(notices, 1)}, len(notices) > 0
}

func (d *Declarer) logNotices(cfg *config.Config) {
	for _, n := range cfg.Notices {
		d.Log.Warn("mistake in the Nodefile", "notice", n)
	}
}
