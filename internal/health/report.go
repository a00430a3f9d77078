package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"nodenet/api"
)

// Report is what one part publishes. The zero value is a healthy part with nothing to say.
type Report struct {
	Name             string
	Desired, Applied uint64 // revisions
	Starting         bool   // it has not applied any state yet
	Summary          string // plain facts; whatever needs attention is a problem
	Problems         []api.Problem
}

// Add adds a problem: see Code.Problem.
func (r *Report) Add(c *Code, subject, text, fix string) {
	r.Problems = append(r.Problems, c.Problem(subject, text, fix))
}

// AddEach adds a problem without a subject for each text.
func (r *Report) AddEach(c *Code, texts []string, fix string) {
	for _, text := range texts {
		r.Add(c, "", text, fix)
	}
}

// Failed reports whether the part has a failure.
func (r Report) Failed() bool { return Failed(r.Problems) }

// Empty reports whether there is nothing to show.
func (r Report) Empty() bool { return r.Summary == "" && len(r.Problems) == 0 }

// Line renders the report as a line of `status`.
func (r Report) Line() api.SubsystemStatus {
	s := api.SubsystemStatus{Name: r.Name, Desired: r.Desired, Applied: r.Applied, Detail: r.Summary,
		OK: !r.Starting && !r.Failed()}
	s.Error, s.Fix = r.brief(api.SeverityFail)
	if warnings, fix := r.brief(api.SeverityWarn); warnings != "" {
		s.Detail = strings.TrimPrefix(s.Detail+"; WARNING: "+warnings, "; ")
		s.Severity, s.Fix = api.SeverityWarn, cmp.Or(s.Fix, fix)
	}
	if !s.OK {
		s.Severity = api.SeverityFail
	}
	return s
}

// perLine is how many problems of one severity a line spells out.
const perLine = 3

// brief joins the texts and the fixes of the first problems of a severity.
func (r Report) brief(severity string) (text, fix string) {
	var texts, fixes []string
	more := 0
	for _, p := range r.Problems {
		switch {
		case p.Severity != severity || slices.Contains(texts, p.Text):
		case len(texts) == perLine:
			more++
		default:
			texts = append(texts, p.Text)
			if p.Fix != "" && !slices.Contains(fixes, p.Fix) {
				fixes = append(fixes, p.Fix)
			}
		}
	}
	text = strings.Join(texts, "; ")
	if more > 0 {
		text += fmt.Sprintf(" (and %d more)", more)
	}
	return text, strings.Join(fixes, "; ")
}
