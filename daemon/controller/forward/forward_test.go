package forward

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/gossip/identity"
	"nodenet/internal/control"
	"nodenet/internal/state"
	"nodenet/test/harness/fake"
)

type call = func(ctx context.Context, req []byte) ([]byte, error)

// cluster is node1, and other nodes that answer its calls with a function each.
type cluster struct {
	fake.NoPeers
	*Forwarder
	t     *testing.T
	nodes map[state.NodeID]call
	live  map[state.NodeID]state.Live
}

func newCluster(t *testing.T, routes handlers) *cluster {
	c := &cluster{t: t, nodes: map[state.NodeID]call{}, live: map[state.NodeID]state.Live{}}
	env := fake.New(t)
	env.Peers = c
	c.Forwarder = New(Options{Env: env.Env, Routes: routes.forwarded})
	c.nodes[c.Self] = serving(routes)
	return c
}

func (c *cluster) Call(ctx context.Context, to state.NodeID, _ string, req []byte) ([]byte, error) {
	return c.nodes[to](ctx, req)
}

// add makes a node known. Without a function it is dead.
func (c *cluster) add(name string, answer call) state.NodeID {
	must := func(err error) {
		if err != nil {
			c.t.Fatal(err)
		}
	}
	id, err := identity.New()
	must(err)
	s, err := state.NewStore(state.Options{Self: id.ID, Epoch: 1})
	must(err)
	defer s.Close()
	_, err = s.Write(c.t.Context(), func(*state.Snapshot) ([]state.Op, error) {
		node := state.Node{Name: name, Advertise: netip.MustParseAddr("192.0.2.9")}
		return []state.Op{state.Put(state.Owner, state.KindNode, "self", node)}, nil
	})
	must(err)
	_, err = c.Store.MergeDelta(s.Snapshot().Delta(id.ID, state.Mark{}, 0))
	must(err)
	c.nodes[id.ID], c.live[id.ID] = answer, state.Live{State: state.Alive, Since: time.Now()}
	if answer == nil {
		c.live[id.ID] = state.Live{State: state.Dead, Since: time.Now()}
	}
	return id.ID
}

// client asks a node through node1.
func (c *cluster) client(node string) *api.Client {
	c.Store.SetLiveness(c.live)
	return api.NewClientVia("node1", c).Node(node)
}

func (c *cluster) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	c.Serve(w, r)
	return w.Result(), nil
}

// serving is a node that answers these routes for others.
func serving(routes handlers) call {
	handler := New(Options{Routes: routes.forwarded}).Handlers()[method]
	return func(ctx context.Context, req []byte) ([]byte, error) { return handler(ctx, "", req) }
}

func failing(err error) call {
	return func(context.Context, []byte) ([]byte, error) { return nil, err }
}

func says(text string) handlers {
	return handlers{
		"GET /name": control.Get(func(context.Context) (string, error) { return text, nil }),
		"POST /echo": control.Post(func(_ context.Context, q string) (string, error) {
			if q == "" {
				return "", api.Errorf(api.CodeNotFound, "nothing for %s", text)
			}
			return text + q, nil
		}),
	}
}

