// Package paired compares programs on a machine whose speed varies. They take turns in short rounds, and the result is
// the median of the rounds' ratios, with its 95 % interval.
package paired

import (
	"fmt"
	"math"
	"slices"
	"time"
)

const (
	// precision is the half width of the intervals at which Run ends, as a share of the median.
	precision = 0.05
	// leastRounds give an interval: that six ratios lie on one side of the true median has a chance of 1 in 32.
	leastRounds = 6
	// enoughRounds keep a few rounds that agree by chance from ending a run.
	enoughRounds = 15
)

// Ratio is the median of some ratios. The true one lies between Low and High in 95 of 100 runs.
type Ratio struct {
	Median, Low, High float64
	Rounds            int
}

// Of returns the ratio of a to b, from the values of the same rounds.
func Of(a, b []float64) Ratio {
	var ratios []float64
	for i := range min(len(a), len(b)) {
		ratios = append(ratios, a[i]/b[i])
	}
	return Summarize(ratios)
}

// Summarize finds the interval by the sign test, which assumes nothing about the distribution of the ratios.
func Summarize(ratios []float64) Ratio {
	n := len(ratios)
	if n == 0 {
		return Ratio{}
	}
	sorted := slices.Sorted(slices.Values(ratios))
	outside := 0 // on each side
	for chance := heads(n, 0) + heads(n, 1); chance <= 0.025; chance += heads(n, outside+1) {
		outside++
	}
	return Ratio{Median: Median(ratios), Low: sorted[outside], High: sorted[n-1-outside], Rounds: n}
}

// heads returns the chance that n tosses of a coin give k heads.
func heads(n, k int) float64 {
	logFactorial := func(x int) float64 {
		v, _ := math.Lgamma(float64(x + 1))
		return v
	}
	return math.Exp(logFactorial(n) - logFactorial(k) - logFactorial(n-k) - float64(n)*math.Ln2)
}

// HasInterval reports whether there were enough rounds for one. Otherwise Low and High are the extremes.
func (r Ratio) HasInterval() bool { return r.Rounds >= leastRounds }

func (r Ratio) precise() bool { return r.HasInterval() && r.High-r.Low <= 2*precision*r.Median }

func (r Ratio) String() string {
	if !r.HasInterval() {
		return fmt.Sprintf("%.2f (no interval from %d rounds)", r.Median, r.Rounds)
	}
	return fmt.Sprintf("%.2f (%.2f–%.2f, %d rounds)", r.Median, r.Low, r.High, r.Rounds)
}

// Median returns that of some values; 0: there are none.
func Median(values []float64) float64 {
	n := len(values)
	if n == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(n-1)/2] + sorted[n/2]) / 2
}

// Run measures some contenders in rounds, and returns the values of each. Another one begins each round. It ends when
// the ratios of all to the first are known to ±5 %, or with the round in which the limit passes.
func Run(contenders int, limit time.Duration, measure func(contender int) (float64, error)) ([][]float64, error) {
	values := make([][]float64, contenders)
	for round, begin := 0, time.Now(); round == 0 || time.Since(begin) < limit && !settled(values); round++ {
		for turn := range contenders {
			i := (round + turn) % contenders
			v, err := measure(i)
			if err != nil {
				return nil, err
			}
			values[i] = append(values[i], v)
		}
	}
	return values, nil
}

func settled(values [][]float64) bool {
	return len(values[0]) >= enoughRounds &&
		!slices.ContainsFunc(values[1:], func(v []float64) bool { return !Of(values[0], v).precise() })
}
