package docker

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/test/harness/fake"
)

// port is the mapping of -p N:80.
func port(n int) string {
	return fmt.Sprintf(`{"Proto": 6, "Port": 80, "HostPort": %d, "HostPortEnd": %[1]d}`, n)
}

// publishFor makes an endpoint its container's gateway, as dockerd does, and returns the answer.
func (n *node) publishFor(endpoint string, ports ...string) string {
	n.t.Helper()
	return n.call("NetworkDriver.ProgramExternalConnectivity", fmt.Sprintf(
		`{"EndpointID": %q, "Options": {"com.docker.network.portmap": [%s]}}`, endpoint, strings.Join(ports, ",")))
}

func (n *node) published() (list []string) {
	for _, p := range n.env.View().Publishes {
		list = append(list, p.Key()+" "+p.Target.String())
	}
	return list
}

// Docker names each port of a range by itself.
func TestLongRange(t *testing.T) {
	n := newNode(t)
	n.start(&run{name: "pbx"})
	var ports []string
	for p := 10000; p <= 20000; p++ {
		ports = append(ports, fmt.Sprintf(`{"Proto": 17, "IP": "", "Port": %d, "HostIP": "", "HostPort": %[1]d, "HostPortEnd": %[1]d}`, p))
	}
	got := n.publishFor("pbx", ports...)
	if want := []string{"10000-20000/udp 10.244.0.2"}; got != "{}" || !slices.Equal(n.published(), want) {
		t.Errorf("%s, published %q, want %q", got, n.published(), want)
	}
}

// From Docker 29.4.1 on, a dual-stack network may be the gateway for IPv6 alone. TestSystemNewDocker has the reverse.
func TestGatewaysApart(t *testing.T) {
	const (
		ours, bridges = "10.244.0.1", "172.17.0.1"
		proxy         = "tcp 0.0.0.0:8080 docker-proxy (pid 9)"
		v6            = "8080/tcp fd00:10:244::2"
	)
	for name, c := range map[string]struct{ version, gateway, socket, want string }{
		"for IPv6, after the bridge":  {"29.4.1", bridges, proxy, v6},
		"for IPv6, before the bridge": {"29.4.1", bridges, "", v6},
		"routes are not known":        {"29.4.1", "", proxy, v6},
		"another container's port":    {"29.4.1", ours, proxy, ""},
		"Docker 26 has one gateway":   {"26.1.5", bridges, proxy, ""},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, func(n *node) {
				n.ports.Sockets = &fake.Sockets{List: slices.DeleteFunc([]string{c.socket}, func(s string) bool { return s == "" })}
				n.Gateways = func(string) ([]netip.Addr, error) {
					via, err := netip.ParseAddr(c.gateway)
					return []netip.Addr{via}, err
				}
			})
			n.follow()
			n.startRuntime(n.client.socket, c.version)
			n.statusHas("version " + c.version)
			n.start(&run{name: "web"})
			got := n.publishFor("web", port(8080))
			if published := strings.Join(n.published(), ", "); published != c.want || (got == "{}") != (c.want != "") {
				t.Errorf("%s, published %q, want %q", got, published, c.want)
			}
		})
	}
}
