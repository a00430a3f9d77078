package ui

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/spec"
)

func TestGuard(t *testing.T) {
	answers := madeUp(2, 1)
	answers[api.PathDrain] = api.NodeDrain{}
	h := handlerFor(t, Options{Hosts: []string{"ui.example.com"}}, answers)
	const drain = `{"node":"node2"}`
	for _, c := range []struct {
		name, url, body, header, value string
		want                           int
	}{
		{name: "the page", url: home, want: 200},
		{name: "a forwarded port", url: "http://[::1]:8000/" + secret + "/", want: 200},
		{name: "an allowed name", url: "http://UI.example.com/" + secret + "/", want: 200},
		{name: "another name", url: "http://other.example/" + secret + "/", want: 421},
		{name: "no secret", url: "http://localhost/api/page", want: 403},
		{name: "a longer secret", url: "http://localhost/" + secret + "x/", want: 403},
		{name: "no slash", url: "http://localhost/" + secret, want: 302},
		{name: "a link from another site", url: home, header: "Sec-Fetch-Site", value: "cross-site", want: 200},
		{name: "data for another port", url: home + "api/page", header: "Sec-Fetch-Site", value: "same-site", want: 403},
		{name: "a change", url: home + "api/change", body: drain, want: 200},
		{name: "of another origin", url: home + "api/change", body: drain, header: "Origin", value: "http://a.example", want: 403},
		{name: "by a form", url: home + "api/change", body: drain, header: "Content-Type", value: "text/plain", want: 400},
		{name: "of nothing", url: home + "api/change", body: "{}", want: 400},
	} {
		if got, text := call(h, c.url, c.body, c.header, c.value); got != c.want {
			t.Errorf("%s: status %d, want %d: %s", c.name, got, c.want, text)
		}
	}
	readOnly := handlerFor(t, Options{ReadOnly: true}, answers)
	if got, _ := call(readOnly, home+"api/change", drain); got != http.StatusForbidden {
		t.Errorf("a change on a read-only page: status %d", got)
	}
	if a := pageAt(t, readOnly, "view=nodes").Tables[0].Rows[0].Action; a != nil {
		t.Errorf("a read-only page offers %+v", a)
	}
}

func TestRows(t *testing.T) {
	h := handlerFor(t, Options{}, madeUp(12, 120))
	for query, want := range map[string]string{
		"view=services":                     "s0.apps",
		"view=services&sort=-2":             "s119.apps",
		"view=services&offset=9999":         "s100.apps",
		"view=services&sort=99&offset=-1":   "s0.apps",
		"view=nodes&sort=-1":                "node12",
		"view=search&q=10.96.0.11":          "s10.apps",
		"view=search&q=10.244.0.2":          "w1.apps", // before the service that has it as a backend
		"view=search&q=W35":                 "w35.apps",
		"view=search&q=192.0.2.1":           "192.0.2.1",
		"view=workloads&q=node2+app%3Ds100": "w301.apps",
	} {
		p := pageAt(t, h, query)
		if len(p.Tables) == 0 || len(p.Tables[0].Rows) == 0 || len(p.Tables[0].Rows) > pageRows {
			t.Errorf("%s: %+v", query, p.Tables)
		} else if got := p.Tables[0].Rows[0].Cells[0].Text; got != want {
			t.Errorf("%s: the first row is %s, want %s", query, got, want)
		}
	}
}

// TestManyProblems: the first screen stays short, and begins with the cause.
func TestManyProblems(t *testing.T) {
	answers := madeUp(3, 300)
	st := answers[api.PathStatus].(*api.Status)
	st.Peers[1].State = "dead"
	for i := range st.Services {
		st.Services[i].Ready = 0
	}
	v := pageAt(t, handlerFor(t, Options{}, answers), "view=overview").Verdict
	if diff := cmp.Diff([]any{"301 problems", "node3 is dead", "nodectl explain node node3", 296},
		[]any{v.Title, v.Problems[0].Title, v.Problems[0].Command, v.More}); diff != "" {
		t.Error(diff)
	}
}

func TestErrorIsNoAbsence(t *testing.T) {
	answers := madeUp(2, 1)
	delete(answers, api.PathLeases)
	delete(answers, api.PathDoctorPassive)
	h := handlerFor(t, Options{}, answers)
	if got := pageAt(t, h, "view=leases").Tables[0].Error; !strings.Contains(got, "older") {
		t.Errorf("error of the leases: %q", got)
	}
	if v := pageAt(t, h, "view=overview").Verdict; v.Title == "All is well" || !strings.Contains(v.Summary, "this host") {
		t.Errorf("without the doctor: %+v", v)
	}
	if got := pageAt(t, h, "view=problems").Tables[0].Error; !strings.Contains(got, "this host") {
		t.Errorf("error of the problems without the doctor: %q", got)
	}
}

