package members

import (
	"encoding/json"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

func TestHolds(t *testing.T) {
	env, other := fake.New(t), fake.New(t)
	peer := New(Options{Env: other.Env})
	env.Put(state.Put(state.Cluster, state.KindName, "a A 192.0.2.1", spec.Name{Name: "a", Type: "A", Target: "192.0.2.1"}))
	ask := func(q holdsAsk) holdsAnswer {
		t.Helper()
		a, err := peer.holds(t.Context(), env.Self, q)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	sn := env.Store.Snapshot()
	b := sn.Buckets()
	a := ask(holdsAsk{Heads: sn.Heads(), Buckets: b[:]})
	if len(a.Behind) != 1 || a.Behind[0].Owner != env.Self || a.Behind[0].Mark != (state.Mark{}) || len(a.Differ) == 0 {
		t.Errorf("a node that knows nothing of us answers %+v", a)
	}
	rec, _ := sn.Get(state.ID{Class: state.Cluster, Kind: state.KindName, Key: "a A 192.0.2.1"})
	if a := ask(holdsAsk{Items: []holdsItem{{rec.ID, rec.Version}}}); a.Lacks != 1 {
		t.Errorf("lacks %d, want 1", a.Lacks)
	}
	if _, err := other.Store.Merge([]state.Record{rec}, false); err != nil {
		t.Fatal(err)
	}
	if a := ask(holdsAsk{Items: []holdsItem{{rec.ID, rec.Version}}}); a.Lacks != 0 {
		t.Errorf("lacks %d, want 0", a.Lacks)
	}
}

func TestWaitForOurselves(t *testing.T) {
	env := fake.New(t)
	m := New(Options{Env: env.Env})
	env.Other("node2") // dead: not waited for
	get := func(query string) (int, []api.Progress) {
		w := httptest.NewRecorder()
		m.Wait(w, httptest.NewRequest("GET", api.PathWait+"?"+query, nil))
		var out []api.Progress
		for dec := json.NewDecoder(w.Body); dec.More(); {
			var p api.Progress
			if err := dec.Decode(&p); err != nil {
				t.Fatal(err)
			}
			out = append(out, p)
		}
		return w.Code, out
	}
	if c, p := get("converged=true&timeout=1s"); c != 200 || len(p) != 1 || !p[0].Done || !slices.Equal(p[0].Dead, []string{"node2"}) {
		t.Errorf("%d %+v", c, p)
	}
	m.Applied = func() uint64 { return 3 }
	c, p := get("revision=9&timeout=300ms")
	if last := p[len(p)-1]; c != 200 || last.Done || !strings.Contains(last.Error, "kernel has revision 3 of 9") {
		t.Errorf("%d %+v", c, p)
	}
	if c, _ := get("timeout=soon"); c != 400 {
		t.Errorf("a bad timeout: status %d", c)
	}
}
