package floating

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"nodenet/config"
	"nodenet/internal/health"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/lb/announce"
	"nodenet/spec"
	"nodenet/test/harness/fake"
	"nodenet/test/harness/report"
)

// TestRecord: the record follows three checks in a row, and a restart finds it as it was.
func TestRecord(t *testing.T) {
	shared := netip.MustParseAddr("192.0.2.200")
	env := fake.New(t).Env
	env.Config.Node.IngressAddresses = []netip.Addr{shared}
	var failure error
	o := Options{Env: env, Check: func(context.Context) error { return failure },
		Announced: func() []announce.AddressStatus {
			return []announce.AddressStatus{{FloatingIP: placement.FloatingIP{Addr: shared, Role: state.RoleIngress}, State: "announced"}}
		}}
	c := New(o)
	if err := env.Ensure(t.Context(), func(sn *state.Snapshot) []state.Op {
		self, _ := state.Lookup[state.Node](sn, state.SelfID(env.Self))
		now := *self
		now.Web, now.LANs = c.Record(), []state.LAN{{Addr: netip.MustParsePrefix("192.0.2.1/24")}}
		route := spec.IngressRoute{Path: "/", Service: "web.default"}
		return []state.Op{state.Put(state.Owner, state.KindNode, "self", now),
			state.Put(state.Owner, state.KindIngress, route.Key(), route)}
	}); err != nil {
		t.Fatal(err)
	}
	const checks, want = "+--+---+-+++", "uuuuuudddddu"
	for i := range checks {
		failure = map[byte]error{'-': errors.New("port 80: refused")}[checks[i]]
		if err := c.pass(t.Context()); err != nil {
			t.Fatal(err)
		}
		st, _ := report.Shown(c.Status(env.Store.Snapshot().View()))
		got, down := New(o).Record(), want[i] == 'd'
		if got.Down != down || got.Addrs[0].Term != 1 || st.OK == down || strings.Contains(st.Error, "port 80") != down {
			t.Fatalf("after %s: record %+v, status %+v", checks[:i+1], got, st)
		}
	}
}

func TestAsk(t *testing.T) {
	serve := func(start func(*httptest.Server), name string) uint16 {
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Server", name)
		}))
		s.Config.DisableGeneralOptionsHandler = true
		start(s)
		t.Cleanup(s.Close)
		return uint16(s.Listener.Addr().(*net.TCPAddr).Port)
	}
	plain, secure := serve((*httptest.Server).Start, "nodenet"), serve((*httptest.Server).StartTLS, "nodenet")
	held, err := net.Listen("tcp", "127.0.0.1:0") // as by systemd, for a process that is gone
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = held.Close() }()
	for want, ports := range map[string]config.IngressPorts{
		"":                   {HTTP: plain, HTTPS: secure},
		"another program":    {HTTP: plain, HTTPS: serve((*httptest.Server).StartTLS, "nginx")},
		"no response within": {HTTP: uint16(held.Addr().(*net.TCPAddr).Port), HTTPS: secure},
	} {
		if err := Ask(t.Context(), ports, 0); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// TestAskOnBusyNode: a late response counts while the node is short of CPU.
func TestAskOnBusyNode(t *testing.T) {
	serve := func(start func(*httptest.Server), delay time.Duration) uint16 {
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(delay)
			w.Header().Set("Server", "nodenet")
		}))
		s.Config.DisableGeneralOptionsHandler = true
		start(s)
		t.Cleanup(s.Close)
		return netip.MustParseAddrPort(s.Listener.Addr().String()).Port()
	}
	ports := config.IngressPorts{
		HTTP:  serve((*httptest.Server).Start, askWait+askWait/10),
		HTTPS: serve((*httptest.Server).StartTLS, 0),
	}
	if err := Ask(t.Context(), ports, time.Minute); err != nil {
		t.Error(err)
	}
}

// TestBalancerFails: all roles follow three checks in a row, and a start changes nothing.
func TestBalancerFails(t *testing.T) {
	env := fake.New(t).Env
	var balancer health.Report
	c := New(Options{Env: env, Balancer: func() health.Report { return balancer },
		Announced: func() []announce.AddressStatus {
			return []announce.AddressStatus{{FloatingIP: placement.FloatingIP{Order: []placement.Candidate{{Node: env.Self}}}}}
		}})
	const checks, want = "sss--+---sss+++", "000000007777770"
	for i, check := range checks {
		balancer = health.Report{Starting: check == 's'}
		if check == '-' {
			balancer.Add(health.NotApplied, "", "no memory", "")
		}
		if err := c.pass(t.Context()); err != nil || c.Unfit() != state.Role(want[i]-'0') {
			t.Fatalf("after %s: unfit for %03b, %v", checks[:i+1], c.Unfit(), err)
		}
	}
}
