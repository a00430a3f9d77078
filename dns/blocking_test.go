package dns

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
	"nodenet/test/repo/budget"
)

// Clients on loopback, all of them workloads of the namespace default.
const anyone, kid, admin, paused = "127.0.0.2", "127.0.0.3", "127.0.0.4", "127.0.0.5"

// blocking starts a server with lists, rules and groups. more are further lines of the list "ads".
func blocking(t testing.TB, more string) (*Server, netip.AddrPort) {
	directives, load := blocklists(t, more)
	s, at := serving(t, directives)
	load(s)
	return s, at
}

// blocklists returns the directives for blocking, and a function that gives a server the lists. The upstream has N
// addresses for manyN.example.
func blocklists(t testing.TB, more string) (directives string, load func(*Server)) {
	up := newUpstream(t, func(r *wire.Msg, _ bool) bool {
		name, address := r.Question[0].Name, "192.0.2.1"
		if r.Compress = true; strings.HasPrefix(name, "cloak") {
			r.Answer = []wire.RR{rr(name + " 300 CNAME hop.example."), rr("hop.example. 300 CNAME X.Ads.example.")}
			name = "x.ads.example."
		} else if name == "lists.ads.example." {
			address = "127.0.0.1"
		}
		r.Answer = append(r.Answer, rr(name+" 300 A "+address))
		var many int
		_, _ = fmt.Sscanf(strings.ToLower(name), "many%d.", &many) // other names have one
		for i := 2; i <= many; i++ {
			r.Answer = append(r.Answer, rr(fmt.Sprintf("%s 300 A 192.0.2.%d", name, i)))
		}
		return true
	})
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, map[string]string{
			"/ads":   "! title\n||ads.example^\n@@||ok.ads.example^\n||local^\n||apps^\n" + more,
			"/games": "games.example", "/good": "good.ads.example\ncloak.good.example",
		}[r.URL.Path])
	}))
	t.Cleanup(web.Close)
	kids := []string{"kids"}
	d := &state.DNS{DNSSettings: spec.DNSSettings{
		Blocklists: []spec.Blocklist{{Name: "ads"}, {Name: "games", Groups: kids}, {Name: "good", Allow: true}},
		Rules: []spec.DNSRule{{Name: "mine.ads.example", Allow: true}, {Name: "mine.ads.example", Groups: kids},
			{Name: "no.mine.ads.example"}, {Name: "no.good.ads.example"}, {Name: "nas.ads.example", Groups: kids}},
		Groups: []spec.ClientGroup{{Name: "kids", Clients: []string{kid}}, {Name: "paused", Clients: []string{paused}},
			{Name: "admins", Clients: []string{admin}, Unfiltered: true}},
	}, Pauses: []state.DNSPause{{Until: 1}, {Group: "paused", Until: spec.TimeOf(time.Now().Add(time.Hour))}}}
	for i := range d.Blocklists {
		b := &d.Blocklists[i]
		b.Source = strings.Replace(web.URL, "127.0.0.1", "lists.ads.example", 1) + "/" + b.Name
		b.Complete()
	}
	workload := &state.EndpointView{Endpoint: &state.Endpoint{Namespace: "default",
		Addrs: []netip.Addr{addr(anyone), addr(kid), addr(admin), addr(paused)}}}
	view := state.NewView(state.View{Rev: 1, DNS: d,
		Names: []spec.Name{{Name: "nas.ads.example", Type: "A", Target: "192.0.2.9"}}},
		[]*state.EndpointView{workload}, slices.Collect(testView().Services()))
	directives = fmt.Sprintf("blocklist\ncache\ncluster\nforward corp.example %s\nforward . %[1]s", up.Addr)
	return directives, func(s *Server) {
		setView(s, view)
		waitFor(t, "the lists", func() bool {
			return s.Status().Applied == 1 &&
				!slices.ContainsFunc(s.lists.Status(), func(l api.BlocklistStatus) bool { return l.Entries == 0 })
		})
	}
}

