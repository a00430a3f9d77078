package nomad

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
	"nodenet/test/harness/report"
)

// agent is a Nomad with the habits that the package's comment lists, and the node that follows it.
type agent struct {
	*Nomad
	t   *testing.T
	env *fake.Env
	srv *httptest.Server

	mu      sync.Mutex
	changed chan struct{} // closed at each change
	index   int
	allocs  map[string]*alloc
	events  []*alloc
	denied  map[string]bool // namespaces
	broken  map[string]bool // patterns of requests that get status 500
}

// alloc has a service of each name in services, all with one service block.
type alloc struct {
	summary
	block    string
	services []string
	failing  string // a service
}

func newAgent(t *testing.T) *agent {
	a := &agent{t: t, env: fake.New(t), changed: make(chan struct{}), index: 1, allocs: map[string]*alloc{},
		denied: map[string]bool{}, broken: map[string]bool{}}
	mux := http.NewServeMux()
	for pattern, answer := range map[string]func(http.ResponseWriter, *http.Request){
		"/v1/agent/self": func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, `{"stats": {"client": {"node_id": "n1"}}}`)
		},
		"/v1/node/n1/allocations":           a.list,
		"/v1/event/stream":                  a.stream,
		"/v1/allocation/{id}":               a.about(http.StatusNotFound, (*alloc).whole),
		"/v1/allocation/{id}/services":      a.about(http.StatusForbidden, (*alloc).registrations),
		"/v1/client/allocation/{id}/checks": a.about(http.StatusForbidden, (*alloc).results),
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			a.mu.Lock()
			defer a.mu.Unlock()
			if a.broken[pattern] {
				http.Error(w, "No cluster leader", http.StatusInternalServerError)
				return
			}
			if a.broken["/v1/agent/self"] { // it is asked only after a connection has failed
				panic(http.ErrAbortHandler)
			}
			answer(w, r)
		})
	}
	a.srv = httptest.NewServer(mux)
	t.Cleanup(a.srv.Close)
	a.Nomad = New(Options{Env: a.env.Env, Attachments: workloads{a.env}, IsRoots: func(uint16) bool { return true },
		Getenv: func(name string) string { return map[string]string{"NOMAD_ADDR": a.srv.URL}[name] }})
	a.pauses = pauses{look: 5 * time.Millisecond, poll: 5 * time.Millisecond, all: time.Hour}
	return a
}

func (a *agent) start() {
	done := make(chan error)
	go func() { done <- a.Run(a.t.Context()) }()
	a.t.Cleanup(func() {
		if err := <-done; err != nil {
			a.t.Error(err)
		}
	})
}

// change changes Nomad's state.
func (a *agent) change(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f()
	close(a.changed)
	a.changed = make(chan struct{})
}

// place starts an allocation with a service of its name, or changes it.
func (a *agent) place(id, namespace string, with func(*alloc)) {
	a.change(func() {
		if a.allocs[id] == nil {
			a.allocs[id] = &alloc{summary: summary{ID: id, Namespace: namespace, ClientStatus: "running"},
				block: `"Name": "` + id + `"`, services: []string{id}}
		}
		if with != nil {
			with(a.allocs[id])
		}
		a.index++
		a.allocs[id].ModifyIndex = uint64(a.index)
	})
}

// register replaces the services of an allocation, which the list does not show.
func (a *agent) register(id string, services ...string) {
	a.change(func() { a.allocs[id].services, a.events = services, append(a.events, a.allocs[id]) })
}

// wait returns at the next change. False: the request has ended. The caller holds a.mu.
func (a *agent) wait(r *http.Request) bool {
	changed := a.changed
	a.mu.Unlock()
	defer a.mu.Lock()
	select {
	case <-changed:
		return true
	case <-r.Context().Done():
		return false
	}
}

func (a *agent) list(w http.ResponseWriter, r *http.Request) {
	for r.FormValue("index") == strconv.Itoa(a.index) && a.wait(r) {
	}
	list := []summary{}
	for _, x := range a.allocs {
		if !a.denied[x.Namespace] {
			list = append(list, x.summary)
		}
	}
	w.Header().Set("X-Nomad-Index", strconv.Itoa(a.index))
	json.NewEncoder(w).Encode(list)
}

func (a *agent) stream(w http.ResponseWriter, r *http.Request) {
	namespace := r.FormValue("namespace")
	if a.denied[namespace] || namespace == "*" && len(a.denied) > 0 {
		return
	}
	fmt.Fprint(w, "{}")
	for sent := len(a.events); ; {
		for ; sent < len(a.events); sent++ {
			if x := a.events[sent]; x.Namespace == namespace {
				payload := fmt.Sprintf(`"Service": {"NodeID": "n1", "AllocID": %q}`, x.ID)
				if x.stops() && slices.Contains(r.Form["topic"], "Allocation") {
					payload = fmt.Sprintf(`"Allocation": {"NodeID": "n1", "ID": %q, "DesiredStatus": "stop"}`, x.ID)
				}
				fmt.Fprintf(w, `{"Events": [{"Payload": {%s}}]}`, payload)
			}
		}
		w.(http.Flusher).Flush()
		if !a.wait(r) {
			return
		}
	}
}

