package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"nodenet/test/harness/paired"
)

type bench struct {
	rounds int           // of latency, see roundsOfLatency
	each   time.Duration // of one server in one round
	limit  time.Duration // of all rounds of a comparison
	dir    string
	next   int // port
	rows   []row
}

// row is a line of the table.
type row struct{ figure, ours, theirs, ratio string }

func (b *bench) port() int {
	b.next++
	return 35300 + b.next
}

// own starts one of the servers of this program.
func (b *bench) own(name, what string, core, up int) (*server, error) {
	exe, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return b.serve(exe, name, what, core, up)
}

func (b *bench) serve(exe, name, what string, core, up int) (*server, error) {
	port := b.port()
	return start(name, b.dir, port, core, exe, "-serve", what, "-port", strconv.Itoa(port), "-upstream", strconv.Itoa(up))
}

// builds starts nodenet's server of this source tree, and that of an earlier one.
func (b *bench) builds(up int) (servers []*server, _ error) {
	exe, err := os.Executable()
	if err != nil {
		return nil, err
	}
	for _, build := range paired.Builds() {
		s, err := b.serve(cmp.Or(build.Program("bench-dns"), exe), build.Name, "nodenet", serverCore, up)
		if err != nil {
			return servers, err
		}
		servers = append(servers, s)
	}
	return servers, nil
}

