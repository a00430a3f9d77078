package declare

import (
	"nodenet/config"
	"nodenet/internal/health"
)

var nodefileNotice = health.Warning("nodefile-notice")

// Status shows the faults of the Nodefile on disk, or else the notices of the one in use.
// Notices are not red, because an upgrade must not turn a working node into a failed one.
func (d *Declarer) Status() (r health.Report) {
	r.AddEach(nodefileNotice, d.newest.Load().Notices, "`nodectl check` lists all notices")
	d.lookNow()
	d.faults.Load().mark(&r)
	return r
}

func (d *Declarer) logNotices(cfg *config.Config) {
	for _, n := range cfg.Notices {
		d.Log.Warn("mistake in the Nodefile", "notice", n)
	}
}