// about answers a request about an allocation, with the status denied if the token may not read it.
func (a *agent) about(denied int, answer func(*alloc) string) func(http.ResponseWriter, *http.Request) {
	return func(w http.ResponseWriter, r *http.Request) {
		switch x := a.allocs[r.PathValue("id")]; {
		case x == nil:
			http.NotFound(w, r)
		case a.denied[x.Namespace]:
			http.Error(w, "Permission denied", denied)
		default:
			fmt.Fprint(w, answer(x))
		}
	}
}

func (x *alloc) whole() string {
	b, _ := json.Marshal(x.summary)
	return strings.TrimSuffix(string(b), "}") + `, "JobID": "job", "TaskGroup": "g",
		"AllocatedResources": {"Shared": {"Ports": [{"Label": "http", "Value": 20001}]}},
		"Job": {"TaskGroups": [{"Name": "g", "Services": [{` + x.block + `}]}]}}`
}

func (x *alloc) registrations() string {
	regs := []registration{}
	for _, name := range x.services {
		regs = append(regs, registration{ServiceName: name, Address: "127.0.0.1", Port: 20001})
	}
	b, _ := json.Marshal(regs)
	return string(b)
}

func (x *alloc) results() string {
	results := map[string]result{}
	for _, name := range x.services {
		results[name] = result{name, "up", map[bool]string{false: "success", true: "failure"}[name == x.failing]}
	}
	b, _ := json.Marshal(results)
	return string(b)
}

// backends describes the endpoints, each as its ID, its services and why it gets no requests.
func (a *agent) backends() string {
	var lines []string
	for e := range state.Of[state.Endpoint](a.Store.Snapshot(), a.Self) {
		line := e.ID + ":"
		for _, label := range slices.Sorted(maps.Keys(e.Labels)) {
			if name, ok := strings.CutPrefix(label, state.LabelService+"."); ok {
				line += " " + name
			}
		}
		if e.Why != "" {
			line += " (" + e.Why + ")"
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "; ")
}

func (a *agent) status() string {
	s, ok := report.Shown(a.Status())
	switch {
	case !ok:
		return ""
	case !s.OK:
		return "FAIL " + s.Error
	}
	return "ok " + s.Detail
}

// until waits for a text that has want; exactly want, if that ends with $.
func (a *agent) until(text func() string, want string) {
	a.t.Helper()
	whole, exact := strings.CutSuffix(want, "$")
	for end := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
		switch got := text(); {
		case exact && got == whole, !exact && strings.Contains(got, want):
			return
		case time.Now().After(end):
			a.t.Fatalf("got %q, want %q", got, want)
		}
	}
}

// workloads keeps endpoints as package attach does.
type workloads struct{ *fake.Env }

func (w workloads) write(id string, op func(*state.Endpoint) state.Op) error {
	_, err := w.Store.Write(context.Background(), func(sn *state.Snapshot) ([]state.Op, error) {
		e := state.Endpoint{ID: id, Network: "pods", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}
		for have := range state.Of[state.Endpoint](sn, w.Self) {
			if spec.AttachmentID(have.ID) == id {
				e = *have
			}
		}
		return []state.Op{op(&e)}, nil
	})
	return err
}

func (w workloads) Attach(_ context.Context, r api.AttachRequest) (*api.Attachment, error) {
	return nil, w.write(r.ID, func(e *state.Endpoint) state.Op {
		e.Kind, e.Name, e.Namespace, e.Labels = r.Kind, r.Name, r.Namespace, r.Labels
		return state.Put(state.Owner, state.KindEndpoint, e.ID, *e)
	})
}

func (w workloads) Describe(_ context.Context, id string, d api.Description) error {
	return w.write(id, func(e *state.Endpoint) state.Op {
		if e.Kind == "" { // it has gone in the meantime
			return state.Del(state.Owner, state.KindEndpoint, e.ID)
		}
		e.Name, e.Namespace, e.Labels, e.Ports, e.Why = d.Name, d.Namespace, d.Labels, d.Ports, d.Waits
		e.Container = nil // no longer pending
		return state.Put(state.Owner, state.KindEndpoint, e.ID, *e)
	})
}

func (w workloads) Detach(_ context.Context, r api.DetachRequest) error {
	return w.write(r.ID, func(e *state.Endpoint) state.Op { return state.Del(state.Owner, state.KindEndpoint, e.ID) })
}
