package publish

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/controller/declare"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
	"nodenet/test/harness/report"
)

// A port takes packets of the IP versions that are behind it.
func TestPortsOfIPVersions(t *testing.T) {
	four, six := netip.MustParseAddrPort("192.0.2.1:80"), netip.MustParseAddrPort("[2001:db8::1]:80")
	port := spec.Publish{Protocol: "tcp", HostPort: 80}
	workload, on4 := port, port
	workload.Target = netip.MustParseAddr("10.244.0.2")
	on4.Target, on4.HostAddr = workload.Target, netip.MustParseAddr("192.0.2.9")
	for name, c := range map[string]struct {
		port         hostPort
		want4, want6 bool
	}{
		"node port":               {hostPort{Publish: port, nodePort: "a.b"}, true, true},
		"node port of IPv4":       {hostPort{Publish: port, nodePort: "a.b", families: spec.IPv4}, true, false},
		"node port of IPv6":       {hostPort{Publish: port, nodePort: "a.b", families: spec.IPv6}, false, true},
		"published":               {hostPort{Publish: workload}, true, false},
		"published, dual":         {hostPort{Publish: workload, dual: true}, true, true},
		"published on an address": {hostPort{Publish: on4, dual: true}, false, false},
	} {
		if got4, got6 := c.port.takes(sockets.Socket{Proto: "tcp", At: four}), c.port.takes(sockets.Socket{Proto: "tcp", At: six}); got4 != c.want4 || got6 != c.want6 {
			t.Errorf("%s: IPv4 %v, IPv6 %v, want %v, %v", name, got4, got6, c.want4, c.want6)
		}
	}
}

