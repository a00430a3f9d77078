package traffic

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/controller"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
)

var shop = Key{Name: api.SeriesRequests, Route: "shop.example"}

func wantEnd(t *testing.T, s api.Series, end ...uint64) {
	t.Helper()
	if !slices.Equal(s.Counts, append(make([]uint64, api.HistoryMinutes-len(end)), end...)) {
		t.Errorf("%+v, want zeros and %v", s, end)
	}
}

func TestHourIsKeptWithoutAClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		counters := map[Key]uint64{shop: 5000} // from before the daemon's start
		tr := &Traffic{Env: controller.Env{Now: time.Now, Config: &config.Config{}},
			Sources: []*Source{{Read: func() map[Key]uint64 {
				mu.Lock()
				defer mu.Unlock()
				return maps.Clone(counters)
			}}}}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = tr.Run(ctx) }()
		// Growth, an idle minute, a failed read, a restart of the ingress, and the route's removal.
		for _, next := range []map[Key]uint64{{shop: 5007}, {shop: 5007}, nil, {shop: 5027}, {shop: 3}, {}} {
			synctest.Wait()
			mu.Lock()
			counters = next
			mu.Unlock()
			time.Sleep(time.Minute)
		}
		h := tr.ownHistory()
		if len(h.Series) != 2 || len(h.Partial) != 1 {
			t.Fatalf("want the total and the route of a young daemon: %+v", h)
		}
		for _, s := range h.Series {
			wantEnd(t, s, 7, 0, 10, 10, 3, 0, 0)
		}
		time.Sleep(time.Hour)
		if h := tr.ownHistory(); len(h.Series)+len(h.Partial) > 0 {
			t.Errorf("after an idle hour: %+v", h)
		}
	})
}

func TestHourIsBounded(t *testing.T) {
	h := hour{minute: 100}
	for i := range 2 * maxSeries {
		h.spread(Key{Name: api.SeriesRequests, Route: fmt.Sprint(i)}, 1, time.Unix(6030, 0), time.Second)
	}
	if len(h.series) != maxSeries || h.truncated == 0 {
		t.Errorf("%d series, truncated for %d minutes", len(h.series), h.truncated)
	}
	h.advance(5) // the clock is set back
	wantEnd(t, h.list()[0], 2*maxSeries)
	if h.advance(1e6); len(h.series) > 0 || h.truncated > 0 {
		t.Errorf("much later: %d series, truncated for %d minutes", len(h.series), h.truncated)
	}
}

func TestMergeAlignsClocks(t *testing.T) {
	for minute, want := range map[spec.Time][]uint64{100: {1, 2}, 99: {1, 2, 0}, 101: {3}, 7: {1, 2}, 9999: {1, 2}} {
		h := hour{minute: 100}
		h.merge(&api.History{Time: minute * 60, Series: []api.Series{{Name: api.SeriesBytes, Counts: []uint64{1, 2}}}})
		wantEnd(t, h.list()[0], want...)
	}
}
