package findings

import (
	"slices"

	"nodenet/api"
	"nodenet/daemon/diag/describe"
	"nodenet/internal/health"
)

// Both are warnings, because they outlast the fault by its quiet period. The fault itself fails meanwhile.
var (
	backendAvoided = health.Warning("backend-avoided")
	// ServiceCutOff has a line in `nodectl status`, because a note in its table has no room for the fix.
	ServiceCutOff = health.Warning("service-cut-off")
)

// AddPathFaults reports the services with ready backends that this node uses only as a last resort.
// unrelayedCut says that the cluster is not encrypted, and that a path is broken: a relay avoids no other fault.
func AddPathFaults(r *health.Report, services []api.Service, unrelayedCut bool) {
	usable := func(b api.ServiceBackend) bool { return b.Ready && b.PathFault == "" }
	for i := range services {
		s := &services[i]
		name, faulty := s.FullName(), describe.PathFaults(s)
		switch {
		case faulty == "":
		case slices.ContainsFunc(s.Backends, usable):
			r.Add(backendAvoided, name, name+": this node avoids "+faulty,
				"repair that fault; the backend returns after a quiet period")
		default:
			fix := "repair that fault, or run a backend on another node"
			if unrelayedCut {
				fix += "; encrypted clusters (`nodectl encryption on`) relay around a cut between two nodes"
			}
			r.Add(ServiceCutOff, name, name+" has no other ready backend than "+faulty, fix)
		}
	}
}