func TestPublishAndProcesses(t *testing.T) {
	target := netip.MustParseAddr("10.244.0.2")
	for name, c := range map[string]struct {
		socket  string
		publish spec.Publish
		want    string // part of the error; empty: none
	}{
		"the same":                       {"tcp 0.0.0.0:8080 nginx (pid 812)", spec.Publish{HostPort: 8080}, "nginx (pid 812) listens on 0.0.0.0:8080/tcp"},
		"both families":                  {"tcp [::]:8080 java (pid 3)", spec.Publish{HostPort: 8080}, "java (pid 3) listens on [::]:8080/tcp"},
		"IPv6 only":                      {"tcp only[::]:8080 java (pid 3)", spec.Publish{HostPort: 8080}, ""},
		"another IP version":             {"tcp [2001:db8::1]:8080 java (pid 3)", spec.Publish{HostPort: 8080}, ""},
		"another port":                   {"tcp 0.0.0.0:8081 nginx (pid 812)", spec.Publish{HostPort: 8080}, ""},
		"in the range":                   {"tcp 0.0.0.0:8081 nginx (pid 812)", spec.Publish{HostPort: 8080, Last: 8090}, "port 8081/tcp of this host is in use"},
		"another protocol":               {"udp 0.0.0.0:8080 named (pid 9)", spec.Publish{HostPort: 8080}, ""},
		"UDP":                            {"udp 192.0.2.1:53 named (pid 9)", spec.Publish{HostPort: 53, Protocol: "udp"}, "named (pid 9) is bound to 192.0.2.1:53/udp"},
		"that address":                   {"tcp 192.0.2.1:80 nginx (pid 812)", spec.Publish{HostPort: 80, HostAddr: netip.MustParseAddr("192.0.2.1")}, "in use"},
		"another address":                {"tcp 192.0.2.1:80 nginx (pid 812)", spec.Publish{HostPort: 80, HostAddr: netip.MustParseAddr("192.0.2.2")}, ""},
		"on loopback":                    {"tcp 127.0.0.1:631 cupsd (pid 5)", spec.Publish{HostPort: 631}, "cupsd (pid 5) listens on 127.0.0.1:631/tcp"},
		"elsewhere on lo":                {"udp 127.0.0.53:53 systemd-resolve (pid 5)", spec.Publish{HostPort: 53, Protocol: "udp"}, ""},
		"loopback, not ours":             {"tcp 127.0.0.1:631 cupsd (pid 5)", spec.Publish{HostPort: 631, HostAddr: netip.MustParseAddr("192.0.2.1")}, ""},
		"the resolver":                   {"udp 10.96.0.10:53 nodectl", spec.Publish{HostPort: 53, Protocol: "udp"}, ""},
		"the daemon's own DNS":           {"udp 192.0.2.1:53 nodectl", spec.Publish{HostPort: 53, Protocol: "udp"}, "nodectl is bound to 192.0.2.1:53/udp"},
		"IPv6, in use":                   {"tcp only[::]:8080 java (pid 3)", spec.Publish{HostPort: 8080, Target: netip.MustParseAddr("2001:db8:1::2")}, "java (pid 3) listens on [::]:8080/tcp"},
		"IPv6, beside IPv4":              {"tcp 0.0.0.0:8080 java (pid 3)", spec.Publish{HostPort: 8080, Target: netip.MustParseAddr("2001:db8:1::2")}, ""},
		"loopback of the other version":  {"tcp 127.0.0.1:8080 java (pid 3)", spec.Publish{HostPort: 8080, HostAddr: netip.MustParseAddr("127.0.0.1"), Target: netip.MustParseAddr("2001:db8:1::2")}, "in use"},
		"SCTP":                           {"sctp 192.0.2.1:3868 hss (pid 4)", spec.Publish{HostPort: 3868, Protocol: "sctp"}, "hss (pid 4) listens on 192.0.2.1:3868/sctp"},
		"SCTP, beside TCP":               {"tcp 192.0.2.1:3868 hss (pid 4)", spec.Publish{HostPort: 3868, Protocol: "sctp"}, ""},
		"SCTP on loopback":               {"sctp 127.0.0.1:3868 hss (pid 4)", spec.Publish{HostPort: 3868, Protocol: "sctp"}, ""},
		"reserved by Podman":             {"tcp 0.0.0.0:8080 conmon (pid 9)", spec.Publish{HostPort: 8080}, ""},
		"reserved by any program":        {"udp 0.0.0.0:8080 idle (pid 9)", spec.Publish{HostPort: 8080, Protocol: "udp"}, ""},
		"a server that starts on demand": {"tcp [::]:8080 systemd (pid 1)", spec.Publish{HostPort: 8080}, "systemd (pid 1) listens on"},
		"nobody knows who":               {"tcp 0.0.0.0:22 ", spec.Publish{HostPort: 22}, "a process of this host listens on"},
	} {
		t.Run(name, func(t *testing.T) {
			_, ps, _ := newPorts(t, c.socket)
			c.publish.Port = 80
			if !c.publish.Target.IsValid() {
				c.publish.Target = target
			}
			_, err := ps.Add(t.Context(), c.publish)
			if (err == nil) != (c.want == "") || err != nil && (!strings.Contains(err.Error(), c.want) || fake.Code(err) != api.CodeExists) {
				t.Errorf("publish: %v, want %q", err, c.want)
			}
		})
	}
}

func TestRangesOverlap(t *testing.T) {
	_, ps, _ := newPorts(t)
	target := netip.MustParseAddr("10.244.0.2")
	for _, c := range []struct {
		host        string
		first, last uint16
		port        uint16
		want        string // code
	}{
		{"", 8000, 8010, 9000, ""},
		{"", 8010, 8020, 9000, api.CodeExists},
		{"192.0.2.1", 8005, 0, 80, api.CodeExists},
		{"", 7000, 6999, 80, api.CodeInvalid},
		{"", 9000, 9010, 65530, api.CodeInvalid},
		{"", 29990, 30000, 80, ""},            // no service has a node port
		{"", 7940, 7950, 80, api.CodeInvalid}, // gossip
		{"0.0.0.0", 8500, 8500, 80, ""},
	} {
		p := spec.Publish{HostPort: c.first, Last: c.last, Target: target, Port: c.port}
		if c.host != "" {
			p.HostAddr = netip.MustParseAddr(c.host)
		}
		if _, err := ps.Add(t.Context(), p); (err == nil) != (c.want == "") || err != nil && fake.Code(err) != c.want {
			t.Errorf("publish %s:%d-%d: %v, want code %q", c.host, c.first, c.last, err, c.want)
		}
	}
	for _, key := range []string{"8000-8010/tcp", "8500/tcp"} {
		if err := ps.Remove(t.Context(), key); err != nil {
			t.Error(err)
		}
	}
}

