package webroutes

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/ingress"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// site is a node whose service web has an open route by command, and the container app. All its backends respond with
// the header Remote-User.
type site struct {
	*fake.Env
	t       *testing.T
	routes  *Routes
	planner ingress.Planner
	started int64
}

func newSite(t *testing.T, open string, features ...state.Feature) *site {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	backend := &httptest.Server{Listener: ln, Config: &http.Server{Handler: http.HandlerFunc(
		func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header.Get("Remote-User")) })}}
	backend.Start()
	t.Cleanup(backend.Close)
	s := &site{Env: fake.New(t, features...), t: t}
	s.restart()
	s.Put(state.Put(state.Cluster, state.KindService, "default/web", spec.Service{Name: "web", Namespace: "default",
		Selector: map[string]string{state.LabelService: "web"},
		Ports:    []spec.ServicePort{{Protocol: "tcp", Port: 80, Target: uint16(ln.Addr().(*net.TCPAddr).Port)}}}))
	s.add(state.Cluster, open, func(*spec.IngressRoute) {})
	return s
}

func (s *site) restart() {
	s.routes = New(s.Env.Env)
	s.routes.LoginsFile = filepath.Join(s.Dir, "logins.json")
}

func (s *site) add(class state.Class, key string, set func(*spec.IngressRoute)) {
	r, err := spec.ParseIngress(key, "web")
	if err != nil {
		s.t.Fatal(err)
	}
	r.Source = map[state.Class]string{state.Cluster: spec.FromCommand, state.Owner: spec.FromNodefile}[class]
	set(&r)
	s.Put(state.Put(class, state.KindIngress, r.Key(), r))
}

// attach starts a container. Its ID is that of its Compose service with a number.
func (s *site) attach(id string, labels ...string) {
	all := pairs(append(labels, "service=web")...)
	maps.Copy(all, map[string]string{state.LabelComposeService: strings.TrimRight(id, "0123456789")})
	s.started++
	s.Endpoint(state.Endpoint{ID: id, Namespace: "default", Ready: true, Labels: all, Created: s.started,
		Addrs: []netip.Addr{netip.MustParseAddr("127.0.0.1")}})
}

func (s *site) start(id string, labels ...string) {
	s.attach(id, labels...)
	s.settle()
}

func (s *site) stop(id string) {
	s.Put(state.Del(state.Owner, state.KindEndpoint, id))
	s.settle()
}

func (s *site) settle() {
	for range 2 {
		if err := s.routes.declareLabels(s.t.Context()); err != nil {
			s.t.Fatal(err)
		}
	}
	s.planner.Plan(s.View()) // later plans must notice each change
}

// get sends a request with a forged Remote-User to a new ingress, which holds nothing back for earlier routes.
func (s *site) get(target string) *httptest.ResponseRecorder {
	server := ingress.New(ingress.Options{})
	ctx, stop := context.WithCancel(s.t.Context())
	done := make(chan error)
	go func() { done <- server.Run(ctx) }()
	defer func() { stop(); <-done }()
	server.Set(1, s.planner.Plan(s.View()))
	if err := server.Wait(ctx, 1); err != nil {
		s.t.Fatal(err)
	}
	r := httptest.NewRequest("GET", "http://"+target, nil)
	r.Header.Set("Remote-User", "forged")
	w := httptest.NewRecorder()
	server.ServeHTTP(w, r)
	return w
}

const password = "ingress-user=anna:" + hash

func withLogin(r *spec.IngressRoute) { r.Users = []string{"anna:" + hash} }

