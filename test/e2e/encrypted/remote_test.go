package encrypted

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

const remoteNodefile = `network pods 10.244.0.0/16 fd00:10:244::/112 {
    pin 10.244.{$NODENET_INDEX}.0/24
    masquerade
}
`

// remote is a VPS (node1), a home with two nodes and a NAS, and a second home (node4) with the same addresses.
type remote struct {
	*scenario.Scenario
	nas *scenario.Workload
}

// TestSystemRemoteAccess: backends and devices reach the right home through the VPS, and nothing else.
func TestSystemRemoteAccess(t *testing.T) {
	for _, program := range []string{"wg-quick", "wg", "wireguard-go", "curl", "dig", "nft", "iptables-nft"} {
		needs.Program(t, program)
	}
	s := remote{Scenario: scenario.Up(t, lab.Options{Name: "far", Nodefile: remoteNodefile, Timeout: 5 * time.Minute,
		Sites: []lab.Site{{Kind: lab.SitePublic, Nodes: 1}, {Kind: lab.SiteHome, Nodes: 2}, {Kind: lab.SiteHome, Nodes: 1}}})}
	s.nas = s.HostAt("site2", "farnas", "192.168.1.50", "192.168.1.1")
	s.nas.Serve(5000)
	s.HostAt("site3", "farother", "192.168.1.50", "192.168.1.1").Serve(5000)

	for _, node := range []string{"node1", "node2"} { // Docker drops what a node forwards (moby/moby#51015)
		s.Shell(node, "iptables-nft -N DOCKER-USER; iptables-nft -A FORWARD -j DOCKER-USER; iptables-nft -P FORWARD DROP")
		s.Run(node, "nodectl firewall integrate docker")
	}
	s.backends()
	phone := s.grants()
	s.withdraw(phone)
	s.failover(phone)
}

const getRoute = "curl -sSk --max-time 3 --resolve %[1]s:443:198.19.1.11 https://%[1]s/"

func (s remote) backends() {
	s.T().Log("a backend belongs to the site at which it was added")
	s.Want(s.Fail("node1", "nodectl service add nas --port 80:5000 --backend 192.168.1.50"), `on different LANs: .*192\.168\.1\.50@node`)
	s.Want(s.Fail("node1", "nodectl service add nas --port 80:5000 --backend 192.168.1.50@gone"), `gone is no member`)
	s.Run("node2", "nodectl service add nas --vip 10.96.0.50 --port 80:5000 --node-port 30050 --backend 192.168.1.50 --check tcp")
	s.Run("node1", "nodectl service add other --vip 10.96.0.51 --port 80:5000 --backend 192.168.1.50@node4")
	s.Run("node2", "nodectl ingress add nas.example.com nas")
	s.Until("node1", "nodectl service show nas", `^192\.168\.1\.50 .* yes .*through node[23] or node[23]`)
	s.Want(s.Run("node2", "nodectl export"), `backend 192\.168\.1\.50@node2$`)
	s.Until("outside", fmt.Sprintf(getRoute, "nas.example.com"), `^farnas saw 192\.168\.1\.1[12]`)
	s.Until("outside", "curl -sS --max-time 3 http://198.19.1.11:30050", `^farnas saw`)
	for _, node := range []string{"node1", "node3", "node4"} {
		s.Until(node, "curl -sS --max-time 3 http://10.96.0.50", `^farnas saw`)
		s.Until(node, "curl -sS --max-time 3 http://10.96.0.51", `^farother saw`)
	}
	s.Want(s.Run("node4", "curl -sS --max-time 3 http://192.168.1.50:5000"), `^farother saw`)
	s.Want(s.Run("node1", "nodectl explain service nas"), `192\.168\.1\.50 at another site`)

	s.T().Log("so do a program on a node, and an IPv6 address")
	s.Serve("node3", "host3", 8123)
	s.Run("node3", "nodectl service add hass --vip 10.96.0.52 --port 8123 --backend 192.168.1.12")
	s.Until("node1", "curl -sS --max-time 3 http://10.96.0.52:8123", `^host3 saw`)
	s.nas.Run("ip address add fd00:1::50/64 dev eth0 nodad")
	s.Run("node2", "ip address add fd00:1::11/64 dev eth0 nodad")
	s.Run("node1", "nodectl service add nas6 --port 80:5000 --backend fd00:1::50@node2")
	s.Run("node1", "nodectl ingress add nas6.example.com nas6")
	s.Until("outside", fmt.Sprintf(getRoute, "nas6.example.com"), `^farnas saw fd00:1::11`)
	s.Run("node1", "nodectl ingress rm nas6.example.com")
	s.Run("node1", "nodectl service rm nas6")

	s.T().Log("an egress policy judges the backend's own address")
	client := s.Workload(1, "farclient", "--label app=client")
	gets := "ip netns exec farclient curl -sS --max-time 2 http://10.96.0.50"
	s.Until(scenario.Machine, gets, `^farnas saw`)
	egress := "nodectl policy add -f - <<END\npolicy client {\n select app=client\n egress {\n to prefix %s\n }\n}\nEND"
	s.Shell("node1", fmt.Sprintf(egress, "0.0.0.0/0 except 192.168.0.0/16"))
	losesAccess(s.Scenario, client, "10.96.0.50")
	s.Shell("node1", fmt.Sprintf(egress, "192.168.1.50/32"))
	s.Until(scenario.Machine, gets, `^farnas saw`)
	s.Run("node1", "nodectl policy rm client")

	s.T().Log("a file that names no site gets a warning, and no guess")
	s.File("vague.conf", "service vague {\n vip 10.96.0.53\n port 80:5000\n backend 192.168.1.50\n}\n")
	s.Run("node1", "nodectl apply -f vague.conf")
	s.Until("node1", "nodectl status", `backend 192\.168\.1\.50 of service vague\.default has no site`)
	s.Fail("node1", "curl -sS --max-time 2 http://10.96.0.53")
	s.Until("node4", "curl -sS --max-time 3 http://10.96.0.53", `^farother saw`)
	s.Run("node1", "nodectl service rm vague")
}

