package gray

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"
)

const (
	// goal is when the loss should be below 1 %.
	goal = 15 * time.Second
	// window is the number of a client's requests over which its loss is calculated.
	window = 200
)

// measuring keeps a row that stalls the machine out of the figures of the others.
var measuring sync.RWMutex

// awaitTurn returns when the row may be measured. Its turn ends after its fault is cleaned up.
func (c *cluster) awaitTurn(r row) {
	turn := measuring.RLocker()
	if r.stalls {
		turn = &measuring
	}
	turn.Lock()
	c.T().Cleanup(turn.Unlock)
}

// recovery returns the time of the last lost request that ends a window with a loss of 1 % or more.
func recovery(results []result, began time.Time) (after time.Duration) {
	for i, r := range results {
		last := results[max(0, i+1-window) : i+1]
		if r.err != nil && 100*len(lost(last)) >= len(last) {
			after = r.sent.Sub(began)
		}
	}
	return after
}

// printFigures watches a fault, and logs a row with the figures of the worst client. It names all that miss the goal.
func (l *load) printFigures(began time.Time, watch time.Duration) {
	time.Sleep(watch + timeout)
	var slowest time.Duration
	var highest float64
	var missed []string
	for _, c := range l.clients {
		after := recovery(c.since(began), began)
		late := c.since(began.Add(goal))
		if len(late) == 0 {
			l.T().Fatalf("-figures %s: want more than %s", watch, goal)
		}
		percent := 100 * float64(len(lost(late))) / float64(len(late))
		slowest = max(slowest, after)
		highest = max(highest, percent)
		if after > goal || percent >= 1 {
			missed = append(missed, fmt.Sprintf("%s: %.0f s, %.1f %%", c.name, after.Seconds(), percent))
		}
	}
	recovered := fmt.Sprintf("%.1f s", slowest.Seconds())
	if slowest > watch-5*time.Second {
		recovered = "never"
	}
	l.T().Logf("| %s | %s | %.1f %% | %s |", strings.TrimPrefix(l.T().Name(), "TestSystem"), recovered, highest,
		strings.Join(missed, "; "))
}

func TestRecovery(t *testing.T) {
	for name, c := range map[string]struct {
		lost []int
		want time.Duration
	}{
		"no loss":                 {},
		"a burst":                 {lost: []int{1, 2, 30}, want: 30 * interval},
		"one later loss":          {lost: []int{1, 2, 30, 400}, want: 30 * interval},
		"two later ones, far off": {lost: []int{30, 300, 590}, want: 30 * interval},
		"a relapse":               {lost: []int{30, 400, 410}, want: 410 * interval},
	} {
		var began time.Time
		results := make([]result, 600)
		for i := range results {
			results[i].sent = began.Add(time.Duration(i) * interval)
		}
		for _, i := range c.lost {
			results[i].err = errors.New("lost")
		}
		if got := recovery(results, began); got != c.want {
			t.Errorf("%s: recovered after %s, want %s", name, got, c.want)
		}
	}
}
