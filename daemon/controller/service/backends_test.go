package service

import (
	"context"
	"iter"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// withBackends makes a node with service web.apps and two endpoints behind it.
//
// IP plan: endpoints 10.244.0.2 and 10.244.0.3, explicit backends 192.0.2.0/24.
func withBackends(t *testing.T) (*fake.Env, *Services) {
	t.Helper()
	env, ss := newServices(t)
	svc := fake.Web("")
	svc.Selector = map[string]string{"app": "web"}
	if _, err := ss.Add(t.Context(), svc); err != nil {
		t.Fatal(err)
	}
	for i, name := range []string{"web-1", "web-2"} {
		env.Put(state.Put(state.Owner, state.KindEndpoint, "apps."+name, state.Endpoint{
			ID: "apps." + name, Network: "pods", Namespace: "apps", Name: name, Labels: map[string]string{"app": "web"}, Ready: true,
			Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, 244, 0, byte(2 + i)})},
		}))
	}
	return env, ss
}

// backend is ADDR[:PORT][=WEIGHT].
func backend(text string) spec.Backend {
	b, err := spec.ParseBackend(text)
	if err != nil {
		panic(err)
	}
	return b
}

// look is the backend of web.apps with an address.
func look(t *testing.T, ss *Services, addr string) api.ServiceBackend {
	t.Helper()
	s, err := ss.Show(t.Context(), "web.apps", false)
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range s.Backends {
		if b.Addr.String() == addr {
			return b
		}
	}
	return api.ServiceBackend{}
}

func TestBackendIsARecordOfItsOwn(t *testing.T) {
	_, ss := withBackends(t)
	for _, b := range []api.BackendChange{{Backend: backend("192.0.2.7:80=3")}, {Backend: backend("192.0.2.8")}} {
		b.Service = "web.apps"
		if _, err := ss.ChangeBackend(t.Context(), b); err != nil {
			t.Fatal(err)
		}
	}
	if b := look(t, ss, "192.0.2.7"); b.Weight != 3 || b.Port != 80 || !b.Ready {
		t.Errorf("got %+v", b)
	}
	if _, err := ss.ChangeBackend(t.Context(), api.BackendChange{Service: "web.apps", Backend: backend("192.0.2.7:80"), Remove: true}); err != nil {
		t.Fatal(err)
	}
	if look(t, ss, "192.0.2.7").Addr.IsValid() || !look(t, ss, "192.0.2.8").Addr.IsValid() {
		t.Error("the wrong backend went")
	}
	for name, c := range map[string]struct {
		q    api.BackendChange
		want string
	}{
		"not there":     {api.BackendChange{Service: "web.apps", Backend: backend("192.0.2.7:80"), Remove: true}, api.CodeNotFound},
		"an endpoint":   {api.BackendChange{Service: "web.apps", Backend: backend("10.244.0.2"), Remove: true}, api.CodeNotFound},
		"no service":    {api.BackendChange{Service: "db.apps", Backend: backend("192.0.2.7")}, api.CodeNotFound},
		"not address":   {api.BackendChange{Service: "web.apps"}, api.CodeInvalid},
		"heavy":         {api.BackendChange{Service: "web.apps", Backend: spec.Backend{Addr: netip.MustParseAddr("192.0.2.7"), Weight: 257}}, api.CodeInvalid},
		"wrong service": {api.BackendChange{Service: "web", Backend: backend("192.0.2.7")}, api.CodeNotFound},
	} {
		if _, err := ss.ChangeBackend(t.Context(), c.q); fake.Code(err) != c.want {
			t.Errorf("%s: %v, want code %s", name, err, c.want)
		}
	}
}