// grants gives one device each grant in turn. It may send anything: its AllowedIPs are those of an exit node.
func (s remote) grants() *stockDevice {
	vault := s.Workload(2, "farvault", "--label app=vault")
	vault.Serve(80)
	s.Serve("node1", "host1", 2222)
	s.Serve("node2", "host2", 2222)
	s.Serve("node3", "host3", 2222)
	s.Run("node1", "nodectl service add vault --port 80 --select app=vault")
	s.Run("node1", "nodectl ingress add vault.home.arpa vault")
	s.Run("node1", "nodectl ingress add office.example.com vault --client 10.0.0.0/8")

	s.Run(scenario.Machine, "ip -n far-site3 address add 192.168.9.1/24 dev lan0")
	phone := &stockDevice{Workload: s.HostAt("site3", "farphone", "192.168.9.50", "192.168.9.1"), s: s.Scenario,
		link: fmt.Sprint("far", time.Now().UnixMilli()%1e9)}
	s.Shell(scenario.Machine, `ip -n far-site3 address add 2001:db8:1::1/64 dev lan0 nodad
		ip -n far-site3 address add 2001:db8:2::1/128 dev lo
		ip -n farphone address add 2001:db8:1::50/64 dev eth0 nodad; ip -n farphone route add default via 2001:db8:1::1`)
	const ping6 = "ping -c 1 -W 2 2001:db8:2::1"
	s.Until(scenario.Machine, "ip netns exec farphone "+ping6, ` 1 received`)
	s.Shell("node1", "umask 077; nodectl device add phone --exit >"+phone.link+".conf")
	config := s.Run(scenario.Machine, "cat "+phone.link+".conf")
	s.Want(config, `^AllowedIPs = 0\.0\.0\.0/0, ::/0$`)
	phone.addr = s.Match(config, `^Address = (.*)/32, fd`)
	phone.must("wg-quick up ./$link.conf >up.log 2>&1 || { cat up.log; exit 1; }")
	phone.Fail(ping6)
	key := s.Match(s.Run("node1", "nodectl device ls -o json"), `"publicKey": "(.*)"`)
	s.Run("node1", "nodectl ingress add named.home.arpa vault --client "+phone.addr)

	route := func(host string) string { return "--resolve " + host + ":443:10.96.0.10 https://" + host }
	targets := map[string]struct{ url, want string }{
		"workload":          {vault.Addr, "farvault saw " + phone.addr},
		"private route":     {route("vault.home.arpa"), "farvault saw"},
		"route for 10/8":    {route("office.example.com"), "farvault saw"},
		"named route":       {route("named.home.arpa"), "farvault saw"},
		"NAS":               {"192.168.1.50:5000", `farnas saw 192\.168\.1\.1[12]`},
		"service of NAS":    {"10.96.0.50", "farnas saw"},
		"other home's NAS":  {"10.96.0.51", "farother saw"},
		"port of VPS":       {"10.244.1.1:2222", "host1 saw " + phone.addr},
		"public VPS port":   {"198.19.1.11:2222", "host1 saw " + phone.addr},
		"port at home":      {"10.244.2.1:2222", "host2 saw " + phone.addr},
		"node2 on its LAN":  {"192.168.1.11:2222", "host2 saw"},
		"node3 on its LAN":  {"192.168.1.12:2222", "host3 saw"},
		"other port":        {"10.244.3.1:8123", "host3 saw"},
		"internet":          {"203.0.113.10", `outside saw 198\.19\.1\.11`},
		"internet, at home": {"203.0.113.10", `outside saw 198\.18\.2\.2`},
	}
	const curl = "ip netns exec farphone curl -sSfk --max-time 2 "
	grant := func(flags string, reached ...string) {
		s.T().Helper()
		s.T().Log(flags)
		s.Run("node1", "nodectl device add phone --public-key "+key+" "+flags)
		s.Run("node1", "nodectl wait --converged")
		var script string
		for i := 1; i <= 4; i++ {
			s.Applied(i)
		}
		allowed := map[string]bool{}
		for _, name := range append(reached, "named route") {
			s.Until(scenario.Machine, curl+targets[name].url, "^"+targets[name].want)
			allowed[targets[name].url] = true
		}
		for name, target := range targets {
			if !allowed[target.url] {
				script += fmt.Sprintf("(%s%s >/dev/null 2>&1 && echo reaches %q) &\n", curl, target.url, name)
			}
		}
		s.Reject(s.Shell(scenario.Machine, script+"wait"), "reaches")
	}
	dig := "ip netns exec farphone dig +short +tries=1 @10.96.0.10 "
	grant("--exit", "internet")
	s.Until(scenario.Machine, dig+"nas.example.com", `^10\.96\.0\.10$`)
	s.Want(s.Run(scenario.Machine, curl+route("nas.example.com")), "^farnas saw")
	s.Want(s.Run("node1", "nodectl exposure --node node1 --from phone"), `^ +internet `)
	grant("--exit-node node2", "internet, at home")
	grant("--network pods", "workload")
	s.Reject(s.Run(scenario.Machine, dig+"vault.home.arpa"), `10\.96\.0\.10`)
	grant("--ingress", "private route", "route for 10/8")
	s.Want(s.Run(scenario.Machine, dig+"vault.home.arpa"), `^10\.96\.0\.10$`)
	grant("--host-port 2222", "port of VPS", "public VPS port", "port at home")
	s.Run("node1", "nodectl network add edge") // it sorts before pods
	s.Want(s.Run(scenario.Machine, dig+"node2.node.cluster.local"), `^10\.244\.2\.1$`)
	s.Run("node1", "nodectl network rm edge")
	s.Want(s.Run("node1", "nodectl policy test --from phone --to 10.244.2.1:2222"), `node1 lets it pass`)
	s.Want(s.Run("node1", "nodectl exposure --node node2 --from phone"), `^ +host .* 2222/tcp`)
	s.portsAtRouteName(phone, key, vault)
	s.Want(s.Fail("node1", "nodectl device add tablet --lan 192.168.1.0/24"), `192\.168\.1\.0/24@node`)
	grant("--lan 192.168.1.0/24@node2 --host-port 2222", "NAS", "service of NAS", "port of VPS", "public VPS port",
		"port at home", "node2 on its LAN", "node3 on its LAN")
	grant("--lan 192.168.1.0/24", "NAS", "service of NAS")
	s.Want(s.Run("node1", "nodectl policy test --from phone --to 192.168.1.50:5000"), `node1 lets it pass`, `node[23] lets it pass`)
	s.Reject(s.Fail("node1", "nodectl policy test --from phone --to 192.168.1.12:2222"), "DIFFERS")
	s.Want(s.Run("node1", "nodectl device add tablet --lan 192.168.1.0/24@node1"), `node1 is not on that LAN`)
	s.Run("node1", "nodectl device rm tablet")
	s.Want(s.Run("node1", "nodectl device ls"), `^phone .* --lan 192\.168\.1\.0/24@node2$`)
	return phone
}

