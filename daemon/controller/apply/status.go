package apply

import (
	"nodenet/api"
	"nodenet/internal/health"
	"nodenet/internal/state"
)

// Status reports the objects that are stored but not in force.
func (a *Applier) Status() health.Report {
	return health.Report{Problems: a.problems(a.Store.Snapshot())}
}

func (a *Applier) problems(sn *state.Snapshot) (all []api.Problem) {
	for _, k := range a.Kinds {
		all = append(all, k.problems(sn)...)
	}
	return all
}
