package joined

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"nodenet/internal/base/backoff"
)

// nameProbe is one cell of the table.
type nameProbe struct {
	client                 *workload
	name, qtype, transport string
	want                   meaning
}

func (p nameProbe) ask(as *workload) string { return as.ask(p.transport, p.name+" "+p.qtype) }

func (p nameProbe) String() string {
	return fmt.Sprintf("%s on server%d, %s %s over %s", p.client.name, p.client.host+1, p.name, p.qtype, p.transport)
}

func (m meaning) String() string { return fmt.Sprintf("%v by the rule %q", m.choices, m.rule) }

// allows takes the result of ask. No workload has an IPv6 address.
func (m meaning) allows(qtype, got string) bool {
	return slices.ContainsFunc(m.choices, func(want []string) bool {
		switch {
		case len(want) == 0:
			return got == "NXDOMAIN"
		case qtype == "AAAA":
			return got == "NOERROR"
		}
		addrs := strings.Fields(got)
		isForeign := func(addr string) bool { return !slices.Contains(want, addr) }
		return !slices.ContainsFunc(addrs, isForeign) && (!m.complete || len(addrs) == len(want))
	})
}

// nameJudge compares responses with the model, and those that it leaves to the world with a control container.
type nameJudge struct {
	*namesSite
	model    nameModel
	controls map[*workload]*workload // by client
	rounds   int

	mu       sync.Mutex
	faults   []string
	failedAt map[string]time.Time // by client and name: when it last got NXDOMAIN for a stopped owner
}

func (j *nameJudge) fault(p nameProbe, text string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.faults = append(j.faults, p.String()+": "+text)
}

// takeFaults returns the faults since its last call.
func (j *nameJudge) takeFaults() error {
	faults := slices.Compact(slices.Sorted(slices.Values(j.faults)))
	j.faults = nil
	if len(faults) == 0 {
		return nil
	}
	return fmt.Errorf("%d faults:\n%s", len(faults), strings.Join(faults[:min(len(faults), 40)], "\n"))
}

func (j *nameJudge) clients() []*workload {
	return filterWorkloads(j.model.workloads, func(w *workload) bool { return w.isClient })
}

// probes returns the table. A quarter of it uses TCP, and each round another.
func (j *nameJudge) probes() (cluster, world []nameProbe) {
	j.rounds++
	for n, name := range queriedNames() {
		for c, client := range j.clients() {
			p := nameProbe{client: client, name: name, qtype: "A", transport: "udp"}
			p.want = j.model.resolve(client, name)
			if (j.rounds+n+c)%4 == 0 {
				p.transport = "tcp"
			}
			list := &cluster
			if p.want.isWorld() {
				list = &world
			}
			*list = append(*list, p)
			if name == "db" || name == "example.com" {
				p.qtype = "AAAA"
				*list = append(*list, p)
			}
		}
	}
	return cluster, world
}

// inParallel overlaps queries, because a frozen daemon delays each. More would overflow a socket's buffer.
func inParallel(probes []nameProbe, each func(nameProbe)) {
	var g errgroup.Group
	g.SetLimit(96)
	for _, p := range probes {
		g.Go(func() error {
			each(p)
			return nil
		})
	}
	_ = g.Wait() // no goroutine returns an error
}

// compare sends each query of the table once.
func (j *nameJudge) compare() error {
	cluster, world := j.probes()
	inParallel(world, j.compareWithControl)
	j.upstream.Clear()
	inParallel(cluster, func(p nameProbe) {
		if got := j.askCluster(p); !p.want.allows(p.qtype, got) {
			j.fault(p, fmt.Sprintf("%s, want %s", got, p.want))
		}
	})
	j.findLeaks(cluster)
	return j.takeFaults()
}

func (j *nameJudge) askCluster(p nameProbe) string {
	got := p.ask(p.client)
	j.noteFailure(p, got)
	return got
}