// portsAtRouteName: the name of a private route resolves to the resolver's address, and keeps its granted ports there,
// as a Git server with HTTPS and SSH needs.
func (s remote) portsAtRouteName(phone *stockDevice, key string, vault *scenario.Workload) {
	git := s.Workload(1, "fargit", "--label app=git")
	git.Serve(80)
	s.Run("node1", "nodectl publish add 2223 "+git.Addr+":80")
	s.Run("node1", "nodectl publish add 2224 "+git.Addr+":80")
	s.Run("node1", "nodectl service add farport --port 80 --node-port 30022 --select app=vault")
	const curl = "ip netns exec farphone curl -sSf --max-time 2 10.96.0.10:"
	grant := "nodectl device add phone --public-key " + key + " --ingress --host-port 2222,2223,30022"
	s.Run("node1", grant)
	s.Until(scenario.Machine, curl+"2222", "^host1 saw "+phone.addr)
	s.Until(scenario.Machine, curl+"2223", "^fargit saw "+phone.addr)
	s.Fail(scenario.Machine, curl+"2224")
	s.Run("node1", grant+" --network pods")
	s.Until(scenario.Machine, curl+"30022", "^"+vault.Name+" saw "+phone.addr)

	s.T().Log("only DNS is exempt from policies at that address")
	s.Shell("node1", "nodectl policy add -f - <<END\npolicy git {\n select app=git\n deny ingress\n}\nEND")
	s.Fail(scenario.Machine, curl+"2223")
	s.Run("node1", "nodectl policy rm git")
}