func (b *bench) all(want func(string) bool) error {
	dir, err := os.MkdirTemp("", "nodenet-bench-dns-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b.dir = dir
	defer b.print() // also the rows before an error
	for _, part := range []struct {
		name string
		run  func() error
	}{{"cluster", b.cluster}, {"latency", b.latency}, {"hit", b.hit}, {"miss", b.miss}, {"change", b.change},
		{"blocking", b.blocking}, {"transports", b.transports}} {
		if !want(part.name) {
			continue
		}
		if err := part.run(); err != nil {
			return fmt.Errorf("%s: %w", part.name, err)
		}
	}
	return nil
}

// compete returns the rates of saturated servers. questions returns a server's workload, and how many of its queries a
// round sends; 0: as many as b.each allows.
func (b *bench) compete(servers []*server, questions func(*server) (workload, int)) (map[string][]float64, error) {
	from := 0
	return b.rates(servers, func(s *server) (t tally, err error) {
		w, limit := questions(s)
		each := b.each
		if limit > 0 {
			each = time.Minute
		}
		err = s.beside(func() (err error) {
			t, err = saturate(s.port, w, &from, each, limit)
			return err
		})
		if err == nil && !strings.HasSuffix(s.name, "echo") {
			err = t.check(w)
		}
		return t, err
	})
}

// rates measures servers in paired rounds, and returns the queries a CPU-second of each, by name, a value a round.
func (b *bench) rates(servers []*server, load func(*server) (tally, error)) (map[string][]float64, error) {
	measure := func(i int) (float64, error) {
		s := servers[i]
		before, err := s.cpu()
		if err != nil {
			return 0, err
		}
		t, err := load(s)
		time.Sleep(10 * time.Millisecond) // for the queries that are left
		after, cpuErr := s.cpu()
		if err := errors.Join(err, cpuErr); err != nil {
			return 0, fmt.Errorf("%s: %w", s.name, err)
		}
		return float64(t.answers) / (after - before).Seconds(), nil
	}
	if _, err := paired.Run(len(servers), 0, measure); err != nil { // one round warms up
		return nil, err
	}
	rates, err := paired.Run(len(servers), b.limit, measure)
	out := make(map[string][]float64)
	for i := range rates {
		out[servers[i].name] = rates[i]
	}
	return out, err
}

var median = paired.Median

// addRates adds the row of two servers' queries a CPU-second.
func (b *bench) addRates(figure string, ours, theirs []float64) {
	b.rows = append(b.rows, row{"queries a CPU-second, " + figure, perSecond(median(ours)), perSecond(median(theirs)),
		paired.Of(ours, theirs).String()})
}

func (b *bench) add(figure, ours, theirs string, ratio float64) {
	b.rows = append(b.rows, row{figure, ours, theirs, fmt.Sprintf("%.2f", ratio)})
}

func perSecond(v float64) string { return fmt.Sprintf("%.0fk", v/1000) }

// cluster: names of the cluster, all servers saturated.
func (b *bench) cluster() error {
	w := clusterQuestions()
	servers, err := b.field(0)
	defer stopAll(servers)
	if err != nil {
		return err
	}
	got, err := b.compete(servers, func(*server) (workload, int) { return w, 0 })
	if err != nil {
		return err
	}
	ours := got["nodenet"]
	own := map[string]string{"echo": "a bare echo on the same system calls", "x/net-echo": "a bare echo on golang.org/x/net",
		"naive": "a goroutine for each packet"}
	for _, s := range servers[1:] {
		b.addRates("cluster names, beside "+cmp.Or(own[s.name], s.name), ours, got[s.name])
		if own[s.name] == "" {
			b.add("memory, 10 000 services, beside "+s.name, fmt.Sprintf("%.0f MiB", servers[0].memory()),
				fmt.Sprintf("%.0f MiB", s.memory()), servers[0].memory()/s.memory())
		}
	}
	return nil
}

// field starts nodenet, the limit, the naive loop and the peers.
func (b *bench) field(up int) (servers []*server, err error) {
	if servers, err = b.builds(up); err != nil {
		return servers, err
	}
	for _, what := range []string{"echo", "x/net-echo", "naive"} {
		s, err := b.own(what, what, serverCore, up)
		if err != nil {
			return servers, err
		}
		servers = append(servers, s)
	}
	for _, p := range peers() {
		s, err := p.launch(b.dir, b.port(), up)
		if err != nil {
			return servers, err
		}
		if s == nil {
			fmt.Fprintf(os.Stderr, "%s is not installed, it is left out: run .ci/deps-bench\n", p.name)
			continue
		}
		servers = append(servers, s)
	}
	return servers, nil
}

func stopAll(servers []*server) {
	for _, s := range servers {
		s.stop()
	}
}

// forwarders measures the servers that forward to an upstream. warm may fill their caches first.
func (b *bench) forwarders(figure string, warm func(*server) error, questions func(*server) (workload, int)) error {
	up, err := b.own("upstream", "upstream", clientCore, 0)
	if err != nil {
		return err
	}
	defer up.stop()
	servers, err := b.builds(up.port)
	defer func() { stopAll(servers) }()
	if err != nil {
		return err
	}
	for _, p := range peers() {
		if p.name != "unbound" && p.name != "coredns" {
			continue
		}
		s, err := p.launch(b.dir, b.port(), up.port)
		if err != nil {
			return err
		}
		if s != nil {
			servers = append(servers, s)
		}
	}
	for _, s := range servers {
		if err := warm(s); err != nil {
			return err
		}
	}
	got, err := b.compete(servers, questions)
	for _, s := range servers[1:] {
		b.addRates(figure+", beside "+s.name, got["nodenet"], got[s.name])
	}
	return err
}

// hit: names outside that the cache holds.
func (b *bench) hit() error {
	w := outsideQuestions(5000)
	return b.forwarders("cache hit", func(s *server) error { // every name, however long that takes
		_, err := saturate(s.port, w, new(int), time.Minute, len(w.packets))
		return err
	}, func(*server) (workload, int) { return w, 0 })
}

// miss: names outside, each asked once.
func (b *bench) miss() error {
	const each = 5000
	var w workload
	asked := map[*server]bool{}
	different := 1 << 16
	return b.forwarders("cache miss", func(*server) error { return nil }, func(s *server) (workload, int) {
		if asked[s] || w.packets == nil { // a new round
			clear(asked)
			different++
			w = outsideQuestions(different)
		}
		asked[s] = true
		return w, each
	})
}

func (b *bench) print() {
	fmt.Println("| figure | nodenet | the other | ratio |\n|---|---|---|---|")
	for _, r := range b.rows {
		fmt.Printf("| %s | %s | %s | %s |\n", r.figure, r.ours, r.theirs, r.ratio)
	}
}
