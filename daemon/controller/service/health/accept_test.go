package health

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// backends describes the backends of web.apps, in the order of their addresses.
func backends(env *fake.Env) string {
	var out []string
	for _, b := range env.View().Service("apps/web").Backends {
		switch {
		case b.Failed:
			out = append(out, "failed")
		case b.Draining:
			out = append(out, "draining")
		case !b.Ready:
			out = append(out, "out")
		case len(b.Closed) > 0:
			out = append(out, fmt.Sprint("not-port", b.Closed))
		default:
			out = append(out, "ready")
		}
	}
	return strings.Join(out, " ")
}

func webOf(probe *spec.Probe, ports ...uint16) state.Op {
	s := spec.Service{Namespace: "apps", Name: "web", Selector: map[string]string{"app": "web"}, Probe: probe}
	for i, p := range ports {
		s.Ports = append(s.Ports, spec.ServicePort{Name: fmt.Sprint("p", i), Protocol: "tcp", Port: p})
	}
	return state.Put(state.Cluster, state.KindService, s.Key(), s)
}

func webContainer(i int, c *state.Container) state.Endpoint {
	e := state.Endpoint{ID: fmt.Sprint("web", i), Namespace: "apps", Labels: map[string]string{"app": "web"}, Ready: true,
		Addrs: []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, byte(2 + i)})}, Container: c}
	if c != nil && c.Stopping {
		e.Why = "it has got its stop signal"
	}
	return e
}

func TestContainersAsBackends(t *testing.T) {
	accepts := func(ports ...uint16) *state.Container { return &state.Container{Unproven: true, Accepted: ports} }
	stops, tcp := &state.Container{Stopping: true}, &spec.Probe{Type: spec.CheckTCP}
	for name, c := range map[string]struct {
		first, second *state.Container
		probe         *spec.Probe
		result        *state.Health // of the second
		want          string
	}{
		"a new one is passed over":          {first: accepts(80, 81), second: accepts(), want: "ready out"},
		"for a workload that is not tried":  {second: accepts(), want: "ready out"},
		"port by port":                      {first: accepts(80, 81), second: accepts(80), want: "ready not-port[1]"},
		"not for a port that nobody has":    {first: accepts(80), second: accepts(80), want: "ready ready"},
		"not while all are new":             {first: accepts(), second: accepts(), want: "ready ready"},
		"not for one that stops":            {first: stops, second: accepts(), want: "draining ready"},
		"until its check has a result":      {second: accepts(80, 81), probe: tcp, want: "ready out"},
		"its check counts, not its ports":   {second: accepts(), probe: tcp, result: &state.Health{OK: true}, want: "ready ready"},
		"one that stops keeps its requests": {second: stops, probe: tcp, result: &state.Health{Why: "refused"}, want: "ready out"},
	} {
		t.Run(name, func(t *testing.T) {
			env := fake.New(t)
			env.Put(webOf(c.probe, 80, 81))
			env.Endpoint(webContainer(0, c.first))
			env.Endpoint(webContainer(1, c.second))
			if c.result != nil {
				env.Put(state.Put(state.Owner, state.KindHealth, "apps/web/web1", *c.result))
			}
			if got := backends(env); got != c.want {
				t.Errorf("%s, want %s", got, c.want)
			}
		})
	}
}

func TestNewBackendIsTakenIn(t *testing.T) {
	listen := func(addr string) uint16 {
		l, err := net.Listen("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l.Addr().(*net.TCPAddr).AddrPort().Port()
	}
	port := listen("127.0.0.2:0")
	env := fake.New(t)
	env.Put(webOf(nil, port))
	for i := range 2 {
		env.Endpoint(webContainer(i, &state.Container{Unproven: true}))
	}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- New(Options{Env: env.Env}).RunNewBackends(ctx) }()
	defer func() { stop(); <-done }()
	become := func(want string) {
		t.Helper()
		for deadline := time.Now().Add(20 * time.Second); backends(env) != want; time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("%s, want %s", backends(env), want)
			}
		}
	}
	become("ready out")
	listen(fmt.Sprint("127.0.0.3:", port))
	become("ready ready")
}

// On a starved host the kernel may complete a probe's handshake, so the test only requires that not all do.
func TestNewBackendSeesNoConnection(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	const probes = 5
	hc := New(Options{Env: fake.New(t).Env})
	for range probes {
		hc.await(t.Context(), awaited{addr: netip.MustParseAddrPort(l.Addr().String())})
	}
	last, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = last.Close() }()
	for range probes {
		c, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		_ = c.Close()
		if c.RemoteAddr().String() == last.LocalAddr().String() {
			return
		}
	}
	t.Error("the program has accepted a connection for each probe")
}
