package node

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/control"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// ownPeer lets a node forward requests to itself.
type ownPeer struct {
	fake.NoPeers
	n *Node
}

func (p ownPeer) Call(ctx context.Context, from state.NodeID, method string, req []byte) ([]byte, error) {
	return p.n.forwarder.Handlers()[method](ctx, from, req)
}

func (p ownPeer) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	p.n.forwarder.Serve(w, r)
	return w.Result(), nil
}

func forwardingNode(t *testing.T) (*Node, *api.Client) {
	n := newTestNode(t)
	n.attachments.Links, n.rules.LB = noHost{}, noHost{}
	n.forwarder.Peers = ownPeer{n: n}
	return n, api.NewClientVia("test", ownPeer{n: n}).Node(string(n.Self))
}

func TestChangesAndSecretsAreNotForwarded(t *testing.T) {
	n, c := forwardingNode(t)
	questions := []string{api.PathDNSQuery, api.PathDNSTrace, api.PathDNSTop}
	// Secrets, a stream, and requests that would make the other node forward.
	kept := []string{api.PathToken, api.PathSecret, api.PathExport, api.PathWait, api.PathForward, api.PathStatusAll,
		api.PathDoctorAll, api.PathDNSStats}
	before := n.Store.Snapshot().Rev()
	for route := range n.routes() {
		method, path, _ := strings.Cut(route, " ")
		var err error
		switch {
		case method == http.MethodDelete:
			err = api.Delete(t.Context(), c, path, "pods")
		case method == http.MethodPost && !slices.Contains(questions, path):
			_, err = api.Post[json.RawMessage](t.Context(), c, path, api.Empty{})
		case slices.Contains(kept, path):
			_, err = api.Get[json.RawMessage](t.Context(), c, path)
		default:
			continue
		}
		if api.CodeOf(err) != api.CodeForbidden || !strings.Contains(err.Error(), "is not forwarded") {
			t.Errorf("%s: got %v", route, err)
		}
	}
	if n.Store.Snapshot().Rev() != before {
		t.Error("records have changed")
	}
}

func TestForwardedAnswersHaveNoSecrets(t *testing.T) {
	n, c := forwardingNode(t)
	const hash, key = "N9qo8uLOickgx2ZMRZoMyeIjZAgcfl7p92ldGxad68LJZdL17lhWy", "key-of-the-backend"
	route := spec.IngressRoute{Host: "a.example", Path: "/", Service: "web.apps", Users: []string{"ann:$2a$10$" + hash},
		RequestHeaders: []spec.Header{{Name: "X-Key", Value: key}}}
	if _, err := n.services.Add(t.Context(), fake.Web("")); err != nil {
		t.Fatal(err)
	}
	if _, err := n.webRoutes.Add(t.Context(), route); err != nil {
		t.Fatal(err)
	}
	labels := map[string]string{state.LabelService: "shop:80", state.LabelIngress: "b.example",
		state.LabelIngress + "-user": route.Users[0], state.LabelIngress + "-request-header": "X-Key " + key}
	if _, err := n.attachments.Attach(t.Context(), api.AttachRequest{Attachment: spec.Attachment{ID: "c1", Labels: labels,
		Interfaces: []spec.Interface{{Name: "eth0", Network: "pods", Mode: spec.ModeIPAM}}}}); err != nil {
		t.Fatal(err)
	}
	before := n.Store.Snapshot().Rev()
	for route, r := range n.routes() {
		if !r.Is(control.Forwarded) {
			continue
		}
		path, reads := strings.CutPrefix(route, "GET ")
		if !reads || path == api.PathDoctor || path == api.PathConnection { // these two try things out
			continue
		}
		got, err := api.Get[json.RawMessage](t.Context(), c, path+"?name=web.apps&to=a.example&url=https://a.example/")
		if err != nil {
			got = []byte(err.Error())
		}
		if text := string(got); api.CodeOf(err) == api.CodeForbidden || strings.Contains(text, hash) ||
			strings.Contains(text, key) || path == api.PathIngress && !strings.Contains(text, "a.example") {
			t.Errorf("%s: %s", route, text)
		}
	}
	if n.Store.Snapshot().Rev() != before {
		t.Error("records have changed")
	}
	if whole, _ := json.Marshal(n.webRoutes.List()); !strings.Contains(string(whole), hash) ||
		!strings.Contains(string(whole), key) {
		t.Errorf("the route has lost its secrets: %s", whole)
	}
	if control.Allowed(control.FromPeer(t.Context())) {
		t.Error("a peer has the rights of root")
	}
}