// TestNodefileGivesWay: a port of a Nodefile that a process has is not taken
// from it, and comes into use when it is handed over. One that is in use
// stays so when somebody binds it later, which the status tells.
func TestNodefileGivesWay(t *testing.T) {
	env, ps, host := newPorts(t, "tcp 0.0.0.0:8080 nginx (pid 812)")
	write := func(cfg *config.Config) {
		t.Helper()
		var note func()
		if _, err := env.Store.Write(t.Context(), func(sn *state.Snapshot) ([]state.Op, error) {
			want := declare.RecordsOf(cfg, state.Node{Name: "node1"})
			note = ps.Withhold(sn, want[state.KindPublish])
			return want.Ops(sn, env.Self), nil
		}); err != nil {
			t.Fatal(err)
		}
		note()
	}
	cfg := *env.Config
	publish := func(port uint16) spec.Publish {
		return spec.Publish{Protocol: "tcp", HostPort: port, Target: netip.MustParseAddr("10.244.0.2"), Port: 80}
	}
	cfg.Publishes = []spec.Publish{publish(8080), publish(8081)}
	step := func(wantKeys, wantStatus string) {
		t.Helper()
		write(&cfg)
		ps.look()
		var keys []string
		for _, p := range env.Store.Snapshot().View().Publishes {
			keys = append(keys, p.Key())
		}
		if got := strings.Join(keys, " "); got != wantKeys {
			t.Errorf("published %q, want %q", got, wantKeys)
		}
		s, red := report.Shown(ps.Status())
		if red != (wantStatus != "") || !strings.Contains(s.Error, wantStatus) || red && s.Fix == "" {
			t.Errorf("status %+v, want %q", s, wantStatus)
		}
	}
	step("8081/tcp", "published port 8080/tcp is not in use: nginx (pid 812) listens on 0.0.0.0:8080/tcp")
	host.List = nil
	step("8081/tcp", "published port 8080/tcp is not in use: it is kept for nginx")
	if _, err := ps.Handover(t.Context(), api.Handover{Ports: []uint16{8080}}); err != nil {
		t.Fatal(err)
	}
	step("8080/tcp 8081/tcp", "")
	host.List = []string{"tcp 192.0.2.1:8080 nginx (pid 813)", "tcp 127.0.0.1:8081 conmon (pid 814)"}
	step("8080/tcp 8081/tcp", "published port 8080/tcp takes the packets of a process: nginx (pid 813) listens on 192.0.2.1:8080/tcp")
	host.List = nil
	step("8080/tcp 8081/tcp", "")
	// What a command published wins over a line that is written later.
	cfg.Publishes = cfg.Publishes[:1]
	step("8080/tcp", "")
	if _, err := ps.Add(t.Context(), spec.Publish{HostPort: 8081, Target: netip.MustParseAddr("10.244.0.9"), Port: 1}); err != nil {
		t.Fatal(err)
	}
	cfg.Publishes = append(cfg.Publishes, publish(8081))
	step("8080/tcp 8081/tcp", "8081/tcp is published already, to 10.244.0.9:1")
	rev := env.Store.Snapshot().Rev()
	if write(&cfg); env.Store.Snapshot().Rev() != rev {
		t.Errorf("the same again made revision %d of %d", env.Store.Snapshot().Rev(), rev)
	}
}

