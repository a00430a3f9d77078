package traffic

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"nodenet/api"
)

// maxSeries bounds the series of routes, and so the counts to about 1 MB. A route with errors has two.
const maxSeries = 2000

// Key names a counter or a series.
type Key struct {
	Name    string // api.SeriesRequests and so on
	Route   string
	Service string // only of a counter: the series is the total
}

type counts = [api.HistoryMinutes]uint64

// hour has counts by minute. The zero value is empty.
type hour struct {
	minute    int64 // of the last count of each series, in Unix time
	series    map[Key]*counts
	truncated int64 // for so many more minutes, a route lacks counts
}

func minuteOf(t time.Time) int64 { return t.Unix() / 60 }

// advance makes a minute the last one, and drops the series that become empty. Counts stay if the clock was set back.
func (h *hour) advance(minute int64) {
	passed := min(minute-h.minute, api.HistoryMinutes)
	h.minute = minute
	if passed <= 0 {
		return
	}
	h.truncated = max(0, h.truncated-passed)
	maps.DeleteFunc(h.series, func(_ Key, c *counts) bool {
		clear(c[copy(c[:], c[passed:]):])
		return *c == counts{}
	})
}

// add ignores a minute outside the hour.
func (h *hour) add(k Key, minute int64, n uint64) {
	age := h.minute - minute
	if n == 0 || age < 0 || age >= api.HistoryMinutes {
		return
	}
	if h.series == nil {
		h.series = map[Key]*counts{}
	}
	if h.series[k] == nil {
		if k.Route != "" && len(h.series) >= maxSeries {
			h.truncated = api.HistoryMinutes
			return
		}
		h.series[k] = new(counts)
	}
	h.series[k][api.HistoryMinutes-1-age] += n
}

// spread divides a counter's growth among the minutes of the span before now, so that a late reading is no peak.
func (h *hour) spread(k Key, n uint64, now time.Time, span time.Duration) {
	var done uint64
	for m := h.minute; done < n && h.minute-m < api.HistoryMinutes; m-- {
		due := n
		if since := now.Sub(time.Unix(m*60, 0)); since < span {
			due = uint64(math.Round(float64(n) * float64(since) / float64(span)))
		}
		h.add(Key{Name: k.Name}, m, due-done)
		if k.Route != "" {
			h.add(k, m, due-done)
		}
		done = due
	}
}

// merge adds the hour of a node.
func (h *hour) merge(other *api.History) {
	last := minuteOf(other.Time.Go())
	if last < h.minute-1 || last > h.minute+1 { // its clock is wrong, but its response is of now
		last = h.minute
	}
	for _, s := range other.Series {
		for i, n := range s.Counts {
			h.add(Key{Name: s.Name, Route: s.Route}, min(h.minute, last-int64(len(s.Counts)-1-i)), n)
		}
	}
	if other.Truncated {
		h.truncated = api.HistoryMinutes
	}
}

func (h *hour) list() []api.Series {
	out := make([]api.Series, 0, len(h.series))
	for k, c := range h.series {
		out = append(out, api.Series{Name: k.Name, Route: k.Route, Counts: slices.Clone(c[:])})
	}
	slices.SortFunc(out, func(a, b api.Series) int {
		return cmp.Or(cmp.Compare(a.Route, b.Route), cmp.Compare(a.Name, b.Name))
	})
	return out
}