func TestRouteKeepsItsSecrets(t *testing.T) {
	answers := madeUp(1, 1)
	answers[api.PathIngress] = []api.IngressRoute{{IngressRoute: spec.IngressRoute{Host: "a.example", Path: "/it's;",
		Service: "s0.apps", Users: []string{"ann:hidden"}, ReplacePrefix: "/hidden/",
		RequestHeaders: []spec.Header{{Name: "Authorization", Value: "hidden"}}}}}
	answers[api.PathEndpoints] = []api.Endpoint{{ID: "c1", Labels: map[string]string{"app": "shop",
		"nodenet.io/ingress-user": "ann:password", "nodenet.io/ingress-request-header": "X-Key password"}}}
	h := handlerFor(t, Options{}, answers)
	if _, page := call(h, home+"api/page?view=workloads", ""); strings.Contains(page, "password") ||
		!strings.Contains(page, "app=shop") {
		t.Errorf("labels: %s", page)
	}
	_, list := call(h, home+"api/page?view=web", "")
	_, detail := call(h, home+"api/detail?ref=web/a.example/it's%3B", "")
	if strings.Contains(list+detail, "hidden") || !strings.Contains(detail, `explain route 'a.example/it'\\''s;'`) {
		t.Errorf("%s\n%s", list, detail)
	}
}

func TestRates(t *testing.T) {
	var r rates
	now := time.Now()
	for i, step := range []struct {
		nodes int
		bytes uint64
		want  float64
	}{{2, 1000, 0}, {2, 1600, 300}, {3, 9000, 0}, {3, 100, 0}, {3, 120, 10}} {
		now = now.Add(2 * time.Second)
		r = r.next(api.Traffic{Nodes: step.nodes, Services: []api.ServiceTraffic{{Service: "web", Bytes: step.bytes}}}, now)
		if got := r.of["web"].bytes; got != step.want {
			t.Errorf("step %d: %v bytes per second, want %v", i, got, step.want)
		}
	}
}

// TestLevelsFollowTheRegistry: the counts of backends decide nothing, and another node's finding counts.
func TestLevelsFollowTheRegistry(t *testing.T) {
	answers := madeUp(3, 2)
	st := answers[api.PathStatus].(*api.Status)
	st.Services[0].Ready = 2 // the third is on a drained node
	down := api.Problem{Code: "service-down", Severity: api.SeverityFail, Part: "services", Subject: "s1.apps"}
	st.Problems = []api.Problem{down,
		{Code: "certificate-renewal", Severity: api.SeverityWarn, Part: "certificates", Subject: "a"}}
	answers[api.PathStatusAll] = []api.NodeSummary{
		{Asked: api.Asked{Node: "node2"}, Summary: &api.Summary{Problems: []string{"down"}, Findings: []api.Problem{down}}},
		{Asked: api.Asked{Node: "node3"}, Summary: &api.Summary{Findings: []api.Problem{
			{Code: "route-failing", Severity: api.SeverityFail, Part: "ingress", Subject: "c"}}}}}
	route := func(host, service string) api.IngressRoute {
		return api.IngressRoute{IngressRoute: spec.IngressRoute{Host: host, Service: service}, Ready: 2, Total: 3}
	}
	answers[api.PathIngress] = []api.IngressRoute{route("a", "s0.apps"), route("b", "s1.apps"), route("c", "s0.apps")}
	answers[api.PathCertificates] = []api.Certificate{{Host: "a", Source: "acme", Issuer: "CA", Problem: "not renewed"}}
	h := handlerFor(t, Options{}, answers)
	for strings.Contains(pageAt(t, h, "view=overview").Verdict.Summary, "Still checking") {
		time.Sleep(10 * time.Millisecond)
	}
	got := map[ref]level{}
	for _, view := range []string{"nodes", "services", "web", "certificates"} {
		for _, r := range pageAt(t, h, "view="+view).Tables[0].Rows {
			got[r.Ref] = r.Level
		}
	}
	if diff := cmp.Diff(map[ref]level{"nodes/node1": warning, "nodes/node2": well, "nodes/node3": failing,
		"services/s0.apps": well, "services/s1.apps": failing, "web/a": well, "web/b": failing, "web/c": failing,
		"certificates/a": warning}, got); diff != "" {
		t.Error(diff)
	}
}

func TestOlderDaemonHasNoHour(t *testing.T) {
	answers := madeUp(1, 1)
	delete(answers, api.PathHistory)
	h := handlerFor(t, Options{}, answers)
	var p page
	for end := time.Now().Add(time.Minute); p.Note == "" && time.Now().Before(end); {
		p = pageAt(t, h, "view=overview")
	}
	if len(p.Hour) > 0 || !strings.Contains(p.Note, "older") {
		t.Errorf("graphs %+v with the note %q", p.Hour, p.Note)
	}
}