func (s remote) failover(phone *stockDevice) {
	defer phone.must("wg-quick down ./$link.conf")
	s.T().Log("the other node at home takes over")
	first := s.Match(s.Run("node1", "nodectl service show nas"), `through (node\d) or`)
	second := map[string]string{"node2": "node3", "node3": "node2"}[first]
	s.Run(first, "ip link set eth0 down")
	saw := `^farnas saw 192\.168\.1\.1` + map[string]string{"node2": "1", "node3": "2"}[second]
	s.Until("outside", fmt.Sprintf(getRoute, "nas.example.com"), saw)
	s.Until("node1", "curl -sS --max-time 2 http://10.96.0.50", saw)
	s.Until(scenario.Machine, "ip netns exec farphone curl -sS --max-time 2 http://192.168.1.50:5000", saw)

	s.T().Log("and checks the backend")
	s.nas.Run("ip link set eth0 down")
	s.Until("node1", "nodectl service show nas", `^192\.168\.1\.50 .* no .*checked by `+second)

	s.T().Log("without a node at home, nothing goes to the provider's network")
	s.Run(second, "ip link set eth0 down")
	s.Until("node1", "nodectl status", `device phone: lan \S+ is not in force: no node of that site is up`)
	out, _ := s.Exec("node1", "ip route get 192.168.1.50 from "+phone.addr+" iif nw-cluster")
	if !strings.Contains(out, "No route to host") {
		s.T().Errorf("the route of the device to its LAN: %s", out)
	}
}