func TestBlocking(t *testing.T) {
	s, at := blocking(t, "")
	if exchangeUDP(t, at, asking("www.example.", nil)); chained(s) > 0 {
		t.Error("the receive loop does not relay")
	}
	const blocked, resolved, path = "0.0.0.0", "192.0.2.1", ".default.svc.cluster.local"
	for _, c := range []struct{ from, name, want, trace string }{
		{admin, "ads.example", resolved, ""},
		{anyone, "ads.example", blocked, "blocked list ads, line 2: ads.example"},
		{anyone, "A.b.ADS.example", blocked, "blocked list ads, line 2: ads.example"},
		{anyone, "bads.example", resolved, ""},
		{anyone, "ok.ads.example", resolved, "allowed list ads, line 3: ok.ads.example"},
		{anyone, "good.ads.example", resolved, "allowed list good, line 1: good.ads.example"},
		{anyone, "no.good.ads.example", blocked, "blocked rule no.good.ads.example"},
		{anyone, "mine.ads.example", resolved, "allowed rule mine.ads.example"},
		{anyone, "no.mine.ads.example", blocked, "blocked rule no.mine.ads.example"},
		{kid, "mine.ads.example", blocked, "blocked rule mine.ads.example; client in kids"},
		{kid, "games.example", blocked, "blocked list games, line 1: games.example; client in kids"},
		{anyone, "games.example", resolved, ""},
		{paused, "ads.example", resolved, "paused list ads, line 2: ads.example; client in paused"},

		{anyone, "cloak.example", blocked, "blocked list ads, line 2: ads.example (CNAME target)"},
		{admin, "cloak.example", resolved, ""},
		{paused, "cloak.example", resolved, "paused list ads, line 2: ads.example (CNAME target); client in paused"},
		{anyone, "cloak.good.example", resolved, "allowed list good, line 2: cloak.good.example"},

		{anyone, "ads.example" + path, blocked, "blocked list ads, line 2: ads.example"},
		{admin, "ads.example" + path, resolved, ""},
		{anyone, "ads.example" + path, blocked, "blocked list ads, line 2: ads.example"},
		{admin, "cloak.example" + path, resolved, ""},
		{anyone, "cloak.example" + path, blocked, "blocked list ads, line 2: ads.example (CNAME target)"},

		{anyone, "web-service.apps.svc.cluster.local", "10.107.37.188", ""},
		{anyone, "web-service.apps", "10.107.37.188", ""},
		{anyone, "nas.ads.example", "192.0.2.9", ""},
		{kid, "nas.ads.example", blocked, "blocked rule nas.ads.example; client in kids"},
	} {
		query, from := asking(c.name+".", func(m *wire.Msg) { m.SetEdns0(1232, false) }), netip.AddrPortFrom(addr(c.from), 0)
		check := func(r *wire.Msg, err error) {
			if err != nil || len(r.Answer) == 0 {
				t.Fatalf("%s from %s: %v %v", c.name, c.from, r, err)
			}
			last := r.Answer[len(r.Answer)-1].(*wire.A)
			if last.A.String() != c.want || strings.Contains(r.String(), "EDE: 15") != (c.want == blocked) ||
				(c.want == blocked || c.from == paused) && last.Hdr.Ttl > 10 {
				t.Errorf("%s from %s: want %s, got\n%v", c.name, c.from, c.want, r)
			}
		}
		udp := wire.Client{Timeout: time.Minute, Dialer: &net.Dialer{LocalAddr: net.UDPAddrFromAddrPort(from)}}
		for range 2 { // relayed, then cached
			r, _, err := udp.Exchange(query, at.String())
			check(r, err)
		}
		trace, got := new(Trace), ""
		check(s.Query(t.Context(), query, from, true, trace))
		for _, step := range trace.Steps() {
			if step.Plugin == "blocklist" && step.Origin != "" {
				got += step.Decision + " " + step.Origin
			}
		}
		if got != c.trace {
			t.Errorf("%s from %s: trace %q, want %q", c.name, c.from, got, c.trace)
		}
	}
	if l := s.lists.Refresh(t.Context(), []string{"ads"})[0]; l.Error != "" {
		t.Errorf("a list that blocks its own host: %s", l.Error)
	}
}

