package publish

import (
	"context"
	"errors"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/base/fdstore"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

func TestIngressPortStaysWithOwner(t *testing.T) {
	for name, c := range map[string]struct{ socket, container, owner string }{
		"host program":          {socket: "tcp 0.0.0.0:80 nginx (pid 8)", owner: "nginx"},
		"one address":           {socket: "tcp 192.0.2.1:80 nginx (pid 8)", owner: "nginx"},
		"IPv6 only":             {socket: "tcp only[::]:80 nginx (pid 8)", owner: "nginx"},
		"socket unit":           {socket: "tcp [::]:80 systemd (pid 1)", owner: "systemd"},
		"Podman":                {socket: "tcp 0.0.0.0:80 conmon (pid 8)", owner: "conmon"},
		"Docker":                {socket: "tcp 0.0.0.0:80 docker-proxy (pid 8)", container: "proxy", owner: "container proxy"},
		"no userland proxy":     {socket: "tcp 0.0.0.0:80 dockerd (pid 8)", container: "proxy", owner: "container proxy"},
		"UDP":                   {socket: "udp 0.0.0.0:80 openvpn (pid 8)"},
		"the daemon":            {socket: "tcp [::]:80 nodectl"},
		"the ingress's process": {socket: "tcp [::]:80 ingress (pid 8)"},
	} {
		t.Run(name, func(t *testing.T) {
			host, now := &fake.Sockets{List: []string{c.socket}}, time.Now()
			o := Options{Env: fake.New(t).Env, Sockets: host, OwnersFile: filepath.Join(t.TempDir(), "owners"),
				IngressHas: func(uint32) bool { return strings.Contains(c.socket, "ingress") }}
			o.Config.Node.Ingress, o.Now = config.IngressPorts{HTTP: 80, HTTPS: 443}, func() time.Time { return now }
			if c.container != "" {
				o.Containers = func(context.Context, []uint16) (map[netip.AddrPort]string, error) {
					return map[netip.AddrPort]string{netip.MustParseAddrPort("0.0.0.0:80"): c.container}, nil
				}
			}
			ps, ports := New(o), api.Handover{Ports: []uint16{80, 443}}
			check := func(when string, err error, owner string) {
				t.Helper()
				if (err == nil) != (owner == "") || err != nil && !strings.Contains(err.Error(), owner) {
					t.Errorf("%s: %v, want owner %q", when, err, owner)
				}
			}
			ps.noteContainers(t.Context())
			if c.owner == "systemd" {
				check("a socket that may be our last one", ps.CheckIngress(80), "")
				now = now.Add(fdstore.Grace)
			}
			check("while it runs", ps.CheckIngress(80), c.owner)
			_, err := ps.Handover(t.Context(), ports)
			check("handover while it runs", err, c.owner)

			host.List, o.Containers = nil, nil
			ps = New(o)
			check("after a reboot", ps.CheckIngress(80), c.owner)
			check("the other port", ps.CheckIngress(443), "")
			_, err = ps.Handover(t.Context(), ports)
			check("handover", err, "")
			check("after the next reboot", New(o).CheckIngress(80), "")
		})
	}
}

func TestDNSAddressStaysWithOwner(t *testing.T) {
	_, ps, host := newPorts(t)
	const resolver, lan = "10.96.0.10:53", "192.0.2.1:53"
	for _, step := range []struct {
		socket, at string
		bind       error
		want       string
	}{
		{"udp 0.0.0.0:53 dnsmasq (pid 8)", resolver, syscall.EADDRINUSE, "kept for dnsmasq"},
		{"udp 127.0.0.53:53 systemd-resolve (pid 5)", resolver, nil, "kept for dnsmasq"},
		{"udp 127.0.0.53:53 systemd-resolve (pid 5)", "[fd00::a]:53", nil, ""},
		{"udp 192.0.2.1:53 dnsmasq (pid 9)", resolver, nil, ""}, // bind-interfaces
		{"udp 192.0.2.1:53 dnsmasq (pid 9)", lan, syscall.EADDRINUSE, "kept for dnsmasq"},
		{"udp 192.168.122.1:53 dnsmasq (pid 10)", lan, nil, "kept for dnsmasq"}, // libvirt's
	} {
		host.List = []string{step.socket}
		err := ps.Claim(netip.MustParseAddrPort(step.at), func() error { return step.bind })
		if (err == nil) != (step.want == "") || err != nil && !strings.Contains(err.Error(), step.want) {
			t.Errorf("%s beside %s: %v, want %q", step.at, step.socket, err, step.want)
		}
	}
}

// A program that still runs holds back only the addresses that it is in the way of.
func TestHandoverOfOneAddress(t *testing.T) {
	const (
		stub, server = "tcp 127.0.0.1:5300 stub (pid 5)", "tcp 192.0.2.1:5300 server (pid 8)"
		all, lan     = "0.0.0.0:5300", "192.0.2.1:5300"
	)
	claim := func(ps *Ports, at string) error {
		return ps.Claim(netip.MustParseAddrPort(at), func() error { return nil })
	}
	publish := func(ps *Ports, at string) error {
		p := spec.Publish{Protocol: "tcp", HostAddr: netip.MustParseAddrPort(at).Addr(), HostPort: 5300, Target: workload, Port: 80}
		if kept := ps.withFormer(nil, []hostPort{{Publish: p}}); len(kept) > 0 {
			return errors.New(kept[0].cause())
		}
		return nil
	}
	for name, c := range map[string]struct {
		open    func(*Ports, string) error
		waiting []string
		running []string
		refusal string
	}{
		"listener":          {open: claim, waiting: []string{lan}, running: []string{stub}},
		"published port":    {open: publish, waiting: []string{lan}, running: []string{stub}},
		"one of two":        {open: claim, waiting: []string{"127.0.0.1:5300", lan}, running: []string{stub}},
		"its owner runs":    {open: claim, waiting: []string{lan}, running: []string{stub, server}, refusal: "server still has"},
		"wildcard is stuck": {open: claim, waiting: []string{all}, running: []string{stub}, refusal: "stub still has"},
	} {
		t.Run(name, func(t *testing.T) {
			_, ps, host := newPorts(t, stub, server)
			inUse := func() error { return syscall.EADDRINUSE }
			wantError(t, "wildcard", ps.Claim(netip.MustParseAddrPort(all), inUse), "kept for")
			for _, at := range c.waiting {
				wantError(t, at, c.open(ps, at), "kept for")
			}
			host.List = c.running
			former, err := ps.Handover(t.Context(), api.Handover{Ports: []uint16{5300}})
			wantError(t, "handover", err, c.refusal)
			if c.refusal != "" {
				wantError(t, "after the refusal", c.open(ps, lan), "kept for server")
				return
			}
			if want := []api.PortOwner{{Port: 5300, Protocol: "tcp", Owner: "server"}}; !slices.Equal(former, want) {
				t.Errorf("former owners %v, want %v", former, want)
			}
			wantError(t, "the server's address", c.open(ps, lan), "")
			host.List = nil
			wantError(t, "while the stub restarts", c.open(ps, "127.0.0.1:5300"), "kept for stub")
		})
	}
}
