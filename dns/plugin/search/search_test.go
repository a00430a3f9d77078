package search

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/packed"
	"nodenet/dns/plugin/plugintest"
)

const records = `
	web.apps.svc.cluster.local. 5 IN A 10.96.0.7
	db.data.svc.cluster.local. 5 IN A 10.96.0.8
	www.example.org. 300 IN A 192.0.2.80
	printer. 300 IN A 192.0.2.81`

// clients has every address in the namespace apps.
type clients struct{ rev int }

func (*clients) Namespace(netip.Addr) (string, bool)  { return "apps", true }
func (*clients) Domain(netip.Addr) string             { return "" }
func (*clients) Overrides(netip.Addr, string) bool    { return false }
func (*clients) Varies(string) bool                   { return false }
func (*clients) Multihomed(string) bool               { return false }
func (*clients) Reachable(_, a netip.Addr) netip.Addr { return a }
func (*clients) Rank(netip.Addr) uint8                { return packed.Far }

// searching makes a search whose server answers from records.
func searching(t *testing.T, now func() packed.Clients) (*Search, func(question string) (*plugin.Query, *wire.Msg)) {
	p := plugintest.New(t, ".", "search cluster.local", Parse).(*Search)
	p.Attach(plugin.Env{Clients: now}.Filled())
	next := plugintest.Records(t, records)
	return p, func(question string) (*plugin.Query, *wire.Msg) {
		q := plugintest.Query(t, question)
		q.Ask = func(ctx context.Context, _ *plugin.Query, name string, qtype uint16) (*wire.Msg, error) {
			return next(ctx, plugintest.Query(t, name+" "+wire.TypeToString[qtype]))
		}
		m, err := p.Serve(t.Context(), q, next)
		if err != nil {
			t.Fatal(err)
		}
		return q, m
	}
}

func TestServe(t *testing.T) {
	_, ask := searching(t, func() packed.Clients { return new(clients) })
	for question, want := range map[string]string{
		"web.apps.svc.cluster.local A":              "10.96.0.7",
		"db.data.apps.svc.cluster.local A":          "10.96.0.8 db.data.svc.cluster.local.",
		"www.example.org.apps.svc.cluster.local A":  "192.0.2.80 www.example.org.",
		"none.example.org.apps.svc.cluster.local A": "NXDOMAIN",
		"printer.apps.svc.cluster.local A":          "NXDOMAIN", // the name of a service
		"www.example.org.svc.cluster.local A":       "NXDOMAIN", // another suffix
		"www.example.org.apps.svc.cluster.local MX": "NXDOMAIN",
		"web A":     "10.96.0.7 web.apps.svc.cluster.local.",
		"printer A": "192.0.2.81",
		"db.data A": "10.96.0.8 db.data.svc.cluster.local.",
	} {
		if _, m := ask(question); plugintest.Data(m) != want {
			t.Errorf("%s: %s, want %s", question, plugintest.Data(m), want)
		}
	}
}

// denies is a block that has no names.
type denies struct{}

func (denies) Expect(string) plugin.Verdict { return plugin.Denied }

// TestComplete: what a walk has found is given again until the cluster changes.
func TestComplete(t *testing.T) {
	now := &clients{1}
	p, ask := searching(t, func() packed.Clients { return now })
	const question = "www.example.org.apps.svc.cluster.local A"
	q, m := ask(question)
	m.Response, m.Question = true, q.Msg.Question
	reply, err := m.Pack()
	if err != nil {
		t.Fatal(err)
	}
	query, err := q.Msg.Pack()
	if err != nil {
		t.Fatal(err)
	}
	complete := func(c packed.Clients, later time.Duration) (string, bool) {
		w := &packed.Writer{Out: make([]byte, packed.Bufsize), Now: time.Now().Add(later), Clients: c}
		if !w.Read(query) || !w.Limit(0) {
			t.Fatal("the question is not plain")
		}
		n, further := p.Complete(w, denies{})
		if n == 0 {
			return "", further
		}
		r := new(wire.Msg)
		if err := r.Unpack(w.Out[:n]); err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(plugintest.Data(r)), further
	}
	if got, further := complete(now, 0); got != "" || !further {
		t.Errorf("%q before the reply was sent, further %v", got, further)
	}
	q.Sent(reply)
	const want = "192.0.2.80 www.example.org."
	if got, _ := complete(now, 0); got != want {
		t.Errorf("%q, want %q", got, want)
	}
	if got, further := complete(&clients{2}, 0); got != "" || !further {
		t.Errorf("%q after a change of the cluster, further %v", got, further)
	}
	if got, _ := complete(now, time.Minute); got != "" {
		t.Errorf("%q a minute later", got)
	}
}
