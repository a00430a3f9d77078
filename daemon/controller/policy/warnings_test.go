package policy

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
	"nodenet/test/harness/report"
)

type labels = map[string]string

func withWorkloads(t *testing.T) *Policies {
	env := fake.New(t)
	for i, l := range []labels{{"app": "db", "tier": "back"}, {"app": "web", "tier": "front"}, {"app": "cache"},
		{"app": `"cache"`}} {
		env.Endpoint(state.Endpoint{ID: fmt.Sprint("w", i), Name: fmt.Sprint("w", i), Namespace: "shop", Labels: l,
			Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, 244, 0, byte(2 + i)})}})
	}
	return New(Options{Env: env.Env})
}

func TestWarnings(t *testing.T) {
	c := withWorkloads(t)
	for _, tc := range []struct {
		namespace string
		selector  labels
		from      spec.PolicyPeer
		want      string
	}{
		{namespace: "shop", selector: labels{"app": "db", "tier": "back"}},
		{namespace: "shop", from: spec.PolicyPeer{Labels: labels{"app": "nightly-backup"}}},
		{namespace: "shop", selector: labels{"app": "bd"}, want: "has app=bd, did you mean app=db?"},
		{namespace: "shop", selector: labels{"App": "DB"}, want: "did you mean app=db?"},
		{namespace: "shop", selector: labels{"app": "db", "tier": "front"}, want: "protects nothing"}, // each matches alone
		{namespace: "shpo", want: "there is no namespace shpo, did you mean shop?"},
		{namespace: "default", selector: labels{"app": "db"}, want: "did you mean policy p.shop?"},
		{namespace: "default", want: "has no workload"},
		{namespace: "shop", selector: labels{"app": "cache"}, want: "does not protect w3.shop"},
		{namespace: "shop", from: spec.PolicyPeer{Namespace: "shops"}, want: "no namespace shops, did you mean shop?"},
		{namespace: "shop", from: spec.PolicyPeer{Labels: labels{"app": "wbe"}}, want: "did you mean app=web?"},
	} {
		p := spec.Policy{Name: "p", Namespace: tc.namespace, Selector: tc.selector, DenyIngress: true}
		if tc.from.Namespace != "" || tc.from.Labels != nil {
			p.Ingress = []spec.PolicyRule{{Peers: []spec.PolicyPeer{tc.from}}}
		}
		added, err := c.Add(t.Context(), p)
		if err != nil {
			t.Fatal(err)
		}
		line, shown := report.Shown(c.Status(c.Store.Snapshot().View()))
		if shown != (tc.want != "") || !line.OK || !strings.Contains(line.Detail, tc.want) ||
			!strings.Contains(strings.Join(added.Warnings, "\n"), tc.want) {
			t.Errorf("%+v: warnings %q, status %+v", tc, added.Warnings, line)
		}
		if err := c.Remove(t.Context(), p.FullName()); err != nil {
			t.Fatal(err)
		}
	}
}

// A request with a mistyped selector is refused. A stored one stays in use, with a warning.
func TestMistypedSelector(t *testing.T) {
	c := withWorkloads(t)
	for _, value := range []string{`"db"`, "“db”", "db;", "db\u200b", "db\u00a0", "db,tier=back"} {
		p := spec.Policy{Name: "p", Namespace: "shop", Selector: labels{"app": value}, DenyIngress: true}
		if _, err := c.Add(t.Context(), p); fake.Code(err) != api.CodeInvalid || !strings.Contains(err.Error(), "write app=db") {
			t.Errorf("app=%q: %v", value, err)
		}
		if _, err := c.Store.Write(t.Context(), func(*state.Snapshot) ([]state.Op, error) {
			return []state.Op{state.Put(state.Cluster, state.KindPolicy, p.Key(), p)}, nil
		}); err != nil {
			t.Fatal(err)
		}
		list, _ := c.List(t.Context())
		if len(list) != 1 || !strings.Contains(strings.Join(list[0].Warnings, ""), "did you mean app=db") {
			t.Errorf("stored app=%q: %+v", value, list)
		}
	}
}

// Any user may read the warnings, but not the values of other programs' labels.
func TestWarningsRevealNoLabel(t *testing.T) {
	p := spec.Policy{Name: "p", Namespace: "shop", Selector: labels{"tier": "bakc"}, DenyIngress: true}
	added, err := withWorkloads(t).Add(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(added.Warnings, "\n"); !strings.HasSuffix(got, "has tier=bakc") {
		t.Error(got)
	}
}
