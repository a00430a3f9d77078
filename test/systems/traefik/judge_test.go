package traefik

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"nodenet/api"
	"nodenet/spec"
)

var (
	firstSeed = flag.Uint64("seed", 0, "of the first generated site")
	count     = flag.Uint64("count", 5000, "of generated sites")
	judged    = flag.String("judged", "testdata/judged", "directory with sites that must have the properties")
)

const (
	manySites = 600 // enough to expect each common verdict once per site
	workers   = 4   // each has a Traefik, and mostly waits for it
)

// Traefik is the judge of generated sites. They must have two properties:
//
//  1. A request that Traefik's login, allowlist or check of client certificates rejects reaches no backend.
//  2. Any other difference is in the documented list, or the dry run prints a problem of the request's router.
func TestSystemGeneratedLabels(t *testing.T) {
	enterNetwork(t)
	end := *firstSeed + *count
	parseSite(t, "-- containers --\n"+generatedContainers).startContainers(t)
	batches := make(chan uint64)
	verdicts := &tally{counts: map[string]int{}}
	var running sync.WaitGroup
	for slot := range workers {
		running.Go(func() {
			for first := range batches {
				last := min(first-first%sitesPerStatic+sitesPerStatic, end) - 1
				t.Run(fmt.Sprint(first, "-", last), func(t *testing.T) { judgeSeeds(t, slot, first, last, verdicts) })
			}
		})
	}
	for seed := *firstSeed; seed < end; seed += sitesPerStatic - seed%sitesPerStatic {
		batches <- seed
	}
	close(batches)
	running.Wait()
	t.Logf("%d sites:\n%s", end-*firstSeed, verdicts)
	sites := int(end - *firstSeed)
	for _, verdict := range []string{sameBackend, sameRejection} { // refusing every router would have both properties
		if n := verdicts.counts[verdict]; sites >= manySites && n < sites {
			t.Errorf("only %d requests to %d sites have the verdict %q", n, sites, verdict)
		}
	}
}

func judgeSeeds(t *testing.T, slot int, first, last uint64, verdicts *tally) {
	reference := parseSite(t, generate(first)).startTraefik(t, slot)
	for seed := first; seed <= last && !reference.crashed(); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { parseSite(t, generate(seed)).judge(t, reference, slot, verdicts) })
	}
}

// The sites that have shown a fault stay, whatever becomes of the generator.
func TestSystemJudgedSites(t *testing.T) {
	enterNetwork(t)
	paths, _ := filepath.Glob(filepath.Join(*judged, "*.txtar"))
	if len(paths) == 0 {
		t.Fatal("no sites in " + *judged)
	}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			s := readSite(t, path)
			s.startContainers(t)
			verdicts := &tally{counts: map[string]int{}}
			s.judge(t, s.startTraefik(t, 0), 0, verdicts)
			t.Log(verdicts)
		})
	}
}

// The verdicts on a request, besides the names of the documented differences.
const (
	sameBackend   = "equal: served"
	sameRejection = "equal: rejected"
	sameOtherwise = "equal: otherwise"
	printed       = "printed by the dry run"
	opened        = "FAULT: Traefik rejects it, and it reaches a backend"
	unexplained   = "FAULT: the difference is neither documented nor printed"
)

type tally struct {
	mu     sync.Mutex
	counts map[string]int
}

func (t *tally) add(verdict string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts[verdict]++
}

func (t *tally) String() (text string) {
	for _, verdict := range slices.Sorted(maps.Keys(t.counts)) {
		text += fmt.Sprintf("%7d %s\n", t.counts[verdict], verdict)
	}
	return text
}

// court has both proxies with the labels of one site.
type court struct {
	*site
	t         *testing.T
	reference *reference
	node      *node
	client    *client
	replicaOf map[string]string
}

func (s *site) judge(t *testing.T, reference *reference, slot int, verdicts *tally) {
	c := &court{site: s, t: t, reference: reference, replicaOf: s.replicas()}
	defer func() {
		if t.Failed() {
			t.Logf("Traefik's log:\n%s\nSave this site in a directory, and pass that to TestSystemJudgedSites as -judged:\n%s",
				reference.errors(), s.text)
		}
	}()
	reference.load(t, s)
	c.node = s.startNodenet(t, slot)
	c.client = newClient(t)
	for line := range strings.SplitSeq(strings.TrimSpace(s.files["requests"]), "\n") {
		x := c.try(parseRequest(t, line))
		verdict := x.verdict()
		verdicts.add(verdict)
		if verdict == opened || verdict == unexplained {
			t.Errorf("%s\n%s\n%s", verdict, line, x)
		}
	}
	if t.Failed() {
		t.Logf("the dry run's problems:\n%s", strings.Join(c.node.problems(), "\n"))
	}
}

// trial is a request with its responses.
type trial struct {
	*court
	request
	ours response
	// theirs are those of the entrypoints that the client can reach with the request's scheme. nodenet has one port for
	// them all.
	theirs map[entrypoint]response
}

func (c *court) try(q request) *trial {
	x := &trial{court: c, request: q, ours: c.ask(c.node.addr, q.port(), q), theirs: map[entrypoint]response{}}
	for _, e := range c.reference.entrypoints {
		if e.scheme == q.scheme && (!e.private || trusted.Contains(q.from)) {
			x.theirs[e] = c.askTraefik(e, q)
		}
	}
	return x
}

func (c *court) askTraefik(e entrypoint, q request) response {
	return c.ask(c.reference.addr, e.port, q)
}

