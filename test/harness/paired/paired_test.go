package paired

import (
	"math/rand/v2"
	"testing"
	"time"
)

// TestIntervals: the ranks are those of the tables for the sign test.
func TestIntervals(t *testing.T) {
	for n, want := range map[int]string{
		3:   "2.00 (no interval from 3 rounds)",
		6:   "3.50 (1.00–6.00, 6 rounds)",
		9:   "5.00 (2.00–8.00, 9 rounds)",
		20:  "10.50 (6.00–15.00, 20 rounds)",
		100: "50.50 (40.00–61.00, 100 rounds)",
	} {
		var ratios []float64
		for i := n; i > 0; i-- {
			ratios = append(ratios, float64(i))
		}
		if got := Summarize(ratios).String(); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

// TestRunEndsWhenPrecise: noise costs rounds, and leaves the ratio alone.
func TestRunEndsWhenPrecise(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	values, err := Run(2, time.Hour, func(i int) (float64, error) { return float64(2-i) * (0.7 + 0.6*random.Float64()), nil })
	r := Of(values[0], values[1])
	if err != nil || r.Low > 2 || r.High < 2 || r.High-r.Low > 0.21 || r.Rounds <= enoughRounds {
		t.Errorf("%s, %v, want 2 ± 5 %% after many rounds", r, err)
	}
}
