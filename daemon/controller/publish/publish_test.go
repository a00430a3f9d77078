package publish

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// newPorts makes the published ports of a node whose host has the given sockets.
func newPorts(t *testing.T, list ...string) (*fake.Env, *Ports, *fake.Sockets) {
	env, host := fake.New(t), &fake.Sockets{List: list}
	return env, New(Options{Env: env.Env, Sockets: host}), host
}

func TestPublishConflicts(t *testing.T) {
	_, ps, _ := newPorts(t)
	pub := func(host string, port uint16, proto string) error {
		p := spec.Publish{Protocol: proto, HostPort: port, Target: netip.MustParseAddr("10.244.0.2"), Port: 80}
		if host != "" {
			p.HostAddr = netip.MustParseAddr(host)
		}
		_, err := ps.Add(t.Context(), p)
		return err
	}
	for _, step := range []struct {
		host  string
		port  uint16
		proto string
		want  string
	}{
		{"192.0.2.1", 8080, "tcp", ""},
		{"192.0.2.2", 8080, "tcp", ""},
		{"192.0.2.1", 8080, "udp", ""},
		{"", 8080, "tcp", api.CodeExists},
		{"", 9090, "", ""},
		{"192.0.2.1", 9090, "tcp", api.CodeExists},
		{"", 30080, "tcp", ""},
		{"", 9091, "icmp", api.CodeInvalid},
		{"", 0, "tcp", api.CodeInvalid},
	} {
		if err := pub(step.host, step.port, step.proto); fake.Code(err) != step.want || (err == nil) != (step.want == "") {
			t.Errorf("publish %s:%d/%s: %v, want code %q", step.host, step.port, step.proto, err, step.want)
		}
	}
	if err := ps.Remove(t.Context(), "192.0.2.1:8080/tcp"); err != nil {
		t.Error(err)
	}
}

func TestPublishKeepsOffTheNodesOwnPorts(t *testing.T) {
	env, ps, _ := newPorts(t)
	target := netip.MustParseAddr("10.244.0.2")
	for _, p := range []spec.Publish{
		{Protocol: "tcp", HostPort: env.Config.Cluster.SyncPort}, {Protocol: "tcp", HostPort: env.Config.Cluster.GossipPort},
		{Protocol: "udp", HostPort: env.Config.Cluster.GossipPort}, {Protocol: "udp", HostPort: 4789},
	} {
		p.Target, p.Port = target, 80
		if _, err := ps.Add(t.Context(), p); fake.Code(err) != api.CodeInvalid {
			t.Errorf("publish %d/%s: %v, want code %s", p.HostPort, p.Protocol, err, api.CodeInvalid)
		}
	}
	for _, p := range []spec.Publish{{Protocol: "tcp", HostPort: 4789}, {Protocol: "sctp", HostPort: 4789}, {Protocol: "sctp", HostPort: env.Config.Cluster.GossipPort}} {
		p.Target, p.Port = target, 80
		if _, err := ps.Add(t.Context(), p); err != nil {
			t.Error(err)
		}
	}
}

