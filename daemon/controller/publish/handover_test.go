package publish

import (
	"context"
	"net/netip"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/base/fdstore"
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
