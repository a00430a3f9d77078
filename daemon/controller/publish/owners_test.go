package publish

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

var workload = netip.MustParseAddr("10.244.0.2")

// wantError checks that an error has a text; empty: that there is none.
func wantError(t *testing.T, what string, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		t.Errorf("%s: %v, want %q", what, err, text)
	}
}

// A port among the node ports belongs to whichever came first.
func TestNodePortsAndPublishedPorts(t *testing.T) {
	env, ps, _ := newPorts(t)
	service := func(nodePort uint16) spec.Service {
		s := fake.Web("10.96.0.20")
		s.Ports[0].NodePort = nodePort
		s.Complete()
		return s
	}
	web := service(30080)
	env.Put(state.Put(state.Cluster, state.KindService, web.Key(), web))
	for port, want := range map[string]string{
		"32400":           "",
		"30080/udp":       "",
		"127.0.0.1:30080": "",
		"192.0.2.1:30080": "taken by the node port 30080/tcp of service web.apps",
		"30081-30090":     "",
		"30070-30079":     "",
	} {
		p, err := spec.ParsePublished(port)
		if err != nil {
			t.Fatal(err)
		}
		p.Target, p.Port = workload, 80
		_, err = ps.Add(t.Context(), p)
		wantError(t, "publish "+port, err, want)
	}
	wantError(t, "node port 30085", ps.CheckNodePorts(service(30085)), "30085/tcp is published on node1")
	wantError(t, "node port 30091", ps.CheckNodePorts(service(30091)), "")
	if got := ps.Checks(); got[0].Status != api.CheckOK {
		t.Errorf("without a conflict: %+v", got)
	}

	web = service(32400) // as a label or an older node may
	env.Put(state.Put(state.Cluster, state.KindService, web.Key(), web))
	const want = "node port 32400/tcp of service web.apps is not in use: 32400/tcp is published on this node"
	if got := ps.Checks(); got[0].Status != api.CheckFail || !strings.Contains(got[0].Detail, want) {
		t.Errorf("%+v, want %s", got, want)
	}
}

// The port of a container on one of the runtimes' own bridges is not free.
func TestPortsOfOtherNetworks(t *testing.T) {
	for _, c := range []struct{ socket, source, want string }{
		{"tcp 0.0.0.0:8080 conmon (pid 9)", state.EndpointDocker, "conmon (pid 9) listens"},
		{"tcp 0.0.0.0:8080 idle (pid 9)", state.EndpointDocker, "idle (pid 9) listens"},
		{"tcp 0.0.0.0:8080 conmon (pid 9)", state.EndpointPodman, ""},
		{"tcp 0.0.0.0:8080 dockerd (pid 9)", state.EndpointPodman, "dockerd (pid 9) listens"},
	} {
		ps := New(Options{Env: fake.New(t).Env, Sockets: &idle{Sockets: fake.Sockets{List: []string{c.socket}}}})
		err := ps.CheckFree(spec.Publish{Protocol: "tcp", HostPort: 8080, Source: c.source})
		wantError(t, c.source+" beside "+c.socket, err, c.want)
	}
}

// idle is a host on which no program takes what arrives. It counts the searches for owners.
type idle struct {
	fake.Sockets
	searches int
}

func (h *idle) Ignored(sockets.Socket) bool { return true }

func (h *idle) Owners(inodes ...uint32) map[uint32]string {
	h.searches++
	return h.Sockets.Owners(inodes...)
}