func TestAnswersAndErrorsArrive(t *testing.T) {
	c := newCluster(t, says("node1"))
	id := c.add("b", serving(says("b")))
	c.add("b", nil) // its predecessor
	for _, name := range []string{"b", "B", string(id), id.Short()} {
		if got, err := api.Get[string](t.Context(), c.client(name), "/name?x=1"); got != "b" || err != nil {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
	if got, err := api.Post[string](t.Context(), c.client("b"), "/echo", " &=?é"); got != "b &=?é" || err != nil {
		t.Errorf("with a body: got %q, %v", got, err)
	}
	_, err := api.Post[string](t.Context(), c.client("b"), "/echo", "")
	if api.CodeOf(err) != api.CodeNotFound || !strings.Contains(err.Error(), "nothing for b") {
		t.Errorf("the node's own error: %v", err)
	}
}

func TestNodesWithoutAnAnswer(t *testing.T) {
	c := newCluster(t, says("node1"))
	c.add("dead", nil)
	c.add("cut", failing(errors.New("not connected")))
	c.add("slow", failing(context.DeadlineExceeded))
	c.add("fewer", serving(nil))
	c.add("twin", serving(says("one")))
	c.add("twin", serving(says("two")))
	c.add("moved", serving(handlers{"GET /name": http.RedirectHandler("/other", http.StatusFound).ServeHTTP}))
	for _, tt := range []struct{ node, code, want string }{
		{"dead", api.CodeNoAnswer, "it is dead"}, {"cut", api.CodeNoAnswer, "not connected"},
		{"slow", api.CodeNoAnswer, "frozen or overloaded"},
		{"fewer", api.CodeOlderNode, "upgrade it"}, {"twin", api.CodeInvalid, "use an ID"},
		{"moved", "", "unexpected status 302"}, {"fewr", api.CodeNotFound, "did you mean fewer"},
	} {
		_, err := api.Get[string](t.Context(), c.client(tt.node), "/name")
		if err == nil || api.CodeOf(err) != tt.code || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v with code %q", tt.node, err, api.CodeOf(err))
		}
	}
}

// Each of the two nodes refuses by its own list.
func TestBothNodesRefuseOtherRoutes(t *testing.T) {
	c := newCluster(t, says("node1"))
	var calls atomic.Int32
	b := serving(says("b"))
	c.add("b", func(ctx context.Context, req []byte) ([]byte, error) { calls.Add(1); return b(ctx, req) })
	for _, path := range []string{"/name", "/other", api.PathForward} {
		_, err := api.Post[string](t.Context(), c.client("b"), path, "x")
		if api.CodeOf(err) != api.CodeForbidden || calls.Load() != 0 {
			t.Errorf("POST %s: %v, after %d calls", path, err, calls.Load())
		}
		if a, err := c.answer(t.Context(), "", request{Method: http.MethodPost, Path: path}); a.Status != 0 || err != nil {
			t.Errorf("POST %s from a peer: status %d, %v", path, a.Status, err)
		}
	}
}

func TestAllOfAThousandNodes(t *testing.T) {
	summary := func(workloads int) handlers {
		return handlers{"GET " + api.PathSummary: control.Get(func(context.Context) (api.Summary, error) {
			return api.Summary{Workloads: workloads}, nil
		})}
	}
	c := newCluster(t, summary(1))
	// The first calls wait for each other, so nodes that are asked in turn never answer.
	var begun atomic.Int32
	together := make(chan struct{})
	same := serving(summary(7))
	for i := range 997 {
		c.add(fmt.Sprintf("n%03d", i), func(ctx context.Context, req []byte) ([]byte, error) {
			if begun.Add(1) == atOnce {
				close(together)
			}
			select {
			case <-together:
				return same(context.WithoutCancel(ctx), req)
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		})
	}
	c.add("dead", nil)
	c.add("older", serving(nil))
	c.Store.SetLiveness(c.live)
	list, err := c.StatusAll(t.Context())
	if err != nil || len(list) != 1000 {
		t.Fatalf("%d lines, %v", len(list), err)
	}
	if !slices.IsSortedFunc(list, func(a, b api.NodeSummary) int { return strings.Compare(a.Node, b.Node) }) {
		t.Error("not sorted by name")
	}
	codes := map[string]string{"dead": api.CodeNoAnswer, "older": api.CodeOlderNode}
	for _, n := range list {
		if n.Code != codes[n.Node] || (n.Summary == nil) != (n.Code != "") ||
			n.Summary != nil && (n.Summary.Workloads == 1) != (n.Node == "node1") {
			t.Fatalf("%+v: %+v", n.Asked, n.Summary)
		}
	}
}

type handlers map[string]http.HandlerFunc

func (hs handlers) forwarded() control.Routes {
	routes := control.Routes{}
	for key, h := range hs {
		routes[key] = control.Route{Serve: h, Traits: []control.Trait{control.Forwarded}}
	}
	return routes
}