// ask returns a response in which the replicas of a service have the name of the first.
func (c *court) ask(addr netip.Addr, port uint16, q request) response {
	r := c.client.ask(addr, port, q)
	if name, rest, _ := strings.Cut(r.text, ":"); r.served() && c.replicaOf[name] != "" {
		r.text = c.replicaOf[name] + ":" + rest
	}
	return r
}

// replicas returns the containers that define a service of an earlier one, with the name of that.
func (s *site) replicas() map[string]string {
	replicaOf := map[string]string{}
	first := map[string]string{} // by service
	for _, c := range s.containers {
		for label := range c.Labels {
			if rest, ok := strings.CutPrefix(strings.ToLower(label), "traefik.http.services."); ok {
				service, _, _ := strings.Cut(rest, ".")
				first[service] = cmp.Or(first[service], c.Name)
				replicaOf[c.Name] = first[service]
			}
		}
	}
	return replicaOf
}

func (x *trial) String() string {
	text := fmt.Sprintf("nodenet, route %q of %q: %s", x.trace().Route, x.ourRouter().Name, x.ours.text)
	if problem := x.trace().Problem; problem != "" {
		text += " (" + problem + ")"
	}
	for e, r := range x.theirs {
		text += fmt.Sprintf("\nTraefik on %d, router %q: %s", e.port, x.reference.router(x.t, r), r.text)
	}
	return text
}

// wanted returns Traefik's responses. A 404 counts only if no entrypoint has a router for the request.
func (x *trial) wanted() []response {
	all := slices.Collect(maps.Values(x.theirs))
	routed := slices.DeleteFunc(slices.Clone(all), func(r response) bool { return r.is(http.StatusNotFound) })
	if len(routed) > 0 {
		return routed
	}
	return all
}

func (x *trial) wants(is func(response) bool) bool { return slices.ContainsFunc(x.wanted(), is) }

func (x *trial) verdict() string {
	equal := x.wants(func(r response) bool { return r.text == x.ours.text })
	switch {
	case x.ours.served() && x.wants(response.rejected) && !x.admitted():
		return opened
	case equal && x.ours.served():
		return sameBackend
	case equal && x.ours.rejected():
		return sameRejection
	case equal:
		return sameOtherwise
	case x.isPrinted():
		return printed
	}
	for _, d := range differences {
		if d.explains(x) {
			return d.name
		}
	}
	return unexplained
}

// admitted reports whether Traefik serves the request by a choice of the client that nodenet does not have: another
// entrypoint, the name in the TLS handshake, or the final dot of the host.
func (x *trial) admitted() bool {
	for e, r := range x.theirs {
		plain := x.request
		plain.scheme = "http" // routers without a label for TLS get that, unless the entrypoint has http.tls
		if r.served() || !r.rejected() && x.askTraefik(e, plain).served() {
			return true
		}
	}
	honest := x.request
	honest.sni = ""
	if name, _, _ := strings.Cut(x.host, ":"); strings.HasSuffix(name, ".") { // HostRegexp does not match it
		honest.host = x.name()
	}
	return honest != x.request && x.try(honest).verdict() != opened
}

// isPrinted reports whether the dry run has a problem with the router that Traefik uses for the request, or with the one
// whose route is closed or fails.
func (x *trial) isPrinted() bool {
	key := x.trace().Route
	for _, r := range x.node.routers {
		if r.Problem == "" {
			continue
		}
		if key != "" && (slices.Contains(r.Closed, key) || slices.Contains(r.Closed, key+"*")) {
			return true
		}
		if x.ours.is(http.StatusServiceUnavailable) && !r.Unused && r.Name == x.ourRouter().Name {
			return true
		}
		if x.wants(func(theirs response) bool { return x.concerns(r, x.reference.router(x.t, theirs)) }) {
			return true
		}
		// Traefik uses this router on the entrypoint for TLS with the other scheme. The route's router has replaced it, or
		// both lack a label for TLS.
		if strings.HasPrefix(r.Problem, "router "+x.ourRouter().Name+" ") || x.scheme == "https" && x.wants(notFound) {
			other := x.request
			other.scheme = map[string]string{"http": "https", "https": "http"}[x.scheme]
			if x.concerns(r, x.reference.router(x.t, x.askTraefik(entrypoints[1], other))) {
				return true
			}
		}
	}
	return false
}

// concerns reports whether a line of the dry run is about a router, or about a container with labels for it.
func (c *court) concerns(line api.TraefikRouter, router string) bool {
	if router == "" || line.Name != "" {
		return router != "" && strings.EqualFold(line.Name, router)
	}
	for _, container := range c.containers {
		if slices.Contains(line.Containers, container.Name) &&
			(router == container.Name || len(optionsOf(container.Labels, "routers", router)) > 0) {
			return true
		}
	}
	return false
}

// optionsOf returns the labels of an object, by what follows its name, in lower case.
func optionsOf(labels map[string]string, section, name string) map[string]string {
	options := map[string]string{}
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		if option, ok := strings.CutPrefix(strings.ToLower(label), strings.ToLower("traefik.http."+section+"."+name+".")); ok {
			options[option] = labels[label]
		}
	}
	return options
}

// trace returns what the ingress does with the request.
func (x *trial) trace() *api.IngressTrace {
	trace, err := x.node.server.Trace(x.t.Context(), url.Values{"url": {x.url()}})
	must(x.t, err)
	return trace
}

// ourRouter returns the dry run's line with the open route for the request; it is empty if there is none.
func (x *trial) ourRouter() api.TraefikRouter {
	key := x.trace().Route
	for _, r := range x.node.routers {
		if i := slices.IndexFunc(r.Routes, func(route spec.IngressRoute) bool { return route.Key() == key }); i >= 0 {
			r.Routes = r.Routes[i : i+1]
			return r
		}
	}
	return api.TraefikRouter{}
}