func TestNodePortAndProcesses(t *testing.T) {
	env, ps, host := newPorts(t, "tcp [::]:30080 node (pid 7)")
	svc := spec.Service{Namespace: "default", Name: "web", VIP: netip.MustParseAddr("10.96.1.1"), Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80, NodePort: 30080}}, Explicit: []spec.Backend{{Addr: netip.MustParseAddr("10.244.0.2")}}}
	if err := ps.CheckNodePorts(svc); fake.Code(err) != api.CodeExists || !strings.Contains(err.Error(), "node (pid 7) listens on [::]:30080/tcp") {
		t.Errorf("node port in use: %v", err)
	}
	host.List = nil
	if err := ps.CheckNodePorts(svc); err != nil {
		t.Fatal(err)
	}
	env.Put(state.Put(state.Cluster, state.KindService, svc.Key(), svc))
	host.List = []string{"tcp 192.0.2.1:30080 node (pid 8)"}
	ps.look()
	if s, _ := report.Shown(ps.Status()); !strings.Contains(s.Error, "node port 30080/tcp of service web.default takes the packets of a process: node (pid 8)") {
		t.Errorf("status %+v", s)
	}
}

// TestUntrackedSCTP: where the kernel cannot translate SCTP, a port of it is
// refused rather than published to no effect.
func TestUntrackedSCTP(t *testing.T) {
	_, ps, _ := newPorts(t)
	ps.NoSCTP = func() bool { return true }
	p := spec.Publish{HostPort: 3868, Port: 3868, Protocol: "sctp", Target: netip.MustParseAddr("10.244.0.2")}
	if _, err := ps.Add(t.Context(), p); fake.Code(err) != api.CodeInvalid || !strings.Contains(err.Error(), "CONFIG_NF_CT_PROTO_SCTP") {
		t.Errorf("publish: %v", err)
	}
	if err := ps.CheckFree(p); fake.Code(err) != api.CodeInvalid || !strings.Contains(err.Error(), "CONFIG_NF_CT_PROTO_SCTP") {
		t.Errorf("attach: %v", err)
	}
}

// queued is a host whose sockets have empty queues until Ignored has sent them something, as the kernel's have.
type queued struct {
	*fake.Sockets
	waiting uint32
}

func (q *queued) Bound() ([]sockets.Socket, error) {
	list, err := q.Sockets.Bound()
	for i := range list {
		list[i].Waiting = q.waiting
	}
	return list, err
}

func (q *queued) Ignored(sockets.Socket) bool {
	q.waiting = 1
	return true
}

// A listing from before the probe does not make a server of a reservation; a queue that empties later does.
func TestReservationIsLookedAtTwice(t *testing.T) {
	host := &queued{Sockets: &fake.Sockets{List: []string{"udp 0.0.0.0:8080 idle (pid 9)"}}}
	ps := New(Options{Env: fake.New(t).Env, Sockets: host})
	ports := []spec.Publish{
		{Protocol: "udp", HostAddr: netip.MustParseAddr("192.0.2.1"), HostPort: 8080},
		{Protocol: "udp", HostAddr: netip.MustParseAddr("192.0.2.2"), HostPort: 8080},
	}
	if err := ps.CheckFree(ports...); err != nil {
		t.Errorf("reserved: %v", err)
	}
	host.waiting = 0
	if err := ps.CheckFree(ports...); fake.Code(err) != api.CodeExists {
		t.Errorf("after the process has read: %v, want code %s", err, api.CodeExists)
	}
}

// The periodic search connects to no program. A command may.
func TestSearchIsPassive(t *testing.T) {
	env, host := fake.New(t), &queued{Sockets: &fake.Sockets{}}
	ps := New(Options{Env: env.Env, Sockets: host})
	if _, err := ps.Add(t.Context(), spec.Publish{HostPort: 3306, Target: netip.MustParseAddr("10.244.0.9"), Port: 1}); err != nil {
		t.Fatal(err)
	}
	host.List = []string{"tcp 0.0.0.0:3306 unknown (pid 9)"}
	ps.look()
	ps.Checks()
	if _, red := report.Shown(ps.Status()); !red || host.waiting != 0 {
		t.Errorf("conflict %t after %d connections, want one without any", red, host.waiting)
	}
	ps.Probe()
	if s, red := report.Shown(ps.Status()); red {
		t.Errorf("after a probe has found a reservation: %s", s.Error)
	}
}