func TestBlockedTypes(t *testing.T) {
	s, _ := blocking(t, "")
	const noData = "authority ads.example. 10 IN SOA ads.example. . 1 7200 1800 86400 10"
	for qtype, want := range map[string]string{"AAAA": "ads.example. 10 IN AAAA ::", "HTTPS": noData, "CAA": noData} {
		if got := render(ask(t, s, "ads.example", qtype)); got != "NOERROR ra\n"+want+"\n" {
			t.Errorf("%s: %s", qtype, got)
		}
	}
	for _, name := range []string{"x.ads.example.", strings.Repeat("a.", 121) + "ads.example."} {
		r, inLoop := new(responder), false
		questions(t, name, func(m []byte) { inLoop = both(t, s, r, m) || inLoop })
		if !inLoop {
			t.Errorf("the receive loop does not block %s", name)
		}
	}
}

// responding returns a function that has the receive loop answer the names in turn.
func responding(t testing.TB, s *Server, names ...string) func() {
	var queries [][]byte
	for _, name := range names {
		m := asking(name, func(m *wire.Msg) { m.SetEdns0(1232, false) })
		send(t, s, m)
		b, _ := m.Pack()
		queries = append(queries, b)
	}
	r, out, i := new(responder), make([]byte, defaultBufsize), 0
	r.Now, r.Clients, r.Client = time.Now(), s.clientsNow(), addr(kid)
	return func() {
		if i++; r.respond(s.live.Load().main, queries[i%len(queries)], out) == 0 {
			t.Fatalf("%s needs the chain", r.Name)
		}
	}
}

func TestBlockingDoesNotAllocate(t *testing.T) {
	s, _ := blocking(t, "@@|x.ads.example^")
	for _, name := range []string{"ads.example.", "cloak.example.", "web-service.apps.svc.cluster.local."} {
		t.Log(name)
		budget.Check(t, "allocations for a blocked DNS query", int(testing.AllocsPerRun(10_000, responding(t, s, name))))
	}
}

func TestBlockingAfterPauseAndRestart(t *testing.T) {
	o := Options{Servers: servers(t, ". {\nblocklist\nwhoami\n}"), StateDir: t.TempDir()}
	d := &state.DNS{DNSSettings: spec.DNSSettings{Rules: []spec.DNSRule{{Name: "ads.example"}}}}
	blocked := func(t *testing.T, s *Server) bool {
		return strings.Contains(render(ask(t, s, "ads.example", "A")), "0.0.0.0")
	}
	bubble.Test(t, func(t *testing.T) {
		d.Pauses = []state.DNSPause{{Until: spec.TimeOf(time.Now().Add(time.Minute))}}
		s := running(t, o, state.NewView(state.View{Rev: 1, DNS: d}, nil, nil))
		during := blocked(t, s)
		time.Sleep(time.Minute)
		if after := blocked(t, s); during || !after {
			t.Errorf("blocked during the pause: %v, after it: %v", during, after)
		}
	})
	bubble.Test(t, func(t *testing.T) {
		d.Pauses = nil
		s := running(t, o, nil)
		time.AfterFunc(time.Second, func() { setView(s, state.NewView(state.View{Rev: 1, DNS: d}, nil, nil)) })
		if !blocked(t, s) {
			t.Error("a query before the first view is not blocked")
		}
	})
}

func BenchmarkBlocking(b *testing.B) {
	var list strings.Builder
	names := map[string][]string{}
	for i := range 1_000_000 {
		fmt.Fprintf(&list, "site-%d.example\n", i)
		if i%200 == 0 {
			names["blocked"] = append(names["blocked"], fmt.Sprintf("www.site-%d.example.", i))
			names["cached"] = append(names["cached"], fmt.Sprintf("www.other-%d.example.", i))
		}
	}
	s, _ := blocking(b, list.String())
	for _, kind := range []string{"blocked", "cached"} {
		b.Run(kind, func(b *testing.B) {
			for respond := responding(b, s, names[kind]...); b.Loop(); {
				respond()
			}
		})
	}
}
