package node

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// The reasons for which records are invalid quote their values. TestSecrets in test/repo/surface has all other cases.
func TestInvalidRecordsShowNoSecrets(t *testing.T) {
	const marker = "Zq7marker"
	n, log := newFakedNode(t)
	defer n.runFaked(t)()
	peer := otherNode(1)
	var recs []state.Record
	put := func(kind state.Kind, key string, v any) {
		value, err := state.Encode(v)
		if err != nil {
			t.Fatal(err)
		}
		recs = append(recs, state.Record{ID: state.ID{Class: state.Owner, Kind: kind, Owner: peer, Key: key},
			Version: state.Version{Epoch: 1, Seq: uint64(len(recs) + 1)}, Value: value})
	}
	put(state.KindNode, "self", state.Node{Name: "node2"})
	for i, r := range []spec.IngressRoute{
		{Users: []string{marker}}, {Users: []string{"ann:" + marker}}, {ReplacePrefix: marker},
		{RequestHeaders: []spec.Header{{Name: "X-Key: " + marker}}},
		{RequestHeaders: []spec.Header{{Name: "X-Key", Value: marker + "\n"}}},
		{ForwardAuth: spec.AuthService{Service: "auth.default", Path: "/?k=\t" + marker}},
	} {
		r.Host, r.Path, r.Service = fmt.Sprint("r", i, ".example"), "/", "web.default"
		put(state.KindIngress, r.Key(), r)
	}
	for _, p := range []spec.Probe{{Type: "http", Path: "up?k=" + marker}, {Type: "exec", Command: []string{"check " + marker}}} {
		s := spec.Service{Name: p.Type, Namespace: "default", Probe: &p, Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}
		put(state.KindService, s.Key(), s)
	}
	if _, err := n.Store.MergeDelta(state.Delta{Owner: peer, To: state.Mark{Epoch: 1, Seq: uint64(len(recs))}, Records: recs}); err != nil {
		t.Fatal(err)
	}
	n.lookAtAll(t, log)
	st, err := n.status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if text := fmt.Sprint(st.Invalid, log); len(st.Invalid) != len(recs)-1 || strings.Contains(text, marker) {
		t.Errorf("want %d invalid records, and no secret even for root: %s", len(recs)-1, text)
	}
	n.rules.LB = noHost{}
	for route, r := range n.routes() {
		// The doctor tries out this kernel, and repeats the status.
		if path, reads := strings.CutPrefix(route, "GET "); reads && !strings.HasPrefix(path, api.PathDoctor) {
			w := httptest.NewRecorder()
			r.Serve(w, httptest.NewRequest(http.MethodGet, path+"?name=http.default&url=r2.example", nil))
			if strings.Contains(w.Body.String(), marker) {
				t.Errorf("%s: %s", route, w.Body)
			}
		}
	}
}