func TestWeightAndDrain(t *testing.T) {
	env, ss := withBackends(t)
	num := func(w int) *int { return &w }
	flag := func(b bool) *bool { return &b }
	admin := func(q api.AdminRequest) {
		t.Helper()
		q.Service = "web.apps"
		if _, err := ss.Administer(t.Context(), q); err != nil {
			t.Fatal(err)
		}
	}
	start := time.Now()
	admin(api.AdminRequest{Backend: "web-1", Weight: num(99)})
	admin(api.AdminRequest{Backend: "10.244.0.2", Drain: flag(true), Deadline: spec.Duration(time.Minute)})
	b := look(t, ss, "10.244.0.2")
	if b.Weight != 99 || b.Ready || !b.Draining || b.Failed || b.Why != "draining" || b.Until < spec.TimeOf(start)+60 {
		t.Errorf("draining: %+v", b)
	}
	sn := env.Store.Snapshot()
	if ops := ss.endDrains(sn, start.Add(50*time.Second)); len(ops) != 0 {
		t.Errorf("ended early: %v", ops)
	}
	env.Put(unchanged(sn, env.Store.Snapshot(), ss.endDrains(sn, start.Add(62*time.Second)))...)
	if b := look(t, ss, "10.244.0.2"); !b.Failed || b.Ready || b.Why != "drained" {
		t.Errorf("after the deadline: %+v", b)
	}
	if ops := ss.endDrains(env.Store.Snapshot(), start.Add(time.Hour)); len(ops) != 0 {
		t.Errorf("ended twice: %v", ops)
	}
	admin(api.AdminRequest{Backend: "apps.web-1", Drain: flag(false)})
	if b := look(t, ss, "10.244.0.2"); !b.Ready || b.Weight != 99 || b.Draining {
		t.Errorf("taken in again: %+v", b)
	}
	admin(api.AdminRequest{Backend: "web-1", Weight: num(0)})
	for rec := range state.All[state.Admin](env.Store.Snapshot()) {
		t.Errorf("%s is left of it all", rec.ID)
	}
	for name, c := range map[string]struct {
		q    api.AdminRequest
		want string
	}{
		"no change requested": {api.AdminRequest{Service: "web.apps", Backend: "web-1"}, api.CodeInvalid},
		"no backend":          {api.AdminRequest{Service: "web.apps", Backend: "web-3", Weight: num(1)}, api.CodeNotFound},
		"empty":               {api.AdminRequest{Service: "web.apps", Weight: num(1)}, api.CodeNotFound},
		"too heavy":           {api.AdminRequest{Service: "web.apps", Backend: "web-1", Weight: num(257)}, api.CodeInvalid},
		"lone deadline":       {api.AdminRequest{Service: "web.apps", Backend: "web-1", Weight: num(1), Deadline: spec.Duration(5 * time.Second)}, api.CodeInvalid},
	} {
		if _, err := ss.Administer(t.Context(), c.q); fake.Code(err) != c.want {
			t.Errorf("%s: %v, want code %s", name, err, c.want)
		}
	}
}

// A deadline that was moved while the end of the old one was being worked out
// is not ended.
func TestDrainIsNotEndedBehindTheOperatorsBack(t *testing.T) {
	env, ss := withBackends(t)
	drain := true
	q := api.AdminRequest{Service: "web.apps", Backend: "web-1", Drain: &drain, Deadline: spec.Duration(time.Second)}
	if _, err := ss.Administer(t.Context(), q); err != nil {
		t.Fatal(err)
	}
	sn := env.Store.Snapshot()
	ops := ss.endDrains(sn, time.Now().Add(time.Minute))
	q.Deadline = spec.Duration(time.Hour)
	if _, err := ss.Administer(t.Context(), q); err != nil {
		t.Fatal(err)
	}
	if len(ops) != 1 || len(unchanged(sn, env.Store.Snapshot(), ops)) != 0 {
		t.Errorf("%d ops, %v of them on unchanged records", len(ops), unchanged(sn, env.Store.Snapshot(), ops))
	}
}

func TestSettingsOfAGoneBackendAreRemoved(t *testing.T) {
	env, ss := withBackends(t)
	weight := 5
	if _, err := ss.Administer(t.Context(), api.AdminRequest{Service: "web.apps", Backend: "web-1", Weight: &weight}); err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	if ops := ss.orphanOps(env.Store.Snapshot(), start, true); len(ops) != 0 {
		t.Errorf("of one that is there: %v", ops)
	}
	env.Put(state.Del(state.Owner, state.KindEndpoint, "apps.web-1"))
	if ops := ss.orphanOps(env.Store.Snapshot(), start, true); len(ops) != 0 {
		t.Errorf("at once: %v", ops)
	}
	ops := ss.orphanOps(env.Store.Snapshot(), start.Add(backendRest), true)
	if len(ops) != 1 || ops[0].Kind != state.KindAdmin || !ops[0].Delete {
		t.Fatalf("after %s: %v", backendRest, ops)
	}
	env.Put(ops...)
	if ss.orphanOps(env.Store.Snapshot(), start.Add(time.Hour), true); len(ss.orphans) != 0 {
		t.Errorf("remembered for ever: %v", ss.orphans)
	}
}

