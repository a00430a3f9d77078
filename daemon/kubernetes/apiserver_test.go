package kubernetes

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v3"
)

// object is one of the API, as JSON has it.
type object map[string]any

func (o object) meta() map[string]any { return o["metadata"].(map[string]any) }

// apiServer is the part of an API server that the watcher uses. test/systems/kubernetes has the real one.
type apiServer struct {
	*httptest.Server
	t *testing.T

	mu      sync.Mutex
	cluster string
	version int
	objects map[string]map[string]object // by resource, and NAMESPACE/NAME
	history []change
	changed chan struct{}
	failing map[string]int // HTTP status by resource
	events  []string
}

type change struct {
	resource, kind string
	version        int
	text           []byte
}

func newAPIServer(t *testing.T) *apiServer {
	a := &apiServer{t: t, cluster: "first", version: 100, objects: map[string]map[string]object{},
		changed: make(chan struct{}), failing: map[string]int{}}
	a.Server = httptest.NewServer(a)
	t.Cleanup(a.Close)
	a.put("servicecidrs", "kubernetes", `spec: {cidrs: [10.96.0.0/12]}`)
	a.put("ingressclasses", "nodenet", `spec: {controller: nodenet.io/ingress}`)
	return a
}

// put creates or replaces an object. The YAML may be indented by tabs, and needs no name.
func (a *apiServer) put(resource, key, text string) {
	a.t.Helper()
	fields := map[string]any{}
	if err := yaml.Unmarshal([]byte("{"+strings.ReplaceAll(text, "\t", " ")+"}"), &fields); err != nil {
		a.t.Fatalf("%s: %v", key, err)
	}
	if fields["metadata"] == nil {
		fields["metadata"] = map[string]any{}
	}
	o := object(fields)
	o.meta()["name"] = key
	if namespace, name, ok := strings.Cut(key, "/"); ok {
		o.meta()["namespace"] = namespace
		o.meta()["name"] = name
	}
	if o.meta()["uid"] == nil {
		o.meta()["uid"] = "uid-" + key
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	o.meta()["creationTimestamp"] = fmt.Sprintf("%08d", a.version)
	if old := a.objects[resource][key]; old != nil {
		o.meta()["creationTimestamp"] = old.meta()["creationTimestamp"]
	}
	a.record(resource, key, "MODIFIED", o)
}

func (a *apiServer) remove(resource, key string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.record(resource, key, "DELETED", a.objects[resource][key])
	delete(a.objects[resource], key)
}

func (a *apiServer) record(resource, key, kind string, o object) {
	a.version++
	o.meta()["resourceVersion"] = strconv.Itoa(a.version)
	if a.objects[resource] == nil {
		a.objects[resource] = map[string]object{}
	}
	a.objects[resource][key] = o
	text, _ := json.Marshal(o)
	a.history = append(a.history, change{resource, kind, a.version, text})
	close(a.changed)
	a.changed = make(chan struct{})
}

// restart changes the server while no watch sees it, and ends all watches.
func (a *apiServer) restart(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change()
	a.history = nil
	a.CloseClientConnections()
	a.changed = make(chan struct{})
}

// status returns the addresses in the status of an object, as JSON.
func (a *apiServer) status(resource, key string) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	text, _ := json.Marshal(a.objects[resource][key]["status"])
	return string(text)
}

func (a *apiServer) allEvents() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return strings.Join(a.events, "\n")
}

func (a *apiServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	parts := strings.Split(r.URL.Path, "/")
	last := parts[len(parts)-1]
	body, _ := io.ReadAll(r.Body)
	a.mu.Lock()
	if !r.URL.Query().Has("fieldSelector") && a.failing["all "+last] != 0 {
		last = "all " + last
	}
	if r.URL.Query().Get("watch") == "true" && a.failing[last] == 0 {
		from, _ := strconv.Atoi(r.URL.Query().Get("resourceVersion"))
		expired := from < a.version && (len(a.history) == 0 || a.history[0].version > from+1) || from > a.version
		a.mu.Unlock()
		a.watch(w, r, last, from, expired)
		return
	}
	defer a.mu.Unlock()
	switch {
	case a.failing[last] != 0:
		w.WriteHeader(a.failing[last])
		fmt.Fprintf(w, `{"message": "%s are out of order"}`, last)
	case last == "kube-system":
		fmt.Fprintf(w, `{"metadata": {"uid": %q}}`, a.cluster)
	case last == "coredns" && a.objects["configmaps"]["kube-system/coredns"] != nil:
		_ = json.NewEncoder(w).Encode(a.objects["configmaps"]["kube-system/coredns"])
	case last == "coredns":
		w.WriteHeader(http.StatusNotFound)
	case last == "selfsubjectaccessreviews":
		fmt.Fprintf(w, `{"status": {"allowed": %t}}`, a.failing["secrets"] != http.StatusForbidden)
	case last == "events":
		var e struct {
			InvolvedObject  struct{ Name string }
			Reason, Message string
		}
		_ = json.Unmarshal(body, &e)
		a.events = append(a.events, e.InvolvedObject.Name+" "+e.Reason+": "+e.Message)
	case last == "status":
		at := parts[len(parts)-4:]
		a.patch(w, at[1], at[0]+"/"+at[2], body)
	default:
		list := []object{}
		for _, o := range a.objects[last] {
			list = append(list, o)
		}
		_ = json.NewEncoder(w).Encode(object{"metadata": object{"resourceVersion": strconv.Itoa(a.version)}, "items": list})
	}
}

func (a *apiServer) patch(w http.ResponseWriter, resource, key string, body []byte) {
	var patch object
	_ = json.Unmarshal(body, &patch)
	o := a.objects[resource][key]
	if o == nil || o.meta()["resourceVersion"] != patch.meta()["resourceVersion"] {
		w.WriteHeader(http.StatusConflict)
		return
	}
	o["status"] = patch["status"]
	a.record(resource, key, "MODIFIED", o)
}

func (a *apiServer) watch(w http.ResponseWriter, r *http.Request, resource string, from int, expired bool) {
	if expired {
		fmt.Fprintln(w, `{"type": "ERROR", "object": {"status": "Failure", "reason": "Expired", "code": 410}}`)
		return
	}
	for {
		a.mu.Lock()
		history, changed := slices.Clone(a.history), a.changed
		a.mu.Unlock()
		for _, c := range history {
			if c.resource == resource && c.version > from {
				fmt.Fprintf(w, `{"type": %q, "object": %s}`+"\n", c.kind, c.text)
				from = c.version
			}
		}
		_ = http.NewResponseController(w).Flush()
		select {
		case <-changed:
		case <-r.Context().Done():
			return
		}
	}
}