// TestPublishedOnIPv6: a port on an IPv6 address of the host leads to the IPv6
// address of the workload, however it was published.
func TestPublishedOnIPv6(t *testing.T) {
	env, ps, _ := newPorts(t)
	env.Config.Networks[0].Prefix6 = netip.MustParsePrefix("fd00:10:244::/112")
	env.Config.Networks = append(env.Config.Networks, spec.Network{Name: "plain", Prefix: netip.MustParsePrefix("192.0.2.0/24"), Overlay: spec.OverlayNone})
	env.Declare(env.Config)
	host, four := netip.MustParseAddr("2001:db8::11"), netip.MustParseAddr("10.244.0.9")
	env.Put(state.Put(state.Owner, state.KindEndpoint, "old", state.Endpoint{ID: "old", Network: "pods", Addrs: []netip.Addr{netip.MustParseAddr("10.244.0.77")}}))
	for name, tt := range map[string]struct {
		host   netip.Addr
		target string
		want   string
	}{
		"to the IPv4 address":         {host, "10.244.0.9", "fd00:10:244::9"},
		"to the IPv6 address":         {host, "fd00:10:244::9", "fd00:10:244::9"},
		"the other way round":         {netip.MustParseAddr("192.0.2.11"), "fd00:10:244::9", "10.244.0.9"},
		"every address":               {netip.Addr{}, "10.244.0.9", "10.244.0.9"},
		"loopback":                    {netip.IPv6Loopback(), "10.244.0.9", "10.244.0.9"},
		"a network of IPv4":           {host, "192.0.2.9", "!different IP versions"},
		"elsewhere":                   {host, "198.51.100.1", "!different IP versions"},
		"attached before IPv6 was on": {host, "10.244.0.77", "!old has no address of that IP version (10.244.0.77)"},
	} {
		t.Run(name, func(t *testing.T) {
			p, err := ps.Add(t.Context(), spec.Publish{HostAddr: tt.host, HostPort: 8080, Target: netip.MustParseAddr(tt.target), Port: 80})
			if text, bad := strings.CutPrefix(tt.want, "!"); bad {
				if fake.Code(err) != api.CodeInvalid || !strings.Contains(err.Error(), text) {
					t.Errorf("error %v, want one with %q", err, text)
				}
				return
			}
			if err != nil || p.Target.String() != tt.want {
				t.Fatalf("got %+v, %v, want %s", p, err, tt.want)
			}
			if err := ps.Remove(t.Context(), p.Key()); err != nil {
				t.Fatal(err)
			}
		})
	}
	cfg := *env.Config
	cfg.Publishes = []spec.Publish{{HostAddr: host, Protocol: "tcp", HostPort: 81, Target: four, Port: 80}}
	env.Declare(&cfg)
	if p := env.Store.Snapshot().View().Publishes; len(p) != 1 || p[0].Target.String() != "fd00:10:244::9" {
		t.Errorf("by the Nodefile: %+v", p)
	}
	for id, want := range map[string]string{"both": "fd00:10:244::9", "old": "!"} {
		ep := state.Endpoint{ID: id, Network: "pods", Addrs: []netip.Addr{four, netip.MustParseAddr("fd00:10:244::9")}}
		if id == "old" {
			ep.Addrs = ep.Addrs[:1]
		}
		ops, err := ps.For(env.Store.Snapshot(), &ep, []spec.Publish{{HostAddr: host, HostPort: 9000, Port: 80}})
		if (err != nil) != (want == "!") || err == nil && ops[0].Value.(spec.Publish).Target.String() != want {
			t.Errorf("attach %s with a port on %s: %+v, %v, want %s", id, host, ops, err, want)
		}
	}
}

// TestPortsOfSeveralNetworks: a runtime that names a container's ports for each of its
// networks gets them on one interface, whichever comes first.
func TestPortsOfSeveralNetworks(t *testing.T) {
	env, ps, _ := newPorts(t)
	env.Put(state.Put(state.Owner, state.KindNetwork, "back", spec.Network{Name: "back", Prefix: netip.MustParsePrefix("10.60.0.0/16"),
		Overlay: spec.OverlayVXLAN, TunnelID: 60, Port: 4789, Block: 24, Internal: true}))
	for _, order := range [][]string{{"c/eth0", "c/eth1", "c/eth2"}, {"c/eth2", "c/eth1", "c/eth0"}} {
		for _, id := range order {
			ep := state.Endpoint{ID: id, Network: "pods", IfName: id[2:], Addrs: []netip.Addr{netip.MustParseAddr("10.244.0.2")}, Kind: "podman"}
			if id == "c/eth0" {
				ep.Network = "back"
			}
			env.Put(state.Put(state.Owner, state.KindEndpoint, id, ep))
			ops, err := ps.For(env.Store.Snapshot(), &ep, []spec.Publish{{HostPort: 8080, Port: 80}})
			if err != nil {
				t.Fatalf("%s: %v", id, err)
			}
			env.Put(ops...)
		}
		for p := range state.Of[spec.Publish](env.Store.Snapshot(), env.Self) {
			if p.Workload.ID != "c/eth1" {
				t.Errorf("after %v the port leads to %s, want c/eth1: the first whose network is not internal", order, p.Workload.ID)
			}
			env.Put(state.Del(state.Owner, state.KindPublish, p.Key()))
		}
	}
	other := state.Endpoint{ID: "d/eth0", IfName: "eth0", Network: "pods", Addrs: []netip.Addr{netip.MustParseAddr("10.244.0.3")}}
	ops, err := ps.For(env.Store.Snapshot(), &other, []spec.Publish{{HostPort: 8080, Port: 80}})
	if err != nil || len(ops) != 1 {
		t.Errorf("another container: %v, %v", ops, err)
	}
}
