package docker

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
)

func (d *dockerd) serveContainers(reply func(string, func(*http.Request) (any, int))) {
	reply("GET /containers/json", func(r *http.Request) (any, int) {
		if d.noList {
			return map[string]string{"message": "no list"}, 500
		}
		if len(d.stopped) > 0 && r.FormValue("all") == "true" {
			return d.listStopped(), 200
		}
		if d.web == nil || d.web.State.Status != "running" && r.FormValue("all") != "true" {
			return []listed{}, 200
		}
		return []listed{{ID: d.web.ID}}, 200
	})
	d.serveStopped(reply)
	reply("GET /v5.0.0/libpod/containers/{id}/json", func(r *http.Request) (any, int) {
		return json.RawMessage(d.stopped[r.PathValue("id")]), 200
	})
	reply("GET /containers/{id}/json", func(r *http.Request) (any, int) {
		switch text := d.stopped[r.PathValue("id")]; {
		case text != "":
			return json.RawMessage(text), 200
		case d.broken:
			return map[string]string{"message": "RWLayer is unexpectedly nil"}, 500
		case d.web == nil:
			return map[string]string{"message": "no such container"}, 404
		}
		return d.web, 200
	})
}

// with changes what Docker has.
func (d *dockerd) with(change func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	change()
}

// tells sends an event about the container.
func (d *dockerd) tells(action string, attributes map[string]string) {
	e := event{Type: "container", Action: action}
	e.Actor.ID, e.Actor.Attributes = "c1", attributes
	d.events <- e
}

func webContainer(t *testing.T) *container {
	var c container
	if err := json.Unmarshal([]byte(`{"Id": "c1", "Name": "/shop_web_1", "State": {"Pid": 1, "Status": "running"},
		"Config": {"Hostname": "front", "StopSignal": "SIGQUIT",
			"Labels": {"nodenet.io/service": "web:80", "org.opencontainers.image.title": "nginx"}},
		"NetworkSettings": {"SandboxID": "0123456789abcdef", "Networks": {
			"pods": {"Aliases": ["web", "c1", "www.shop.test"]}, "bridge": {"Aliases": ["elsewhere"]}}}}`), &c); err != nil {
		t.Fatal(err)
	}
	return &c
}

// joinWeb connects the container of webContainer, as dockerd does before it runs.
func (n *node) joinWeb() {
	n.call("IpamDriver.RequestAddress", `{"PoolID": "10.244.0.0/16", "Options": {"com.docker.network.endpoint.macaddress": "02:42:00:00:00:01"}}`)
	n.call("NetworkDriver.CreateEndpoint", `{"EndpointID": "e1", "Interface": {"Address": "10.244.0.2/24", "MacAddress": "02:42:00:00:00:01"}}`)
	n.call("NetworkDriver.Join", `{"EndpointID": "e1", "SandboxKey": "/s/0123456789ab"}`)
}

// webIs waits until the container has an endpoint that fits.
func (n *node) webIs(what string, fits func(*state.Endpoint) bool) *state.Endpoint {
	n.t.Helper()
	var list []*state.Endpoint
	eventually(n.t, func() error {
		if list = n.containers.attached(); len(list) != 1 || !fits(list[0]) {
			text, _ := json.Marshal(list)
			return fmt.Errorf("want a container that is %s: %s", what, text)
		}
		return nil
	})
	return list[0]
}

func (n *node) webWaits(why string) *state.Endpoint {
	n.t.Helper()
	return n.webIs("waiting because "+why, func(e *state.Endpoint) bool { return e.Name != "" && e.Why == why })
}

func (n *node) statusHas(text string) {
	n.t.Helper()
	eventually(n.t, func() error {
		if s, ok := n.Status(); !ok || !strings.Contains(s.Line().Detail, text) {
			return fmt.Errorf("no %q in status: %+v", text, s)
		}
		return nil
	})
}

