package describe

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"nodenet/api"
)

// BackendNotes says why a service's backends are not ready, and which ready ones are a last resort.
func BackendNotes(s *api.Service) string {
	notReady, faulty := WhyNotReady(s), PathFaults(s)
	switch {
	case faulty == "":
		return notReady
	case notReady == "":
		return "last resort: " + faulty
	}
	return notReady + "; last resort: " + faulty
}

// PathFaults names the first two ready backends that are behind a faulty path, and why; empty: there is none.
func PathFaults(s *api.Service) string {
	var out []string
	for i := range s.Backends {
		b := &s.Backends[i]
		if !b.Ready || b.PathFault == "" {
			continue
		}
		// A dual-stack workload is two backends.
		if text := cmp.Or(b.Name, b.Addr.String()) + " (" + b.PathFault + ")"; !slices.Contains(out, text) {
			out = append(out, text)
		}
	}
	if more := len(out) - 2; more > 0 {
		out = append(out[:2], fmt.Sprintf("%d more", more))
	}
	return strings.Join(out, ", ")
}
