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
	serviceCutOff  = health.Warning("service-cut-off")
)

// AddPathFaults reports the services with ready backends that this node uses only as a last resort.
func AddPathFaults(r *health.Report, services []api.Service, encrypted bool) {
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
			if !encrypted {
				fix += "; encrypted clusters (`nodectl encryption on`) relay around a cut between two nodes"
			}
			r.Add(serviceCutOff, name, name+" has no other ready backend than "+faulty, fix)
		}
	}
}