// Names, labels and state come from Docker once a container runs.
func TestDescription(t *testing.T) {
	n := newNode(t)
	d := n.startDocker()
	n.joinWeb()
	n.webIs("pending", (*state.Endpoint).Pending)
	d.with(func() { d.web = webContainer(t) })
	d.tells("start", nil)
	e := n.webWaits("")
	want := *e
	want.Name, want.Aliases, want.IfName = "shop-web-1", []string{"front", "web", "www-shop-test"}, "eth0"
	want.Labels = map[string]string{"nodenet.io/service": "web", "nodenet.io/service-port": "80"}
	want.Container = &state.Container{Names: []string{"shop_web_1", "front", "c1", "web", "www.shop.test"},
		Unproven: true, Netns: "/proc/1/ns/net", Resolver: &state.ContainerResolver{Networks: []string{"bridge"}}}
	if diff := cmp.Diff(want.Container, e.Container, cmpopts.EquateEmpty()); diff != "" ||
		e.Name != want.Name || e.IfName != want.IfName || !slices.Equal(e.Aliases, want.Aliases) || !cmp.Equal(e.Labels, want.Labels) {
		t.Errorf("%+v\n%s", e, diff)
	}

	t.Log("paused")
	d.with(func() { d.web.State.Paused = true })
	d.tells("pause", nil)
	n.webWaits("it is paused")
	d.with(func() { d.web.State.Paused, d.web.State.Health = false, &struct{ Status string }{"starting"} })
	d.tells("unpause", nil)
	n.webWaits("its health check says starting")

	t.Log("HUP is no stop signal")
	d.tells("kill", map[string]string{"signal": "1"})
	d.with(func() { d.web.State.Health.Status = "healthy" })
	d.tells("health_status: healthy", nil)
	if n.webWaits("").Unproven() {
		t.Error("its ports are tried although it has a health check")
	}

	t.Log("the stop signal counts while Docker answers no requests")
	d.with(func() { d.broken = true })
	d.tells("kill", map[string]string{"signal": "3"})
	if !n.webWaits("it has got its stop signal").Container.Stopping {
		t.Error("it does not drain")
	}

	t.Log("it runs on")
	d.with(func() { d.broken = false })
	n.containers.mu.Lock()
	n.containers.known["c1"].signals[unix.SIGQUIT] = time.Now().Add(-time.Minute)
	n.containers.mu.Unlock()
	reconcile.Wake(n.containers.wake)
	if !n.webWaits("").Unproven() {
		t.Error("it is used again before its ports have accepted a connection")
	}
}

// Labels arrive without an event, and after errors.
func TestEventsAreHints(t *testing.T) {
	n := newNode(t)
	d := n.startDocker()
	d.with(func() { d.web, d.broken = webContainer(t), true })
	n.joinWeb()
	n.statusHas("RWLayer is unexpectedly nil")
	d.with(func() { d.broken = false })
	n.webIs("described", func(e *state.Endpoint) bool { return !e.Pending() && e.Name == "shop-web-1" })
}

func TestContainerWithoutAPI(t *testing.T) {
	n := newNode(t)
	n.joinWeb()
	unmarked := *n.webIs("closed", (*state.Endpoint).Pending)
	n.statusHas("labels and health of containers cannot be read")

	t.Log("one that lacks the mark gets it")
	unmarked.Container = nil
	n.env.Endpoint(unmarked)
	n = n.restart()
	n.webIs("closed", (*state.Endpoint).Pending)

	t.Log("one that was described does not, although it has no labels")
	unmarked.Container = &state.Container{Netns: "/proc/7/ns/net"}
	n.env.Endpoint(unmarked)
	if ops := n.containers.markUnread(n.env.Store.Snapshot()); len(ops) > 0 {
		t.Errorf("marked: %+v", ops)
	}
}

// A container is detached only when Docker says that it does not run.
func TestErrorIsNoAbsence(t *testing.T) {
	n := newNode(t)
	n.joinWeb()
	old := *n.webIs("attached", func(*state.Endpoint) bool { return true })
	d := n.startDocker()
	d.with(func() { d.web, d.broken = webContainer(t), true })
	old.Created -= 3600
	n.env.Endpoint(old)
	for _, c := range []struct {
		what   string
		change func()
		fails  bool
	}{
		{what: "inspect fails", change: func() {}, fails: true},
		{what: "it is starting, and inspect fails", change: func() { d.web.State.Status = "created" }, fails: true},
		{what: "it has started since the list was made", change: func() { d.broken = false }},
	} {
		d.with(c.change)
		if err := n.readAll(t.Context()); (err != nil) != c.fails || len(n.containers.attached()) != 1 {
			t.Fatalf("%s: error %v, endpoints %v", c.what, err, n.containers.attached())
		}
	}
	d.with(func() { d.web.State.Status, d.web.State.Pid = "exited", 0 })
	reconcile.Wake(n.containers.wake)
	eventually(t, func() error {
		if len(n.containers.attached()) > 0 {
			return errors.New("a container that has ended is still attached")
		}
		return nil
	})
}

func TestParseSignal(t *testing.T) {
	for text, want := range map[string]unix.Signal{"3": 3, "quit": 3, "SIGWINCH": 28, "SIGRTMIN+3": 37, "RTMAX-1": 63,
		"RTMIN": 34, "nonsense": 0} {
		if got := parseSignal(text); got != want {
			t.Errorf("%s is %d, want %d", text, got, want)
		}
	}
}
