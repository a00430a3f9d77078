package webroutes

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// loginRig is a node whose container in the namespace proxy has a route with a login.
type loginRig struct {
	*fake.Env
	t      *testing.T
	routes *Routes
	now    time.Time
}

func newLoginRig(t *testing.T) *loginRig {
	r := &loginRig{Env: fake.New(t), t: t, now: time.Unix(1e9, 0)}
	r.Now = func() time.Time { return r.now }
	r.restart()
	return r
}

func (r *loginRig) restart() {
	r.routes = New(r.Env.Env)
	r.routes.LoginsFile = filepath.Join(r.Dir, "logins.json")
}

// stored is the record that an earlier version writes for the short name.
func stored() state.Op {
	return state.Put(state.Owner, state.KindIngress, "a.test", spec.IngressRoute{Host: "a.test", Path: "/",
		Service: "app.proxy", Source: spec.FromLabel, ForwardAuth: spec.AuthService{Service: "login.default", Path: "/v1.0"}})
}

// step changes something, and lets the controller run until it has seen its own writes.
func (r *loginRig) step(step string) {
	peer := state.Node{Name: "peer", Advertise: netip.MustParseAddr("192.0.2.2")}
	switch verb, arg, _ := strings.Cut(step, " "); verb {
	case "add":
		r.Put(state.Put(state.Cluster, state.KindService, arg+"/login", spec.Service{Name: "login", Namespace: arg,
			Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}))
	case "remove":
		r.Put(state.Del(state.Cluster, state.KindService, arg+"/login"))
	case "upgrade":
		r.Put(stored())
		if arg == "" {
			return
		}
	case "start":
		r.Endpoint(state.Endpoint{ID: "a", Namespace: "proxy", Addrs: []netip.Addr{netip.MustParseAddr("10.244.0.2")},
			Labels: pairs("service=app", "ingress=a.test", "ingress-forward-auth="+arg+"/v1.0")})
	case "stop":
		r.Put(state.Del(state.Owner, state.KindEndpoint, "a"))
	case "restart":
		r.restart()
	case "week":
		r.now = r.now.Add(loginLife)
	case "replica":
		peer.Features = state.Features()
		r.Peer(peer, r.Config, stored())
	}
	for range 2 {
		if err := r.routes.declareLabels(r.t.Context()); err != nil {
			r.t.Fatal(err)
		}
	}
}

func (r *loginRig) own() *spec.IngressRoute {
	route, _ := state.Lookup[spec.IngressRoute](r.Store.Snapshot(), r.Own(state.KindIngress, "a.test"))
	return route
}

func TestShortLoginName(t *testing.T) {
	for _, tc := range []struct{ what, steps, want string }{
		{"own namespace", "add proxy, start login", "proxy"},
		{"it starts later", "start login, restart, add proxy", "proxy"},
		{"the default one starts later", "start login, add default", "default"},
		{"both exist", "add proxy, add default, start login", "default"},
		{"a full name", "add proxy, start login.default", "default"},
		{"upgrade", "add proxy, upgrade, start login", "default"},
		{"upgrade while the container is down", "add proxy, upgrade alone, start login", "default"},
		{"another appears", "add proxy, start login, add default", "proxy"},
		{"another appears during its restart", "add proxy, start login, remove proxy, add default", "proxy"},
		{"the default one restarts", "add default, start login, add proxy, remove default", "default"},
		{"redeploy", "add proxy, start login, stop, add default, start login", "proxy"},
		{"reboot", "add default, add proxy, start login, stop, remove default, restart, start login", "default"},
		{"a replica on another node", "add proxy, replica, start login", "default"},
		{"the label changes", "add default, add proxy, start login, start login.proxy", "proxy"},
		{"a new route after a week", "add proxy, start login, stop, add default, week, start login", "default"},
	} {
		r := newLoginRig(t)
		for step := range strings.SplitSeq(tc.steps, ", ") {
			r.step(step)
		}
		if got := r.own().ForwardAuth.Service; got != "login."+tc.want {
			t.Errorf("%s: the login service is %s, want login.%s", tc.what, got, tc.want)
		}
	}
}

// TestDamagedLogins: a route whose choice may be in an unreadable file is closed until that is removed.
func TestDamagedLogins(t *testing.T) {
	r := newLoginRig(t)
	for _, step := range []string{"add proxy", "start login", "stop"} {
		r.step(step)
	}
	if err := os.WriteFile(r.routes.LoginsFile, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	r.restart()
	r.Endpoint(state.Endpoint{ID: "a", Namespace: "proxy", Addrs: []netip.Addr{netip.MustParseAddr("10.244.0.2")},
		Labels: pairs("service=app", "ingress=a.test", "ingress-forward-auth=login/")})
	err := r.routes.declareLabels(t.Context())
	if err == nil || r.own().Service != state.ClosedService || !r.routes.LoginsStatus().Failed() {
		t.Errorf("route %+v, error %v", r.own(), err)
	}
	if err := os.Remove(r.routes.LoginsFile); err != nil {
		t.Fatal(err)
	}
	r.step("")
	if r.own().ForwardAuth.Service != "login.proxy" || r.routes.LoginsStatus().Failed() {
		t.Errorf("without the file: %+v", r.own())
	}
}
