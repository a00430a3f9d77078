// Package forward passes reading requests of the control socket on to other nodes, and answers theirs.
//
//	nodectl --node b ──► socket of a ──► call "control.read" ──► b's own handler of that route
//
// The node that answers decides what it answers, so a member cannot change another node this way.
package forward

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/gossip"
	"nodenet/internal/control"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

const method = "control.read"

const (
	askTime   = time.Minute // the longest that a call between nodes may take
	maxAnswer = 256 << 20   // bytes of JSON that a peer's answer may expand to
	// maxServed is how many requests of peers run at once. Each may hold a large answer in memory.
	maxServed = 4
)

// Options are what a Forwarder needs.
type Options struct {
	controller.Env
	// Routes returns the routes of the control API. It is called once, at the first request.
	Routes func() control.Routes
}

// Forwarder asks other nodes and answers them. It is safe for concurrent use.
type Forwarder struct {
	controller.Env
	routes func() control.Routes
	served chan struct{}
}

// New returns a Forwarder.
func New(o Options) *Forwarder {
	return &Forwarder{Env: o.Env, routes: sync.OnceValue(o.Routes), served: make(chan struct{}, maxServed)}
}

type request struct {
	Method string `cbor:"1,keyasint"`
	Path   string `cbor:"2,keyasint"` // with the query
	Body   []byte `cbor:"3,keyasint,omitempty"`
}

// route returns the key of the request in control.Routes.
func (q *request) route() string {
	path, _, _ := strings.Cut(q.Path, "?")
	return q.Method + " " + path
}

type response struct {
	Status int    `cbor:"1,keyasint"`           // of HTTP; 0: the node does not answer this route for others
	Body   []byte `cbor:"2,keyasint,omitempty"` // JSON in gzip, since a long list would not fit into a call
}

// Serve handles api.PathForward.
func (f *Forwarder) Serve(w http.ResponseWriter, r *http.Request) {
	status, body, err := f.forward(r)
	if err != nil {
		control.Fail(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = io.Copy(w, body) // after an error, the client cannot decode the answer
}

func (f *Forwarder) forward(r *http.Request) (status int, body io.Reader, err error) {
	query := r.URL.Query()
	q := request{Method: cmp.Or(query.Get("method"), http.MethodGet), Path: query.Get("path"),
		Body: []byte(query.Get("body"))}
	node, err := find(f.Store.Snapshot().View(), query.Get("node"))
	if err != nil {
		return 0, nil, err
	}
	if !f.routes()[q.route()].Is(control.Forwarded) {
		return 0, nil, api.Errorf(api.CodeForbidden, "%s is not forwarded: nodes only forward read requests, "+
			"and none for secrets: run the command on %s, or with --host", q.route(), node.Name)
	}
	return f.ask(r.Context(), node, q, askTime)
}

// find returns the node with an ID or a name.
func find(v *state.View, name string) (*state.NodeView, error) {
	if name == "" {
		return nil, api.Invalid("the request names no node")
	}
	var names []string
	var found, living []*state.NodeView
	for i := range v.Nodes {
		n := &v.Nodes[i]
		names = append(names, n.Name)
		if strings.EqualFold(n.Name, name) || string(n.ID) == name || n.ID.Short() == name {
			found = append(found, n)
			if !isDown(n) {
				living = append(living, n)
			}
		}
	}
	switch {
	case len(living) > 1:
		return nil, api.Invalid("%d nodes are called %s: use an ID, such as %s or %s", len(living), name,
			living[0].ID.Short(), living[1].ID.Short())
	case len(living) == 1: // a machine that was installed anew has the name of its dead predecessor
		return living[0], nil
	case len(found) > 0:
		return found[0], nil
	}
	if near := word.Nearest(name, names); near != "" {
		return nil, api.Errorf(api.CodeNotFound, "no node %s: did you mean %s?", name, near)
	}
	return nil, api.Errorf(api.CodeNotFound, "no node %s: `nodectl peers` lists them", name)
}

func isDown(n *state.NodeView) bool {
	return !n.Self && n.State == state.Dead
}

// ask returns a node's answer to a request. A node that is known to be down is not waited for.
func (f *Forwarder) ask(ctx context.Context, n *state.NodeView, q request, limit time.Duration) (status int,
	body io.Reader, err error) {
	if isDown(n) {
		return 0, nil, api.Errorf(api.CodeNoAnswer, "node %s does not respond: it is dead", n.Name)
	}
	a, err := controller.Ask[response](ctx, f.Peers, n.ID, method, limit, q)
	remote, refused := errors.AsType[*gossip.RemoteError](err)
	switch {
	case err == nil && a.Status == 0:
		return 0, nil, api.Errorf(api.CodeOlderNode, "node %s runs an older nodenet (%s) that does not accept this "+
			"request from another node: upgrade it, or run the command there", n.Name, n.Version)
	case refused:
		return 0, nil, fmt.Errorf("node %s: %s", n.Name, remote.Message)
	case errors.Is(err, context.DeadlineExceeded):
		return 0, nil, api.Errorf(api.CodeNoAnswer, "node %s does not respond in time: "+
			"its daemon is frozen or overloaded, or the path to it is down: run `nodectl status` there", n.Name)
	case err != nil:
		return 0, nil, api.Errorf(api.CodeNoAnswer, "node %s does not respond: %v: run `nodectl status` there", n.Name, err)
	case a.Status != http.StatusOK && (a.Status < 400 || a.Status > 599): // a client would follow a redirect
		return 0, nil, fmt.Errorf("response of node %s: unexpected status %d", n.Name, a.Status)
	}
	if body, err = gzip.NewReader(bytes.NewReader(a.Body)); err != nil {
		return 0, nil, fmt.Errorf("response of node %s: %w", n.Name, err)
	}
	return a.Status, io.LimitReader(body, maxAnswer), nil
}

// Handlers answer the requests that other nodes forward.
func (f *Forwarder) Handlers() map[string]controller.Handler {
	return map[string]controller.Handler{method: controller.Handle(f.answer)}
}

func (f *Forwarder) answer(ctx context.Context, _ state.NodeID, q request) (response, error) {
	route := f.routes()[q.route()]
	if !route.Is(control.Forwarded) {
		return response{}, nil
	}
	r, err := http.NewRequestWithContext(control.FromPeer(ctx), q.Method, q.Path, bytes.NewReader(q.Body))
	if err != nil {
		return response{}, err
	}
	select {
	case f.served <- struct{}{}:
		defer func() { <-f.served }()
	case <-ctx.Done():
		return response{}, ctx.Err()
	}
	var body bytes.Buffer
	w := &recorder{Writer: gzip.NewWriter(&body), header: http.Header{}, status: http.StatusOK}
	route.Serve(w, r)
	if err := w.Close(); err != nil {
		return response{}, err
	}
	return response{Status: w.status, Body: body.Bytes()}, nil
}

// recorder is an http.ResponseWriter that compresses the answer.
type recorder struct {
	*gzip.Writer
	header http.Header
	status int
}

func (r *recorder) Header() http.Header    { return r.header }
func (r *recorder) WriteHeader(status int) { r.status = status }
