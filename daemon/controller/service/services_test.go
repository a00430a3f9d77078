package service

import (
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// newServices makes the services of a node with nothing of the kernel's.
func newServices(t *testing.T) (*fake.Env, *Services) {
	env := fake.New(t)
	return env, New(Options{Env: env.Env, Space: env.Store, Ports: ports{env}})
}

// ports are those of a host without other processes.
type ports struct{ env *fake.Env }

func (ports) CheckNodePorts(spec.Service) error { return nil }
func (p ports) OwnPort(_ *state.Snapshot, x spec.Publish) uint16 {
	if x.HostPort == p.env.Config.Cluster.SyncPort {
		return x.HostPort
	}
	return 0
}

func TestWhatLeavesTheNodefileLeavesTheTables(t *testing.T) {
	env, ss := newServices(t)
	cfg := *env.Config
	cfg.Services = []spec.Service{{Namespace: "default", Name: "db", VIP: netip.MustParseAddr("10.96.0.20"), Ports: []spec.ServicePort{{Port: 5432, Protocol: "tcp"}}}}
	env.Declare(&cfg)
	if got := ss.List(env.Store.Snapshot()); len(got) != 1 || got[0].Source != spec.FromNodefile {
		t.Fatalf("services %+v, want db from the Nodefile", got)
	}
	if err := ss.Remove(t.Context(), "db"); fake.Code(err) != api.CodeReadOnly {
		t.Errorf("removing a declared service: %v, want %s", err, api.CodeReadOnly)
	}
	if _, err := ss.Add(t.Context(), fake.Web("10.96.0.20")); fake.Code(err) != api.CodeExists {
		t.Errorf("taking its VIP: %v, want %s", err, api.CodeExists)
	}
	env.Declare(env.Config)
	if got := ss.List(env.Store.Snapshot()); len(got) != 0 {
		t.Errorf("services %+v, want none", got)
	}
}

func TestAddServiceAllocatesOnce(t *testing.T) {
	env, ss := newServices(t)
	svc := fake.Web("")
	svc.NodePorts = true
	first, err := ss.Add(t.Context(), svc)
	if err != nil {
		t.Fatal(err)
	}
	if !env.Config.ServiceRange.Prefix.Contains(first.VIP) || first.VIP == env.Config.ServiceRange.DNS || !env.Config.ServiceRange.NodePorts.Contains(first.Ports[0].NodePort) {
		t.Errorf("got %s node port %d", first.VIP, first.Ports[0].NodePort)
	}
	again, err := ss.Add(t.Context(), svc)
	if err != nil {
		t.Fatal(err)
	}
	if again.VIP != first.VIP || again.Ports[0].NodePort != first.Ports[0].NodePort {
		t.Errorf("adding it again moved it from %v to %v", first, again)
	}
	if err := ss.Remove(t.Context(), "web.apps"); err != nil {
		t.Fatal(err)
	}
	if err := ss.Remove(t.Context(), "web.apps"); fake.Code(err) != api.CodeNotFound {
		t.Errorf("removing it twice: %v, want %s", err, api.CodeNotFound)
	}
}

func TestNodePortsAvoidPublishedPorts(t *testing.T) {
	env, ss := newServices(t)
	for _, p := range []spec.Publish{{Protocol: "tcp", HostPort: 29990, Last: 30004}, {Protocol: "udp", HostPort: 30005}} {
		p.Target, p.Port = netip.MustParseAddr("10.244.0.2"), 80
		env.Put(state.Put(state.Owner, state.KindPublish, p.Key(), p))
	}
	svc := fake.Web("")
	svc.NodePorts = true
	if got, err := ss.Add(t.Context(), svc); err != nil || got.Ports[0].NodePort != 30005 {
		t.Errorf("%+v, %v, want node port 30005", got, err)
	}
}

func TestServiceMistakes(t *testing.T) {
	env, ss := newServices(t)
	for name, c := range map[string]struct {
		change func(*spec.Service)
		want   string
	}{
		"bad name":            {func(s *spec.Service) { s.Name = "Web_1" }, api.CodeInvalid},
		"no port":             {func(s *spec.Service) { s.Ports = nil }, api.CodeInvalid},
		"port 0":              {func(s *spec.Service) { s.Ports[0].Port = 0 }, api.CodeInvalid},
		"port twice":          {func(s *spec.Service) { s.Ports = append(s.Ports, s.Ports[0]) }, api.CodeInvalid},
		"unknown protocol":    {func(s *spec.Service) { s.Ports[0].Protocol = "icmp" }, api.CodeInvalid},
		"ports overlap":       {func(s *spec.Service) { s.Ports = append(s.Ports, spec.ServicePort{Port: 70, Last: 90}) }, api.CodeInvalid},
		"VIP outside":         {func(s *spec.Service) { s.VIP = netip.MustParseAddr("192.0.2.1") }, api.CodeInvalid},
		"VIP of the resolver": {func(s *spec.Service) { s.VIP = env.Config.ServiceRange.DNS }, api.CodeInvalid},
		"node port outside":   {func(s *spec.Service) { s.Ports[0].NodePort = 80 }, api.CodeInvalid},
		"bad backend":         {func(s *spec.Service) { s.Explicit = []spec.Backend{{}} }, api.CodeInvalid},
		"bad weight": {func(s *spec.Service) {
			s.Explicit = []spec.Backend{{Addr: netip.MustParseAddr("192.0.2.1"), Weight: 300}}
		}, api.CodeInvalid},
		"unknown check":       {func(s *spec.Service) { s.Probe = &spec.Probe{Type: "ping"} }, api.CodeInvalid},
		"probe without type":  {func(s *spec.Service) { s.Probe = &spec.Probe{Rise: 2} }, api.CodeInvalid},
		"timeout > interval":  {func(s *spec.Service) { s.Probe = &spec.Probe{Type: "tcp", Timeout: spec.Duration(5 * time.Second)} }, api.CodeInvalid},
		"relative program":    {func(s *spec.Service) { s.Probe = &spec.Probe{Type: "exec", Command: []string{"ls"}} }, api.CodeInvalid},
		"unknown balance":     {func(s *spec.Service) { s.Balance = "roundrobin" }, api.CodeInvalid},
		"half a second":       {func(s *spec.Service) { s.SlowStart = spec.Duration(time.Second / 2) }, api.CodeInvalid},
		"outside without way": {func(s *spec.Service) { s.Outside = "local" }, api.CodeInvalid},
		"address in network":  {func(s *spec.Service) { s.Addresses = []netip.Addr{netip.MustParseAddr("10.244.0.9")} }, api.CodeInvalid},
		"own health port":     {func(s *spec.Service) { s.HealthPort = 7947 }, api.CodeInvalid},
	} {
		t.Run(name, func(t *testing.T) {
			s := fake.Web("")
			c.change(&s)
			if _, err := ss.Add(t.Context(), s); fake.Code(err) != c.want {
				t.Errorf("got %v, want code %s", err, c.want)
			}
		})
	}
}

func TestAddressOfARemovedServiceComesBack(t *testing.T) {
	env, ss := newServices(t)
	cfg := *env.Config
	cfg.Services = []spec.Service{{Namespace: "default", Name: "db", Ports: []spec.ServicePort{{Port: 5432, Protocol: "tcp"}}}}
	env.Declare(&cfg)
	if err := ss.assignVIPs(t.Context()); err != nil {
		t.Fatal(err)
	}
	allocated := func() bool {
		_, ok := state.Lookup[state.VIP](env.Store.Snapshot(), state.ID{Class: state.Cluster, Kind: state.KindVIP, Key: "default/db"})
		return ok
	}
	start := time.Now()
	for _, step := range []struct {
		after time.Duration
		cfg   *config.Config
		want  bool
	}{
		{0, &cfg, true},
		{time.Hour, env.Config, true}, // gone, but for how long?
		{time.Hour + serviceRest/2, env.Config, true},
		{time.Hour + serviceRest, &cfg, true}, // back in time
		{2 * time.Hour, env.Config, true},
		{2*time.Hour + 2*serviceRest, env.Config, false},
	} {
		env.Declare(step.cfg)
		env.Put(ss.orphanOps(env.Store.Snapshot(), start.Add(step.after), true)...)
		if got := allocated(); got != step.want {
			t.Errorf("after %s: allocated %v, want %v", step.after, got, step.want)
		}
	}
}

// The time since a service went is not stored. After a restart, its VIP is kept for the whole time again.
func TestRestartKeepsAVIPLonger(t *testing.T) {
	env := fake.New(t)
	env.Put(state.Put(state.Cluster, state.KindVIP, "default/db", state.VIP{Addr: netip.MustParseAddr("10.96.0.11")}))
	sn, start := env.Store.Snapshot(), time.Now()
	New(Options{Env: env.Env}).orphanOps(sn, start, true)
	restarted, at := New(Options{Env: env.Env}), start.Add(time.Hour)
	if ops := restarted.orphanOps(sn, at, true); len(ops) != 0 {
		t.Errorf("right after the restart: %+v", ops)
	}
	if ops := restarted.orphanOps(sn, at.Add(3*serviceRest), true); len(ops) != 1 {
		t.Errorf("later: %+v, want the VIP deleted", ops)
	}
}

func TestAnnouncementsOf(t *testing.T) {
	a, b := netip.MustParseAddr("192.0.2.200"), netip.MustParseAddr("192.0.2.201")
	all := map[netip.Addr]api.Announcement{a: {Addr: a, Node: "node1"}, b: {Addr: b, Node: "node2"}}
	s := &state.ServiceView{Service: spec.Service{Addresses: []netip.Addr{b}, Announce: true}}
	if diff := cmp.Diff([]api.Announcement{all[b]}, announcementsOf(s, all), cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); diff != "" {
		t.Errorf("announcements (-want +got):\n%s", diff)
	}
	s.Announce = false
	if got := announcementsOf(s, all); got != nil {
		t.Errorf("of a service that announces nothing: %+v", got)
	}
}
