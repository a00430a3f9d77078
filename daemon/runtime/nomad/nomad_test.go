package nomad

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// An allocation is a ready backend only between its start and the order to stop.
func TestLifeOfAnAllocation(t *testing.T) {
	a := newAgent(t)
	a.start()
	a.place("web", "default", func(x *alloc) { x.ClientStatus = "pending" })
	a.until(a.backends, "web: web (Nomad is starting it)$")
	a.place("web", "default", func(x *alloc) { x.ClientStatus = "running" })
	a.until(a.backends, "web: web$")
	a.register("web")
	a.until(a.backends, "web: web (Nomad has removed its services)$")
	a.register("web", "web", "admin")
	a.until(a.backends, "web: admin web$")
	a.until(a.status, "ok node n1$")

	t.Log("the list alone takes it out")
	a.change(func() { a.broken["/v1/allocation/{id}"] = true })
	a.place("web", "default", func(x *alloc) { x.DesiredStatus = "stop" })
	a.until(a.backends, "web: admin web (Nomad is stopping it)$")
	a.change(func() { clear(a.broken) })
	a.place("web", "default", func(x *alloc) { x.ClientStatus = "complete" })
	a.until(a.backends, "$")
}

// An endpoint of the CNI plugin keeps its name and its labels, and is never detached.
func TestEndpointOfThePlugin(t *testing.T) {
	a := newAgent(t)
	a.env.Endpoint(state.Endpoint{ID: "db/eth0", Kind: state.EndpointCNI, Name: "g-db", Namespace: "apps",
		Addrs:  []netip.Addr{netip.MustParseAddr("10.244.0.2")},
		Labels: map[string]string{"nomad.job": "db", "nodenet.io/service.old": "old"}})
	a.place("db", "apps", nil)
	a.start()
	a.until(a.backends, "db/eth0: db$")
	a.change(func() { a.index++; delete(a.allocs, "db") })
	a.until(a.backends, "db/eth0: db (Nomad has removed its services)$")
	if e := a.endpoint("db"); e.FullName() != "g-db.apps" || e.Labels["nomad.job"] != "db" {
		t.Errorf("endpoint %+v", e)
	}
}

// An allocation is pending until Nomad has said which services it has, or that it has none.
func TestLabelsOfServicesFollow(t *testing.T) {
	a := newAgent(t)
	for _, id := range []string{"db", "batch"} {
		labels := map[string]string{"nomad.job": id}
		if !a.LabelsFollow(&spec.Attachment{Kind: state.EndpointCNI, Labels: labels}) {
			t.Errorf("%s would be open until it has its services", id)
		}
		a.env.Endpoint(state.Endpoint{ID: id + "/eth0", Kind: state.EndpointCNI, Name: id, Namespace: "default",
			Labels: labels, Container: &state.Container{Pending: true}})
	}
	a.place("db", "default", nil)
	a.place("batch", "default", func(x *alloc) { x.block, x.services = `"Provider": "consul"`, nil })
	a.start()
	a.until(func() string { return fmt.Sprint(a.endpoint("db").Pending(), a.endpoint("batch").Pending()) }, "false false$")
}

// While a request fails, status says so and nothing is lost. Afterwards no event is needed.
func TestErrorIsNoAbsence(t *testing.T) {
	for _, request := range []string{"/v1/agent/self", "/v1/node/n1/allocations", "/v1/event/stream", "/v1/allocation/{id}",
		"/v1/allocation/{id}/services"} {
		t.Run(request, func(t *testing.T) {
			a := newAgent(t)
			a.place("old", "default", nil)
			a.start()
			a.until(a.backends, "old: old$")
			a.change(func() { a.broken[request] = true })
			a.srv.CloseClientConnections()
			a.place("old", "default", nil)
			a.place("new", "default", nil)
			a.until(a.status, `Nomad responds "No cluster leader"`)
			a.until(a.status, "FAIL")
			if e := a.endpoint("old"); e == nil || !hasServices(e.Labels) || e.Why != "" {
				t.Errorf("during the error: %s", a.backends())
			}
			a.change(func() { clear(a.broken) })
			a.until(a.backends, "new: new; old: old$")
			a.until(a.status, "ok node n1$")
		})
	}
}

// The event of a stop takes an allocation out of its services, without a further request.
func TestEventOfAStop(t *testing.T) {
	a := newAgent(t)
	a.place("web", "default", nil)
	a.start()
	a.until(a.backends, "web: web$")
	a.until(func() string { // again and again, because the stream may not have begun
		a.change(func() {
			stopped := *a.allocs["web"]
			stopped.DesiredStatus = "stop"
			a.events = append(a.events, &stopped)
		})
		return a.backends()
	}, "web: web (Nomad is stopping it)$")
}

