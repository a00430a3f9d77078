package ingress

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/health"
	"nodenet/spec"
)

var backendEjected = health.Warning("backend-ejected")

// Ejection is a backend that a route uses only as a last resort. It may go to another process.
type Ejection struct {
	Service string // its key
	Route   string
	Addr    netip.AddrPort
	Why     string
}

// Ejections lists those of all routes, sorted by route.
func (s *Server) Ejections() (list []Ejection) {
	for r := range s.table.Load().routes() {
		for _, to := range r.targets() {
			list = append(list, to.outliers.list()...)
		}
	}
	slices.SortFunc(list, func(a, b Ejection) int { return cmp.Or(cmp.Compare(a.Route, b.Route), a.Addr.Compare(b.Addr)) })
	return list
}

func (o *outliers) list() (list []Ejection) {
	if o == nil {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for m, e := range o.ejected {
		list = append(list, Ejection{Service: spec.KeyOf(o.route.Service), Route: o.subject, Addr: m.addr, Why: e.why})
	}
	return list
}

// describe returns a sentence for each ejected backend or, if there is none, for each that only the bound spares.
func (o *outliers) describe() (texts []string) {
	if o == nil {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	var spared []string
	for m, suspect := range o.suspects {
		if suspect.strikes == mostStrikes {
			spared = append(spared, fmt.Sprintf("backend %s of %s is avoided while it fails probes; "+
				"an ejection would leave less than half of the capacity", m.addr, o.route.key))
		}
	}
	for m, e := range o.ejected {
		text := fmt.Sprintf("backend %s of %s is ejected, because %s", m.addr, o.route.key, e.why)
		if len(spared) > 0 {
			text += fmt.Sprintf("; %d more failed, but at most half are ejected", len(spared))
		}
		texts = append(texts, text)
	}
	if len(texts) == 0 {
		texts = spared
	}
	slices.Sort(texts)
	return texts
}

// ejections returns a problem for each ejected backend.
func (t *table) ejections() (problems []api.Problem) {
	for r := range t.routes() {
		for _, to := range r.targets() {
			for _, text := range to.outliers.describe() {
				problems = append(problems, backendEjected.Problem(r.key, text,
					"read its log or restart it: `nodectl service show "+to.Service+"` names it; "+
						"with an HTTP check, the service's other clients avoid it too"))
			}
		}
	}
	slices.SortStableFunc(problems, func(a, b api.Problem) int { return cmp.Compare(a.Subject, b.Subject) })
	return problems[:min(len(problems), maxFailing)]
}
