// Package robustness runs random commands and faults against real daemons, and compares the cluster with a model of
// the acknowledged writes. See README.md.
package robustness

import (
	"cmp"
	"flag"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"nodenet/test/harness/scenario"
)

var (
	seeds      = flag.String("seeds", "39", "the seeds to run, separated by commas")
	soak       = flag.Duration("soak", 0, "run new seeds for this long instead")
	onlyFaults = flag.String("faults", "", "use only the faults that match this regular expression")
	onlyOps    = flag.String("ops", "", "use only the operations that match this regular expression")
	rounds     = flag.Int("rounds", 0, "rounds for each seed; 0: one for each fault")
	verbose    = flag.Bool("history", false, "log each command")
)

func TestMain(m *testing.M) {
	flag.DurationVar(&patience, "patience", patience, "how long to wait for each result")
	scenario.Main(m)
}

func TestSystemRobustness(t *testing.T) {
	one := func(seed uint64) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) { runSeed(t, seed, *rounds) })
	}
	if *soak > 0 {
		for end := time.Now().Add(*soak); time.Now().Before(end); {
			one(rand.Uint64N(1e6))
		}
		return
	}
	for text := range strings.SplitSeq(*seeds, ",") {
		seed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("-seeds: %v", err)
		}
		one(seed)
	}
}

// TestSystemFiveNodes has the defaults: IPv4, no encryption, one version.
func TestSystemFiveNodes(t *testing.T) { runSeed(t, 8, 0) }

func TestSystemBesideRelease(t *testing.T) { runSeed(t, 120, 7) }

func runSeed(t *testing.T, seed uint64, rounds int) {
	deck := deckOf(t, seed)
	c := newCluster(t, seed)
	c.rounds = rounds
	c.generators = matching(t, generators, *onlyOps, func(g generator) string { return g.command })
	before := c.baseline()
	c.furnish()
	c.breakTraffic()
	stop := c.keepCacheBusy()
	for i := range cmp.Or(rounds, len(deck)) {
		c.runRound(i+1, deck[i%len(deck)])
	}
	stop()
	c.removeEverything()
	c.returnsTo(before)
	t.Logf("%+v: %d entries in the history", c.setup, len(c.history))
}

// deckOf returns the faults of a seed in their order. Without -faults, a gray one follows all others.
func deckOf(t *testing.T, seed uint64) (deck []fault) {
	chosen := faults
	if *onlyFaults != "" {
		chosen = matching(t, slices.Concat(faults, grayFaults), *onlyFaults, func(f fault) string { return f.name })
	}
	for _, i := range rand.New(rand.NewPCG(seed, 0)).Perm(len(chosen)) {
		deck = append(deck, chosen[i])
	}
	if *onlyFaults == "" {
		deck = append(deck, grayFaults[seed/6%uint64(len(grayFaults))]) // seed%6 chooses size and dual-stack
	}
	return deck
}

func matching[T any](t *testing.T, all []T, pattern string, name func(T) string) []T {
	re := regexp.MustCompile(pattern)
	some := slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !re.MatchString(name(v)) })
	if len(some) == 0 {
		t.Fatalf("no fault or operation matches %q", pattern)
	}
	return some
}
