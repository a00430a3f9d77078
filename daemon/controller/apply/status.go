package apply

import (
	"cmp"
	"strings"

	"nodenet/api"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// Status reports the objects that are stored but not in force.
func (a *Applier) Status() (r health.Report) {
	for _, k := range a.Kinds {
		if !k.ownStatus() {
			r.Problems = append(r.Problems, k.problems(a.Store.Snapshot())...)
		}
	}
	return r
}

func (a *Applier) problems(sn *state.Snapshot) (all []api.Problem) {
	for _, k := range a.Kinds {
		all = append(all, k.problems(sn)...)
	}
	return all
}

// Explain adds an object's block, its file and its problems to a trail.
func (a *Applier) Explain(t *api.Trail, kind string) error {
	sn, r := a.Store.Snapshot(), ref{kind, t.Target}
	s := a.storedIn(sn)
	var names []string
	for _, b := range blocksOf(s.Objects) {
		if refOf(b) != r {
			if b.Kind == kind {
				names = append(names, b.Name)
			}
			continue
		}
		t.Summary = r.String() + " belongs to no file"
		if m := marksIn(sn, s)[r]; m.current {
			t.Summary = r.String() + " belongs to file " + m.Owner
		}
		t.Steps = append(t.Steps, api.Check{Name: "stored", Status: api.CheckOK,
			Commands: strings.Split(strings.TrimSpace(b.Text), "\n")})
		t.Steps = append(t.Steps, a.checks(r.String())...)
		t.Steps = append(t.Steps, api.Check{Name: "traffic", Status: api.CheckSkip,
			Detail: "not tried: `nodectl explain --from CLIENT ADDRESS:PORT` tries a connection"})
		return nil
	}
	return api.Errorf(api.CodeNotFound, "no %s of a command or a file: they have %s", r,
		cmp.Or(word.List(names, maxListed), "none"))
}

// checks returns the problems of the object with a title.
func (a *Applier) checks(title string) (checks []api.Check) {
	for _, p := range a.problems(a.Store.Snapshot()) {
		if p.Subject == title {
			checks = append(checks, health.Check("in force", p))
		}
	}
	return checks
}
