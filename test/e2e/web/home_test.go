package web

import (
	"slices"
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// TestHomeAndVPS has a VPS (node1), and a home with two nodes, a NAS and a phone.
func TestHomeAndVPS(t *testing.T) {
	needs.Program(t, "dig")
	s := scenario.Up(t, lab.Options{Name: "wifi", Sites: []lab.Site{{Kind: lab.SitePublic, Nodes: 1}, {Kind: lab.SiteHome, Nodes: 2}}})
	const label = " --label nodenet.io/"
	app := s.Workload(2, "app", label+"service=app:8080")
	app.Serve(8080)
	s.HostAt("site2", "nas", "192.168.1.50", "192.168.1.1").Serve(5000)
	s.Serve("node3", "host3", 8123)
	s.Run("node2", "nodectl service add nas --port 5000 --backend 192.168.1.50")
	s.Run("node3", "nodectl service add hass --port 8123 --backend 192.168.1.12")
	services := []string{"app", "nas", "hass"}
	for _, service := range services {
		s.Run("node2", "nodectl ingress add "+service+".home.arpa "+service+" --allow-http")
	}

	t.Log("each backend sees an address of `ingress proxies`, whichever node takes the request")
	for _, service := range services {
		var seen []string
		for _, node := range []string{"node1", "node2", "node3"} {
			out := s.Until(node, "curl -sS -m 3 -H 'Host: "+service+".home.arpa' http://127.0.0.1/", ` saw `)
			seen = append(seen, s.Match(out, ` saw ([\d.]+)`))
		}
		seen = slices.Compact(slices.Sorted(slices.Values(seen)))
		for _, node := range []string{"node1", "node3"} {
			listed := strings.Split(s.Match(s.Run(node, "nodectl ingress proxies "+service), `(?m)^([\d.,]+)$`), ",")
			if slices.Sort(listed); !slices.Equal(listed, seen) {
				t.Errorf("%s lists %q for %s, which has seen %q", node, listed, service, seen)
			}
		}
	}
	s.Want(s.Run("node1", "nodectl ingress proxies -o json"), `"app\.default"`, `"192\.168\.1\.11"`)
	s.Want(s.Fail("node1", "nodectl ingress proxies missing"), "no service missing")

	t.Log("private routes resolve to an ingress that admits the client")
	phone := s.HostAt("site2", "phone", "192.168.1.77", "192.168.1.1")
	s.Want(phone.Run("dig +short @192.168.1.12 app.home.arpa"), `^192\.168\.1\.12$`)
	s.Want(phone.Run("curl -sS -m 20 --resolve app.home.arpa:80:192.168.1.12 http://app.home.arpa/"), `^app saw`)
	s.Want(app.Run("curl -sS -m 20 http://nas.home.arpa/"), `^nas saw`)
	at := strings.TrimSpace(s.Run("node1", "dig +short @10.96.0.10 app.home.arpa"))
	s.Want(s.Run("node1", "curl -sS -m 20 --resolve app.home.arpa:80:"+at+" http://app.home.arpa/"), `^app saw`)
	s.Want(s.Run("outside", "dig @"+at+" app.home.arpa"), `status: REFUSED`)
	s.Want(s.Run("node2", "nodectl dns trace app.home.arpa --from 192.168.1.77"), `ingress +answered .*route app\.home\.arpa`)
	s.Want(s.Run("node2", "nodectl explain --from app nas.home.arpa:80"), `nas\.home\.arpa is 10\.244\.\d+\.1\b`)

	t.Log("a short name in the forward-auth label finds a service that starts later in the workload's namespace")
	s.Workload(3, "wiki", "--namespace shop"+label+"service=wiki:8080"+label+"ingress=wiki.home.arpa"+
		label+"ingress-forward-auth=login/").Serve(8080)
	s.Workload(2, "login", "--namespace shop"+label+"service=login:8080"+label+"ingress=login.home.arpa").Serve(8080)
	s.Until("node2", "curl -sSk -m 3 --resolve wiki.home.arpa:443:127.0.0.1 https://wiki.home.arpa/", `^wiki saw`)
}