func (j *nameJudge) noteFailure(p nameProbe, got string) {
	if got != "NXDOMAIN" {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	host, _, _ := strings.Cut(p.name, ".")
	j.failedAt[p.client.name+" "+host] = time.Now()
}

// endsSearch reports whether a query follows the failure of a stopped owner's name in the client's search path.
func (j *nameJudge) endsSearch(p nameProbe) bool {
	host, inSearchDomain := strings.CutSuffix(p.name, ".corp")
	j.mu.Lock()
	defer j.mu.Unlock()
	hasSearch := p.client.search != "" || p.client.host == searchingHost
	return inSearchDomain && hasSearch && time.Since(j.failedAt[p.client.name+" "+host]) < 2*time.Second
}

func (j *nameJudge) compareWithControl(p nameProbe) {
	if p.client.runtime != byDocker && strings.HasSuffix(p.name, ".svc.cluster.local") {
		return // the server may walk the rest of this client's search path
	}
	mayFail := j.endsSearch(p)
	got := p.ask(p.client)
	if want := p.ask(j.controls[p.client]); got != want && (!mayFail || got != "NXDOMAIN") {
		j.fault(p, fmt.Sprintf("%s, but %s without nodenet", got, want))
	}
}

// findLeaks needs all queries since the last upstream.Clear to be among the probes.
func (j *nameJudge) findLeaks(probes []nameProbe) {
	for _, p := range probes {
		if j.hasLeaked(p.name) {
			j.faults = append(j.faults, "an upstream has got a query for "+p.name)
		}
	}
}

// compareLookups uses a real resolver, which walks the search path after a failure.
func (j *nameJudge) compareLookups() error {
	var wg sync.WaitGroup
	for _, client := range j.clients() {
		wg.Go(func() { j.compareLookupsOf(client) })
	}
	wg.Wait()
	return j.takeFaults()
}

func (j *nameJudge) compareLookupsOf(client *workload) {
	wants := map[string]meaning{}
	names := []string{"example.com"}
	wants[names[0]] = meaning{rule: "world", choices: [][]string{{j.controls[client].ask("udp", names[0])}}}
	for _, name := range []string{"db", "wiki", "web", "queue", "app", "db.shop"} {
		if want := j.model.resolve(client, name); !want.isWorld() {
			want.complete = false // a program gets one address
			wants[name] = want
			names = append(names, name)
		}
	}
	found, err := client.lookUp(names)
	for _, name := range names {
		p := nameProbe{client: client, name: name, qtype: "A", transport: "getaddrinfo"}
		j.noteFailure(p, found[name])
		if err != nil {
			j.fault(p, err.Error())
		} else if found[name] == "" || !wants[name].allows(p.qtype, found[name]) {
			j.fault(p, fmt.Sprintf("%s, want %s", found[name], wants[name]))
		}
	}
}

// nameWatch queries a container's aliases while it changes. They may fail, but never mean another machine.
type nameWatch struct {
	judge   *nameJudge
	probes  []nameProbe
	allowed []map[string]bool // for each probe: the addresses of all states that the model has passed
	seen    []map[string]bool
	cancel  context.CancelFunc
	done    sync.WaitGroup
}

func (j *nameJudge) watch(target *workload) *nameWatch {
	ctx, cancel := context.WithCancel(j.T().Context())
	w := &nameWatch{judge: j, cancel: cancel}
	cluster, _ := j.probes()
	for _, p := range cluster {
		// Compose's successor lacks the container name for a moment, so that is only watched outside of projects.
		host := strings.TrimSuffix(p.name, ".shop")
		if p.qtype == "A" && target.has(host) && (target.project == "" || host != target.name) {
			w.probes = append(w.probes, p)
			w.allowed = append(w.allowed, map[string]bool{})
			w.seen = append(w.seen, map[string]bool{})
		}
	}
	w.allowCurrent()
	j.upstream.Clear()
	w.done.Go(func() {
		for backoff.Sleep(ctx, 10*time.Millisecond) { // leaves the processor to the runtime
			for i, p := range w.probes {
				w.seen[i][j.askCluster(p)] = true
			}
		}
	})
	return w
}

// allowCurrent admits the addresses of the model's present state.
func (w *nameWatch) allowCurrent() {
	for i, p := range w.probes {
		for _, addr := range slices.Concat(w.judge.model.resolve(p.client, p.name).choices...) {
			w.allowed[i][addr] = true
		}
	}
}

// hasSettled reports whether the watched names have reached the model's state.
func (w *nameWatch) hasSettled() error {
	for _, p := range w.probes {
		want := w.judge.model.resolve(p.client, p.name)
		if got := w.judge.askCluster(p); !want.allows(p.qtype, got) {
			return fmt.Errorf("%s: %s, want %s", p, got, want)
		}
	}
	return nil
}

func (w *nameWatch) stop() error {
	w.cancel()
	w.done.Wait()
	w.allowCurrent()
	for i, p := range w.probes {
		isForeign := func(word string) bool {
			_, err := netip.ParseAddr(word)
			return err == nil && !w.allowed[i][word]
		}
		for got := range w.seen[i] {
			if slices.ContainsFunc(strings.Fields(got), isForeign) {
				w.judge.fault(p, got+", which is another machine")
			}
		}
	}
	w.judge.findLeaks(w.probes)
	return w.judge.takeFaults()
}