func TestCountFlows(t *testing.T) {
	a, at := netip.MustParseAddr, netip.MustParseAddrPort
	s := &state.ServiceView{
		VIP: a("10.96.0.20"), VIP6: a("fd00:10:96::14"),
		Service: spec.Service{Addresses: []netip.Addr{a("198.51.100.7")}, Ports: []spec.ServicePort{
			{Protocol: "tcp", Port: 80, NodePort: 30080}, {Protocol: "udp", Port: 6000, Last: 6010, Target: 7000},
		}},
		Backends: []state.BackendOf{{Key: "one", Addr: a("10.244.0.2"), Targets: []uint16{8080, 7000}}, {Key: "two", Addr: a("10.244.0.3"), Targets: []uint16{8080, 0}},
			{Key: "one", Addr: a("fd00:10:244::2"), Targets: []uint16{8080, 7000}}},
	}
	flow := func(proto uint8, dest, target string) Flow {
		return Flow{Proto: proto, Dest: at(dest), Target: at(target)}
	}
	got := countFlows(s, slices.Values([]Flow{
		flow(6, "10.96.0.20:80", "10.244.0.2:8080"),
		flow(6, "198.51.100.7:80", "10.244.0.2:8080"),
		flow(6, "192.0.2.1:30080", "10.244.0.2:8080"),
		flow(17, "10.96.0.20:6003", "10.244.0.2:7003"),
		flow(6, "10.96.0.20:80", "10.244.0.3:8080"),
		flow(6, "[fd00:10:96::14]:80", "[fd00:10:244::2]:8080"),
		// Not this service's:
		flow(6, "[fd00:10:96::15]:80", "[fd00:10:244::2]:8080"),
		flow(17, "10.96.0.20:80", "10.244.0.2:8080"),
		flow(6, "10.96.0.21:80", "10.244.0.2:8080"),
		flow(6, "10.96.0.20:81", "10.244.0.2:8080"),
		flow(17, "10.96.0.20:6011", "10.244.0.2:7011"),
		flow(17, "10.96.0.20:6003", "10.244.0.3:7003"),
		flow(6, "10.96.0.20:80", "10.244.0.9:8080"),
	}))
	if d := cmp.Diff(map[string]int{"one": 5, "two": 1}, got); d != "" {
		t.Errorf("-want +got:\n%s", d)
	}
	ss := New(Options{
		Flows: func() (iter.Seq[Flow], error) {
			return slices.Values([]Flow{flow(6, "10.96.0.20:80", "10.244.0.2:8080")}), nil
		},
		Requests: func(string) (map[netip.Addr]int, error) {
			return map[netip.Addr]int{a("10.244.0.2"): 2, a("10.244.0.9"): 1}, nil
		},
	})
	here, err := ss.ConnsHere(state.NewView(state.View{}, nil, []*state.ServiceView{s}), s.Key())
	if d := cmp.Diff(map[string]int{"one": 3}, here); d != "" || err != nil {
		t.Errorf("with web requests: %v, -want +got:\n%s", err, d)
	}
}

// A node without drains that have a deadline does not look at the time. One that comes later is ended all the same.
func TestRunDrains(t *testing.T) {
	_, ss := withBackends(t)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- ss.RunDrains(ctx) }()
	drain := true
	q := api.AdminRequest{Service: "web.apps", Backend: "web-1", Drain: &drain, Deadline: spec.Duration(time.Second)}
	if _, err := ss.Administer(t.Context(), q); err != nil {
		t.Fatal(err)
	}
	for began := time.Now(); look(t, ss, "10.244.0.2").Why != "drained"; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatal("the drain does not end")
		}
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