// Podman binds each port that it publishes. One search for owners reads all descriptors of all processes.
func TestOneSearchForOwners(t *testing.T) {
	var single []spec.Publish
	for port := uint16(10000); port <= 10500; port++ {
		single = append(single, spec.Publish{Protocol: "udp", HostPort: port})
	}
	for name, c := range map[string]struct {
		owner, want string
		ports       []spec.Publish
	}{
		"a range":             {owner: "conmon", ports: []spec.Publish{{Protocol: "udp", HostPort: 10000, Last: 20000}}},
		"single ports":        {owner: "conmon", ports: single},
		"ports that are used": {owner: "dockerd", ports: single, want: "dockerd (pid 9) is bound to 0.0.0.0:10000"},
	} {
		host := &idle{}
		for port := 10000; port <= 20000; port++ {
			host.List = append(host.List, fmt.Sprintf("udp 0.0.0.0:%d %s (pid 9)", port, c.owner))
		}
		ps := New(Options{Env: fake.New(t).Env, Sockets: host})
		wantError(t, name, ps.CheckFree(c.ports...), c.want)
		if host.searches != 1 {
			t.Errorf("%s: %d searches for owners, want 1", name, host.searches)
		}
	}
}

func TestPort53(t *testing.T) {
	ours := []string{"udp 10.96.0.10:53 nodectl", "udp 192.0.2.1:53 nodectl", "udp 10.244.0.1:53 nodectl"}
	for name, c := range map[string]struct {
		sockets        []string
		on, bind, want string
	}{
		"all addresses":      {sockets: ours},
		"the node's address": {sockets: ours, on: "192.0.2.1:"},
		"a gateway":          {sockets: ours, on: "10.244.0.1:", want: "publish the port on another address"},
		"named by bind":      {sockets: ours, bind: "192.0.2.1", want: "take that address out of `bind`"},
		"another server":     {sockets: []string{"udp 192.0.2.1:53 dnsmasq (pid 7)"}, want: "dnsmasq (pid 7) is bound"},
	} {
		env, ps, _ := newPorts(t, c.sockets...)
		self := netip.MustParseAddr("192.0.2.1")
		env.Put(state.Put(state.Owner, state.KindNode, "self", state.Node{Name: "node1", Advertise: self}))
		env.Config.Servers = []config.Server{{Directives: []config.Directive{{Name: "bind", Args: []string{c.bind}}}}}
		ps.Resolvers = func(*state.View) []netip.Addr { return []netip.Addr{self, netip.MustParseAddr("10.244.0.1")} }
		p, err := spec.ParsePublished(c.on + "53/udp")
		if err != nil {
			t.Fatal(err)
		}
		wantError(t, name, ps.CheckFree(p), c.want)
	}
}

// Nobody can bind the port of a container of Docker, and its socket is no conflict.
func TestHold(t *testing.T) {
	bind := map[string]func(at string) (net.Addr, error){
		"tcp": func(at string) (net.Addr, error) {
			l, err := net.Listen("tcp", at)
			if err != nil {
				return nil, err
			}
			return l.Addr(), l.Close()
		},
		"udp": func(at string) (net.Addr, error) {
			c, err := net.ListenPacket("udp", at)
			if err != nil {
				return nil, err
			}
			return c.LocalAddr(), c.Close()
		},
	}
	for proto, bind := range bind {
		env := fake.New(t)
		ps := New(Options{Env: env.Env, Sockets: sockets.Kernel{}, Binds: true})
		t.Cleanup(ps.held.close)
		free, err := bind("127.31.0.1:0") // an address that no other test has
		if err != nil {
			t.Fatal(err)
		}
		at := netip.MustParseAddrPort(free.String())
		p := spec.Publish{Protocol: proto, HostAddr: at.Addr(), HostPort: at.Port(), Target: workload, Port: 80}
		for _, step := range []struct {
			source string
			want   error
		}{{state.EndpointDocker, syscall.EADDRINUSE}, {state.EndpointPodman, nil}} {
			p.Source = step.source
			env.Put(state.Put(state.Owner, state.KindPublish, p.Key(), p))
			ps.Hold()
			if _, err := bind(at.String()); !errors.Is(err, step.want) {
				t.Errorf("bind %s of %s: %v, want %v", p.Key(), p.Source, err, step.want)
			}
			if got := ps.Checks(); got[0].Status != api.CheckOK {
				t.Errorf("%s of %s: %+v", p.Key(), p.Source, got)
			}
		}
	}
}
