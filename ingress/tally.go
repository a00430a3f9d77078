package ingress

import (
	"math"
	"time"
)

const (
	// leastMissed is how many requests in a row a backend must miss, the default of Envoy's consecutive_5xx.
	leastMissed = 5
	// byChance bounds the probability that the requests of a tally make a healthy backend look broken.
	byChance = 1e-6
)

// tally judges a backend that passes its probes, like an application whose database connections hang. It runs from a
// passed probe until the backend's next response, and counts only requests whose backend was drawn by weight. Clients
// can choose what fails, but not that the draw gives this backend none of the requests that succeed.
type tally struct {
	since     time.Time
	missed    int  // requests to the backend
	failed    int  // requests to the backend that have failed, drawn or not
	elsewhere int  // requests to the others of its group
	responses int  // to the latter
	probation bool // the backend has returned from an ejection, and gets a single request
}

func (t *tally) countRequest(of *member, a attempt) {
	switch {
	case a.member == of && (a.drawn || t.probation):
		t.missed++
	case a.drawn && a.member.group == of.group:
		t.elsewhere++
	}
}

func (t *tally) countResponse(of *member, a attempt) {
	if a.drawn && a.member.group == of.group && !a.began.Before(t.since) {
		t.responses++
	}
}

// failsProbation reports whether the single request of a probation has no response yet. The tally may be nil.
func (t *tally) failsProbation() bool { return t != nil && t.probation && t.missed > 0 }

// needsDraws reports whether the clients that a hash binds to the backend are to be balanced by chance, until it
// responds. Otherwise the tally would count nothing, and they would stay with a broken backend. It may be nil.
func (t *tally) needsDraws() bool { return t != nil && (t.failed >= leastMissed || t.failsProbation()) }

// convicts reports whether chance cannot explain the tally of a backend that gets a share of the draws.
func (t *tally) convicts(share float64) bool {
	if t.failsProbation() {
		return true
	}
	if t.missed < leastMissed || t.responses == 0 {
		return false
	}
	chance := math.Pow(1-share, float64(t.responses))
	if t.responses >= t.elsewhere { // nor has any of the bad requests gone to another backend
		chance *= math.Pow(share, float64(t.missed))
	}
	return chance < byChance
}

// share returns the part of its group's draws that a backend gets. The caller holds o.mu.
func (o *outliers) share(m *member) float64 {
	total := m.weight
	for _, other := range o.members {
		if other != m && other.group == m.group && o.ejected[other] == nil {
			total += other.weight
		}
	}
	return float64(m.weight) / float64(total)
}
