// Package growth measures what ten times as many records cost a daemon, and its memory. `make bench-growth`
// runs it as root. Costs are CPU time, which depends little on what else the machine does.
package growth

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

var (
	figures  = flag.Bool("figures", false, "measure")
	rounds   = flag.Int("figures.rounds", 3, "measurements of which the median counts")
	each     = flag.Int("figures.changes", 30, "how often TestOneChange makes each change, up to 100")
	idle     = flag.Duration("figures.idle", 150*time.Second, "how long daemons rest before their memory is read")
	profiles = flag.String("figures.profiles", "", "directory for profiles of CPU and heap; empty: none")
)

func TestMain(m *testing.M) { scenario.Main(m) }

func TestGrowth(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-growth")
	}
	fmt.Println("| records | N | CPU for N | for 10 N | ratio | `nodectl check`: ratio |\n|---|---|---|---|---|---|")
	for _, k := range kinds {
		t.Run(k.name, func(t *testing.T) {
			var daemon, check [2][]time.Duration
			for round := range *rounds {
				for size, n := range []int{k.n, 10 * k.n} {
					// A repeated name would get a #, which begins a comment in the Nodefile's path to the file.
					t.Run(fmt.Sprintf("%d-%d", n, round), func(t *testing.T) {
						file := filepath.Join(t.TempDir(), "names")
						if err := os.WriteFile(file, []byte(k.head), 0o600); err != nil {
							t.Fatal(err)
						}
						d := up(t, 1, strings.ReplaceAll(cmp.Or(k.start, pods), "FILE", file))[0]
						d.file = file
						daemon[size] = append(daemon[size], d.cost(k.adder(d, n)))
						check[size] = append(check[size], d.check())
					})
				}
			}
			if t.Failed() || len(daemon[0]) == 0 || len(daemon[1]) == 0 {
				return
			}
			checked := ""
			if k.nodefile != nil {
				checked = ratio(check)
			}
			fmt.Printf("| %s | %d | %d ms | %d ms | %s | %s |\n", k.name, k.n,
				median(daemon[0]).Milliseconds(), median(daemon[1]).Milliseconds(), ratio(daemon), checked)
		})
	}
}

// adder returns what gives a daemon n records.
func (k kind) adder(d *daemon, n int) func() error {
	switch {
	case k.nodefile != nil:
		return func() error { return d.reload(k.nodefile(n)) }
	case k.prepare != nil:
		return k.prepare(d, n)
	}
	return func() error {
		for i := range n {
			if err := k.command(d, i); err != nil {
				return err
			}
		}
		return nil
	}
}

func median(d []time.Duration) time.Duration { return slices.Sorted(slices.Values(d))[len(d)/2] }

func ratio(d [2][]time.Duration) string {
	if median(d[0]) == 0 {
		return ""
	}
	return fmt.Sprintf("%.1f", float64(median(d[1]))/float64(median(d[0])))
}

// TestMemory reads the memory of daemons at rest. Both clusters rest at the same time.
func TestMemory(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-growth")
	}
	three, large := up(t, 3, pods)[1], up(t, 1, pods)[0]
	large.cost(func() error { return large.reload(services(10_000)) })
	time.Sleep(*idle)
	fmt.Println("| daemon | resident | of that, pages of the program's file | peak |\n|---|---|---|---|")
	row := func(what string, d *daemon) {
		fmt.Printf("| %s | %d MB | %d MB | %d MB |\n", what, d.megabytes("VmRSS"), d.megabytes("RssFile"),
			d.megabytes("VmHWM"))
		d.profile("heap?gc=1", what)
	}
	row("an idle node of three", three)
	row("10 000 services", large)
}