func TestLostEvent(t *testing.T) {
	a := newAgent(t)
	a.pauses.all = 5 * time.Millisecond
	a.place("web", "default", nil)
	a.start()
	a.until(a.backends, "web: web$")
	a.change(func() { a.allocs["web"].services = []string{"shop"} })
	a.until(a.backends, "web: shop$")
}

func TestNamespaces(t *testing.T) {
	a := newAgent(t)
	a.denied["default"] = true
	a.place("secret", "default", nil)
	a.start()
	a.until(a.status, "ok node n1$")

	t.Log("one that is made later has events, with a token that is not for all")
	a.place("web", "shop", nil)
	a.until(a.backends, "web: web$")
	a.register("web", "cart")
	a.until(a.backends, "web: cart$")
	a.until(a.status, "ok node n1$")

	t.Log("the token loses it, and Nomad says that it does not know the allocation")
	a.change(func() { a.index++; a.denied["shop"] = true })
	a.until(a.status, `jobs of namespace shop: Nomad responds "Permission denied": give nodenet a token`)
	a.until(a.backends, "web: cart$")
}

func TestResultsOfChecks(t *testing.T) {
	a := newAgent(t)
	a.place("web", "default", func(x *alloc) {
		x.block, x.failing = `"Name": "${NOMAD_JOB_NAME}", "Checks": [{"Type": "tcp"}]`, "web"
	})
	a.start()
	a.until(a.backends, `web: web (Nomad's check "up" does not pass)$`)
	a.change(func() { a.allocs["web"].failing = "" })
	a.until(a.backends, "web: web$")

	t.Log("a failing service does not take the others with it")
	a.change(func() { a.allocs["web"].failing = "admin" })
	a.register("web", "shop", "admin")
	a.until(a.backends, "web: shop$")

	a.change(func() { a.broken["/v1/client/allocation/{id}/checks"] = true })
	a.until(a.status, "read results of checks")
	a.until(a.backends, "web: shop$")
}

func TestFaultsOfTheConnection(t *testing.T) {
	tls := httptest.NewTLSServer(http.NotFoundHandler())
	defer tls.Close()
	page := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte("<html>")) }))
	defer page.Close()
	for want, env := range map[string]map[string]string{
		"certificate signed by unknown authority": {"NOMAD_ADDR": tls.URL},
		"response of Nomad to /v1/agent/self":     {"NOMAD_ADDR": page.URL},
		"no such file":                            {"NOMAD_ADDR": "unix://" + t.TempDir() + "/none"},
		"NOMAD_CACERT":                            {"NOMAD_CACERT": t.TempDir() + "/none"},
		"no program of root listens":              {"NOMAD_TOKEN": "secret"},
	} {
		t.Run(want, func(t *testing.T) {
			a := newAgent(t)
			a.Getenv = func(name string) string { return env[name] }
			a.IsRoots = func(uint16) bool { return env["NOMAD_ADDR"] != "" }
			a.start()
			a.until(a.status, want)
			a.until(a.status, "FAIL")
		})
	}
}

// TestIsSafe: anybody can listen on a port of this host while Nomad is down.
func TestIsSafe(t *testing.T) {
	for addr, want := range map[string]bool{
		"": false, "http://127.0.0.1:4646": false, "http://[::1]:4646": false, "http://localhost:4646": false, "https://127.0.0.1:4646": true,
		"http://192.0.2.1:4646": true, "unix:///run/nomad.sock": true,
	} {
		c, err := newClient(func(name string) string { return map[string]string{"NOMAD_ADDR": addr}[name] },
			func(uint16) bool { return false })
		if err != nil {
			t.Fatal(err)
		}
		if got := c.isSafe(); got != want {
			t.Errorf("%q: %t, want %t", addr, got, want)
		}
	}
}

// In a rollout, the old and the new allocation may have the address of one server.
func TestTwoBackendsOnOneServer(t *testing.T) {
	env, web := fake.New(t), fake.Web("10.96.0.20")
	web.Ports = []spec.ServicePort{{Protocol: "tcp", Port: 80, TargetName: "http"}}
	web.Selector = map[string]string{"app": "web"}
	env.Put(state.Put(state.Owner, state.KindService, web.Key(), web))
	for id, port := range map[string]uint16{"old": 20001, "new": 20002} {
		env.Endpoint(state.Endpoint{ID: id, Kind: state.EndpointNomad, Mode: spec.ModeHost, Namespace: web.Namespace,
			Labels: web.Selector, Ready: true, Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")},
			Ports: []spec.Port{{Name: "http", Protocol: "tcp", Port: port}}})
	}
	if backends := env.View().Service(web.Key()).Backends; len(backends) != 2 {
		t.Errorf("backends %+v, want both", backends)
	}
}
