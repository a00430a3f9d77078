package health

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/spec"
)

// Registry joins the reports of a node's parts to one verdict. The zero value is ready, and safe for concurrent use.
type Registry struct {
	mu    sync.Mutex
	since map[identity]spec.Time
}

// identity stays the same while a problem lasts. Its text may change.
type identity struct{ code, part, subject string }

// Collect returns the problems of all reports: failures before warnings, and causes before their consequences.
// A problem that is in no report has ended.
func (g *Registry) Collect(reports []Report, now time.Time) []api.Problem {
	all := flatten(reports)
	present := map[string]bool{}
	for _, p := range all {
		present[p.Code] = true
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	since := make(map[identity]spec.Time, len(all))
	for i := range all {
		p := &all[i]
		id := identity{p.Code, p.Part, p.Subject}
		p.Since = cmp.Or(g.since[id], spec.TimeOf(now))
		since[id] = p.Since
		if c := codes[p.Code]; c != nil { // the ingress process may run a later release
			if j := slices.IndexFunc(c.Causes, func(cause string) bool { return present[cause] }); j >= 0 {
				p.DependsOn = c.Causes[j]
			}
		}
	}
	g.since = since
	slices.SortStableFunc(all, func(a, b api.Problem) int {
		return cmp.Or(cmp.Compare(a.Severity, b.Severity), cmp.Compare(a.DependsOn, b.DependsOn))
	})
	return all
}

// flatten lists each problem once, with the name of its part.
func flatten(reports []Report) []api.Problem {
	all, seen := []api.Problem{}, map[api.Problem]bool{}
	for _, r := range reports {
		problems := r.Problems
		if r.Starting && !r.Failed() {
			problems = append(slices.Clip(problems), Starting.Problem("", r.Name+" has not applied the cluster state yet",
				"if this lasts, read the daemon's log: `journalctl -u nodenet`"))
		}
		for _, p := range problems {
			p.Part = r.Name
			if !seen[p] {
				all, seen[p] = append(all, p), true
			}
		}
	}
	return all
}