// TestUnknownStaysClosed: whatever befalls a protected route, the wider one serves none of its requests, and goes on
// serving its own.
func TestUnknownStaysClosed(t *testing.T) {
	layouts := []struct{ protected, open, closed, served string }{
		{"a.test/admin", "a.test", "a.test/admin/x", "a.test/shop"},
		{"a.test/admin", "a.test", "a.test/Admin;x", "a.test/shop"},
		{"admin.a.test", "*.a.test", "admin.a.test/", "www.a.test/"},
		{"admin.a.test", "/", "admin.a.test/", "www.a.test/"},
		{"admin.lan", "/", "admin.lan/", "www.a.test/"},
	}
	faults := map[string]func(s *site, key string){
		"invalid record": func(s *site, key string) {
			s.start("app")
			s.add(state.Owner, key, withLogin)
			s.Newer(s.Own(state.KindIngress, key), 16)
			s.planner = ingress.Planner{}
		},
		"held back": func(s *site, key string) {
			s.start("app")
			s.Peer(state.Node{Name: "old", Advertise: netip.MustParseAddr("192.0.2.2")}, s.Config)
			s.add(state.Owner, key, withLogin)
		},
		"missing service": func(s *site, key string) {
			s.start("app")
			s.add(state.Cluster, key, func(r *spec.IngressRoute) { withLogin(r); r.Service = "gone.default" })
		},
		"not written yet":     func(s *site, key string) { s.attach("app", "ingress="+key, password) },
		"unreadable password": func(s *site, key string) { s.start("app", "ingress="+key, "ingress-user=anna:plain") },
		"misspelt label":      func(s *site, key string) { s.start("app", "ingress="+key, "ingress-clients=192.0.2.0/24") },
		"error beside it": func(s *site, key string) {
			s.start("app", "ingress="+key, password, "ingress.b=b.test", "ingress-timeout.b=x")
		},
		"missing network":   func(s *site, key string) { s.start("app", "ingress="+key, password, "ingress-network=none") },
		"closed by Traefik": func(s *site, key string) { s.attach("app", "ingress-closed="+key) },
		"stopped": func(s *site, key string) {
			s.start("app")
			s.start("admin", "ingress="+key, password)
			s.stop("admin")
		},
		"stopped, and the daemon restarts": func(s *site, key string) {
			s.start("admin", "ingress="+key, password)
			s.start("app")
			s.stop("admin")
			s.restart()
			s.settle()
		},
		"being recreated": func(s *site, key string) {
			s.start("app1", "ingress="+key, password)
			s.stop("app1")
			s.attach("app2", "ingress="+key, password)
		},
	}
	usesLogin := state.NewFeature("logins", "`user`", func(r *spec.IngressRoute) bool { return len(r.Users) > 0 })
	for name, befall := range faults {
		for _, l := range layouts {
			t.Run(name+" "+l.closed, func(t *testing.T) {
				s := newSite(t, l.open, usesLogin)
				befall(s, l.protected)
				if got := s.get(l.closed).Code; got != http.StatusUnauthorized && got != http.StatusForbidden {
					t.Errorf("%s: %d, want a refusal", l.closed, got)
				}
				if got := s.get(l.served); got.Code != http.StatusOK {
					t.Errorf("%s: %d %s", l.served, got.Code, got.Body)
				}
			})
		}
	}
}

func TestAbsentRoutes(t *testing.T) {
	const admin = "ingress=a.test/admin"
	for name, tc := range map[string]struct {
		play func(*site)
		want int // for a.test/admin
	}{
		"an unreadable route with a login": {func(s *site) { s.start("app", "ingress=a.test/ad min", password) }, 403},
		"an unreadable open route":         {func(s *site) { s.start("app", "ingress=a.test/ad min") }, 200},
		"an error in an open route":        {func(s *site) { s.start("app", admin, "ingress-timeout=x") }, 200},
		"below an operator's allowlist": {func(s *site) {
			s.add(state.Cluster, "a.test", func(r *spec.IngressRoute) { r.Clients = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")} })
			s.start("app", admin, password)
		}, 403},
		"below the same login": {func(s *site) {
			s.add(state.Cluster, "a.test", withLogin)
			s.start("app", admin, password)
		}, 401},
		"a rollout removes the labels": {func(s *site) {
			s.start("app1", admin, password)
			s.start("app2")
			s.stop("app1")
		}, 200},
		"the container returns without them": {func(s *site) {
			s.start("app")
			s.start("admin1", admin, password)
			s.stop("admin1")
			s.start("admin2")
		}, 200},
		"a command replaces a kept route": {func(s *site) {
			s.start("app")
			s.start("admin", admin, password)
			s.stop("admin")
			if st := s.routes.KeptStatus(); len(st.Problems) != 1 {
				s.t.Errorf("status: %+v", st)
			}
			s.add(state.Cluster, "a.test/admin", func(*spec.IngressRoute) {})
			s.settle()
			if st := s.routes.KeptStatus(); len(st.Problems) != 0 {
				s.t.Errorf("status afterwards: %+v", st)
			}
		}, 200},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, "a.test")
			tc.play(s)
			if got := s.get("a.test/admin"); got.Code != tc.want {
				t.Errorf("%d %s, want %d", got.Code, got.Body, tc.want)
			}
		})
	}
}

// The open route goes on removing the headers of a login whose own route is not served.
func TestVouchedWhileNotServed(t *testing.T) {
	sso := []string{"ingress=a.test/admin", "ingress-forward-auth=sso.default/check", "ingress-auth-header=Remote-User"}
	for name, play := range map[string]func(*site){
		"an error in its labels": func(s *site) { s.start("app", append(sso, "ingress-timeout=x")...) },
		"its middleware has stopped, and the daemon restarts": func(s *site) {
			s.start("app", sso...)
			s.start("app", "ingress-closed=a.test/admin")
			s.restart()
			s.settle()
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, "a.test")
			play(s)
			if got := s.get("a.test/"); got.Code != http.StatusOK || got.Body.Len() > 0 {
				t.Errorf("%d, and the backend got Remote-User: %s", got.Code, got.Body)
			}
		})
	}
}
