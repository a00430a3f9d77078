package nomad

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A plain check of a job becomes a check of the service, which goes on while Nomad's agent is down.
// For all others Nomad's own results count: they need its variables, ports or request options.

// check is a check block of a service.
type check struct {
	Type, Path, Protocol, PortLabel, Method, Body string
	Header                                        map[string][]string
}

// probe is the check as a setting of the service; empty: it is not a plain one.
func (c *check) probe() string {
	switch {
	case c.PortLabel != "", c.Body != "", len(c.Header) > 0, !strings.EqualFold(cmp.Or(c.Method, "GET"), "GET"),
		strings.Contains(c.Path+c.Protocol, "${"):
	case c.Type == "http":
		return strings.TrimSpace(cmp.Or(c.Protocol, "http") + " " + c.Path)
	case c.Type == "tcp":
		return "tcp"
	}
	return ""
}

// probe is the first plain check of a service. only reports that it has no other check.
func (a *allocation) probe(name string) (probe string, only bool) {
	blocks, _ := a.blocks()
	checks := 0
	for _, s := range blocks {
		if s.Name != name {
			continue
		}
		for _, c := range s.Checks {
			probe, checks = cmp.Or(probe, c.probe()), checks+1
		}
	}
	return probe, probe != "" && checks == 1
}

// needsResults reports whether Nomad's results count for a service.
func (a *allocation) needsResults(r registration) bool {
	if probe, only := a.probe(r.ServiceName); only && a.settings(r)["check"] == probe {
		return false
	}
	blocks, _ := a.blocks()
	return slices.ContainsFunc(blocks, func(s service) bool {
		return len(s.Checks) > 0 && (s.Name == r.ServiceName || strings.Contains(s.Name, "${"))
	})
}

// result is the last one of a check that Nomad runs.
type result struct{ Service, Check, Status string }

// passing returns the registrations whose checks pass. If none does, it returns all and the
// reason: their services then stay, with a backend that is not ready.
func (a *allocation) passing(regs []registration, results map[string]result) (_ []registration, waits string) {
	well := slices.DeleteFunc(slices.Clone(regs), func(r registration) bool {
		for _, id := range slices.Sorted(maps.Keys(results)) {
			if x := results[id]; x.Service == r.ServiceName && x.Status != "success" && a.needsResults(r) {
				waits = fmt.Sprintf("Nomad's check %q does not pass", x.Check)
				return true
			}
		}
		return false
	})
	if len(well) == 0 {
		return regs, waits
	}
	return well, ""
}
