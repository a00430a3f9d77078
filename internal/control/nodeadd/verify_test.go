package nodeadd

import (
	"slices"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/test/harness/bubble"
)

func TestOnlyLastingFailuresAreWarnings(t *testing.T) {
	for lasts, want := range map[time.Duration][]string{3 * time.Second: nil, time.Hour: {"warning: drops: open it"}} {
		bubble.Test(t, func(t *testing.T) {
			start := time.Now()
			status := func() (api.Status, error) {
				st := api.Status{Synced: true}
				if time.Since(start) < lasts {
					st.Problems = []api.Problem{{Severity: "fail", Text: "drops", Fix: "open it"}}
				}
				return st, nil
			}
			var got []string
			err := verify(t.Context(), status, func(line string) { got = append(got, line) })
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("a failure of %s: reported %q, %v; want %q", lasts, got, err, want)
			}
		})
	}
}
