// Package findings has the problems of the cluster's objects: nodes, services, routes and records. The daemon publishes
// them in its health registry. Clients derive them in the same way from the status of a node that has no registry.
package findings

import (
	"fmt"
	"slices"

	"nodenet/api"
	"nodenet/internal/health"
)

// The parts that report on the cluster. They are not among the subsystems of a status.
const (
	PartPeers    = "peers"
	PartServices = "services"
	PartRoutes   = "routes"
	PartConflict = "conflict"
	PartRecord   = "record"
)

// OfCluster reports whether a part is one of those.
func OfCluster(part string) bool {
	return slices.Contains([]string{PartPeers, PartServices, PartRoutes, PartConflict, PartRecord}, part)
}

var (
	conflict      = health.Warning("conflict")
	recordInvalid = health.Warning("record-invalid")
)

// Conflicts reports declarations that contradict each other.
func Conflicts(texts []string) health.Report {
	r := health.Report{Name: PartConflict}
	r.AddEach(conflict, texts, "")
	return r
}

// Records reports the records that do not validate.
func Records(invalid []api.InvalidRecord) health.Report {
	r := health.Report{Name: PartRecord}
	for _, x := range invalid {
		r.Add(recordInvalid, x.Kind+" "+x.Key, fmt.Sprintf("%s %s of %s is not used: %s", x.Kind, x.Key, x.Node, x.Reason), x.Fix)
	}
	return r
}

// Sentence is a problem in one line, with its part.
func Sentence(p api.Problem) string {
	if p.Part == "" {
		return p.Text
	}
	return p.Part + ": " + p.Text
}
