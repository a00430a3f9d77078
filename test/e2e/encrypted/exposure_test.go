package encrypted

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"nodenet/api"
	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/spec"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// node1 has these NICs, and each client uses it as its router:
//
//	eth0    192.168.1.11/24   2001:db8:1::11/64     the home LAN, with node2, pc and laptop; an office behind pc
//	guests  192.168.2.11/24   2001:db8:2::11/64
//	wan     198.51.100.11/24  2001:db8:3::11/64     a neighbour, and the internet behind it
//	single  203.0.113.11/32   2001:db8:4::11/128    an on-link gateway, also with link-local addresses
//	wide    198.18.16.11/20   2001:db8:600::11/56
//	shared  10.19.0.11/16     fd19::11/64           a provider's range, denied; other customers behind its router
//	cgnat   100.64.0.11/10    2001:db8:7::11/64
//
// node2 has a LAN of its own, 10.77.5.0/24 and 2001:db8:5::/64.
const exposureNodefile = `network pods 10.244.0.0/16 fd00:10:244::/112 {
    pin 10.244.{$NODENET_INDEX}.0/24
}
services 10.96.0.0/12 fd00:10:96::/108
. {
    bind ::
    cluster cluster.local
}
`

// place is a client with an address of each IP version, behind a NIC of node1.
type place struct {
	name, netns, link string
	from              [2]string
}

// nodeAddrs are the addresses of node1, by NIC or by scope.
var nodeAddrs = map[string][2]string{
	"eth0":     {"192.168.1.11", "2001:db8:1::11"},
	"guests":   {"192.168.2.11", "2001:db8:2::11"},
	"wan":      {"198.51.100.11", "2001:db8:3::11"},
	"single":   {"203.0.113.11", "2001:db8:4::11"},
	"wide":     {"198.18.16.11", "2001:db8:600::11"},
	"shared":   {"10.19.0.11", "fd19::11"},
	"cgnat":    {"100.64.0.11", "2001:db8:7::11"},
	"gateway":  {"10.244.1.1", "fd00:10:244::101"},
	"resolver": {"10.96.0.10", "fd00:10:96::a"},
}

// probe is a TCP connection, with a DNS query or a request if its kind needs one.
type probe struct {
	label, kind string
	to          [2]string // empty: each address of the node
	port        uint16
	host        string // of a request
}

var exposureProbes = []probe{
	{label: "public.example.com", kind: "ingress", port: 80, host: "public.example.com"},
	{label: "shop.home.arpa", kind: "ingress", port: 80, host: "shop.home.arpa"},
	{label: "admin.example.com", kind: "ingress", port: 80, host: "admin.example.com"},
	{label: "dns", kind: "dns", port: 53},
	{label: "sync", kind: "cluster", port: 7947},
	{label: "program", kind: "host", port: 2222},
	{label: "published", kind: "published", port: 8080},
	{label: "node-port", kind: "node-port", port: 30080},
	{label: "published-at-home", kind: "published", to: nodeAddrs["eth0"], port: 8081},
	{label: "service", kind: "service", to: [2]string{"10.96.0.30", "fd00:10:96::1e"}, port: 80},
	{label: "near", kind: "workload", to: [2]string{"10.244.1.5", "fd00:10:244::105"}, port: 80},
	{label: "db-allowed", kind: "workload", to: [2]string{"10.244.1.6", "fd00:10:244::106"}, port: 80},
	{label: "db-denied", kind: "workload", to: [2]string{"10.244.1.6", "fd00:10:244::106"}, port: 81},
	{label: "far", kind: "network", to: [2]string{"10.244.2.5", "fd00:10:244::205"}, port: 80},
	{label: "nas", kind: "lan", to: [2]string{"192.168.1.60", "2001:db8:1::60"}, port: 80},
	{label: "external", kind: "external", to: [2]string{"198.19.9.1", "2001:db8:9::1"}, port: 80},
	{label: "external-at-home", kind: "external", to: [2]string{"192.168.1.200", "2001:db8:1::200"}, port: 80},
	{label: "nas-at-home", kind: "external", to: [2]string{"192.168.1.202", "2001:db8:1::202"}, port: 80},
	{label: "nas-port-at-home", kind: "node-port", to: nodeAddrs["eth0"], port: 30081},
	{label: "ingress-at-home", kind: "ingress", to: [2]string{"192.168.1.201", "2001:db8:1::201"}, port: 80, host: "public.example.com"},
	{label: "external-remote", kind: "external", to: [2]string{"10.77.5.200", "2001:db8:5::200"}, port: 80},
	{label: "node-remote", kind: "external", to: [2]string{"10.77.5.12", "2001:db8:5::12"}, port: 80},
}

func (p probe) works(namespace string, from netip.Addr, to netip.AddrPort) bool {
	var c net.Conn
	if netns.In("/run/netns/"+namespace, func() (err error) {
		d := net.Dialer{Timeout: 2 * time.Second, LocalAddr: &net.TCPAddr{IP: from.AsSlice(), Zone: from.Zone()}}
		c, err = d.Dial("tcp", to.String())
		return err
	}) != nil {
		return false
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(10 * time.Second))
	switch p.kind {
	case "dns":
		m, _, err := new(dns.Client).ExchangeWithConn(new(dns.Msg).SetQuestion("cluster.local.", dns.TypeSOA), &dns.Conn{Conn: c})
		return err == nil && m.Rcode == dns.RcodeSuccess
	case "ingress":
		_, _ = fmt.Fprintf(c, "GET / HTTP/1.0\r\nHost: %s\r\nX-Forwarded-For: 192.168.1.50\r\n\r\n", p.host)
		r, err := http.ReadResponse(bufio.NewReader(c), nil)
		return err == nil && r.StatusCode == http.StatusOK
	}
	return true
}

// listed reports whether the probe's target is listed at an address; invalid: at any.
func (p probe) listed(targets []api.ExposureTarget, to netip.Addr) bool {
	port := spec.PolicyPort{Protocol: "tcp", First: p.port, Last: p.port}
	return slices.ContainsFunc(targets, func(t api.ExposureTarget) bool {
		return (t.Kind == p.kind || p.kind == "network" && t.Kind == "workload") && (!to.IsValid() || t.To.Contains(to)) &&
			(p.kind != "ingress" || t.Name == p.host) && (t.Ports == nil || slices.Contains(t.Ports, port))
	})
}

// targetsOf returns what `nodectl exposure` lists for a client on its NIC of node1, or for a device on all nodes.
func targetsOf(s *scenario.Scenario, at place, from netip.Addr) (targets []api.ExposureTarget, _ error) {
	if from.IsLinkLocalUnicast() {
		from = from.WithZone(at.link)
	}
	command := "nodectl exposure -o json --from " + from.String()
	if at.name != "device" {
		command += " --node node1"
	}
	out, err := s.Exec("node1", command)
	var list []api.NodeExposure
	if err = errors.Join(err, json.Unmarshal([]byte(out), &list)); err != nil {
		return nil, fmt.Errorf("exposure from %s: %w: %s", from, err, out)
	}
	for _, n := range list {
		for _, source := range n.Sources {
			if at.name == "device" || source.Interface == at.link {
				targets = append(targets, source.Reaches...)
			}
		}
	}
	return targets, nil
}

// promise is what docs/guides/trust.md says about one mode.
type promise struct {
	reaches map[string]string // the labels of probes, by place
	edges   string            // the NICs with untrusted neighbours
}

// allows reports whether a client reaches a probe's target. scope is a key of nodeAddrs, or empty.
func (w promise) allows(at place, p probe, scope string) bool {
	has := func(label string) bool { return slices.Contains(strings.Fields(w.reaches[at.name]), label) }
	switch {
	case scope == "tunnel": // only a device is inside the tunnel
		return at.name == "device" && has(p.label)
	case scope == "resolver":
		return p.kind == "dns" && (has("service") || has("resolver")) && (has("dns") || at.name == "device")
	case scope == "gateway":
		return has(p.label) && has("service")
	case scope != "" && (p.kind == "published" || p.kind == "node-port") && !slices.Contains(strings.Fields(w.edges), scope):
		return has(p.label) && has("published-at-home")
	}
	return has(p.label)
}

// cell is one probe of one client.
type cell struct {
	probe
	at     place
	from   netip.Addr
	target netip.AddrPort
	want   bool
	// anywhere is set for a port of all addresses at another address than the nearest, where it is listed.
	anywhere bool
}

// cellsOf returns the cells of a client with one IP version.
func cellsOf(at place, version int, want promise, tunnel string) (cells []cell) {
	from := netip.MustParseAddr(at.from[version])
	addrs := maps.Clone(nodeAddrs)
	addrs["tunnel"] = [2]string{tunnel}
	onLink := from.Is6() && from.IsLinkLocalUnicast()
	if onLink {
		from = from.WithZone("eth0")
		addrs = map[string][2]string{at.link: {1: "fe80::11%eth0"}}
	}
	for _, p := range exposureProbes {
		add := func(to, scope string) {
			c := cell{probe: p, at: at, from: from, target: netip.AddrPortFrom(netip.MustParseAddr(to), p.port),
				want: want.allows(at, p, scope), anywhere: scope != at.link && (scope != "" || p.kind == "node-port")}
			c.want = c.want && (!onLink || p.kind != "published" && p.kind != "node-port")
			cells = append(cells, c)
		}
		switch {
		case p.kind == "lan" && at.link == "eth0" && at.name != "device": // its own LAN
		case p.to[version] == "":
			for scope, to := range addrs {
				if to[version] != "" {
					add(to[version], scope)
				}
			}
		case !onLink:
			add(p.to[version], "")
		}
	}
	return cells
}

// check connects, and returns how the result differs from the list or from the promise.
func (c cell) check(list func() ([]api.ExposureTarget, error)) error {
	works := c.works(c.at.netns, c.from, c.target)
	targets, err := list()
	if err != nil {
		return err
	}
	listed := c.listed(targets, c.target.Addr().WithZone(""))
	if works && c.anywhere {
		listed = c.listed(targets, netip.Addr{})
	}
	if c.at.name == "device" && c.kind == "dns" { // it is not listed, since each device has it
		listed = works
	}
	if works != c.want || listed != works {
		return fmt.Errorf("%s to %s at %s: works %t, listed %t, want %t", c.at.name, c.label, c.target, works, listed, c.want)
	}
	return nil
}

// compare checks cells in parallel, and returns those that fail.
func compare(s *scenario.Scenario, cells []cell) (failed []cell, _ error) {
	lists := map[netip.Addr]func() ([]api.ExposureTarget, error){}
	errs := make([]error, len(cells))
	for _, c := range cells {
		lists[c.from] = sync.OnceValues(func() ([]api.ExposureTarget, error) { return targetsOf(s, c.at, c.from) })
	}
	// Open cells keep the nodes busy, so only some run at a time. Closed ones only wait, and come after them.
	for _, round := range []struct {
		open     bool
		parallel int
	}{{open: true, parallel: 32}, {parallel: len(cells)}} {
		var probing sync.WaitGroup
		slots := make(chan struct{}, round.parallel)
		for i, c := range cells {
			if c.want == round.open {
				slots <- struct{}{}
				probing.Go(func() { errs[i] = c.check(lists[c.from]); <-slots })
			}
		}
		probing.Wait()
	}
	for i, err := range errs {
		if err != nil {
			failed = append(failed, cells[i])
		}
	}
	return failed, errors.Join(errs...)
}

// addLink gives node1 a NIC with one machine on it, which is also the router for some remote clients.
func addLink(s *scenario.Scenario, name string, bits [2]int, remote ...string) (neighbour [2]string) {
	s.Netns(name)
	script := `ip link add $link up type veth peer name eth0 netns $link
		ip -n $link link set eth0 up; ip -n $link link set lo up
		`
	for version, own := range nodeAddrs[name] {
		neighbour[version] = strings.TrimSuffix(own, "11") + "50"
		flags := [2]string{"", "nodad"}[version]
		script += fmt.Sprintf(`ip address add %[1]s/%[3]d dev $link %[4]s; ip route add %[2]s dev $link
			ip -n $link address add %[2]s/%[3]d dev eth0 %[4]s; ip -n $link route add %[1]s dev eth0
			ip -n $link route add default via %[1]s
			`, own, neighbour[version], bits[version], flags)
	}
	for version, a := range remote {
		script += fmt.Sprintf("ip -n $link address add %s dev lo; ip route add %[1]s via %s\n", a, neighbour[version])
	}
	s.Shell("node1", "link="+name+"\n"+script)
	return neighbour
}

// exposureLab starts the nodes, and returns the clients except the device.
func exposureLab(t *testing.T) (*scenario.Scenario, []place) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: exposureNodefile, Encrypt: true})
	internet, customer := [2]string{"192.0.2.7", "2001:db8:ff::7"}, [2]string{"10.20.0.5", "fd20::5"}
	places := []place{
		{"guest", "guests", "guests", addLink(s, "guests", [2]int{24, 64})},
		{"neighbour", "wan", "wan", addLink(s, "wan", [2]int{24, 64})},
		{"internet", "wan", "wan", internet},
		{"on-link", "single", "single", addLink(s, "single", [2]int{32, 128})},
		{"link-local", "single", "single", [2]string{"169.254.7.50", "fe80::50"}},
		{"wide", "wide", "wide", addLink(s, "wide", [2]int{20, 56})},
		{"shared", "shared", "shared", addLink(s, "shared", [2]int{16, 64}, customer[:]...)},
		{"customer", "shared", "shared", customer},
		{"cgnat", "cgnat", "cgnat", addLink(s, "cgnat", [2]int{10, 64})},
		{"home", "pc", "eth0", [2]string{"192.168.1.50", "2001:db8:1::50"}},
		{"office", "pc", "eth0", [2]string{"10.30.0.5", "fd30::5"}},
	}
	s.Shell("node1", `ip address add 2001:db8:1::11/64 dev eth0 nodad
		ip -n wan address add 192.0.2.7/32 dev lo; ip route add 192.0.2.0/24 via 198.51.100.50
		ip -n wan address add 2001:db8:ff::7/128 dev lo; ip route add default via 2001:db8:3::50
		ip -n single address add 169.254.7.50/32 dev eth0; ip route add 169.254.7.50 dev single
		ip -n single address add fe80::50/64 dev eth0 nodad
		ip -6 address flush dev single scope link; ip address add fe80::11/64 dev single nodad
		ip route add 10.30.0.5 via 192.168.1.50; ip route add fd30::5 via 2001:db8:1::50
		sed -i 's/^node {/&\n ingress_address 192.168.1.201 2001:db8:1::201/' $NODENET_LAB_NODE_DIR/Nodefile`)
	s.Shell("node2", `ip link add cabin up type veth peer name cabin-end; ip link set cabin-end up
		ip address add 10.77.5.12/24 dev cabin; ip address add 2001:db8:5::12/64 dev cabin nodad`)
	vpsLab{s}.restart("node1")
	for name, host := range map[string]string{"pc": "50", "nas": "60"} {
		h := s.Host(name, "192.168.1."+host)
		h.Run("ip address add 2001:db8:1::" + host + "/64 dev eth0 nodad")
		h.Run("ip route replace default via 192.168.1.11")
		h.Run("ip route add default via 2001:db8:1::11")
		h.Serve(80)
	}
	s.Shell(scenario.Machine, `ip -n pc link set lo up; ip -n pc address add 10.30.0.5 dev lo; ip -n pc address add fd30::5 dev lo
		for i in 200 201 202; do
			ip -n pc route add 192.168.1.$i via 192.168.1.11; ip -n pc route add 2001:db8:1::$i via 2001:db8:1::11
		done`)
	return s, places
}

// TestExposure: in each mode, real connections of each kind of client to each address of a node reach what
// docs/guides/trust.md promises and `nodectl exposure` lists, in IPv4 and IPv6.
func TestExposure(t *testing.T) {
	for _, program := range []string{"wg-quick", "wg", "wireguard-go", "nft"} {
		needs.Program(t, program)
	}
	s, places := exposureLab(t)
	s.Until("node1", "nodectl trust deny 10.19.0.0/16 --on node1")
	s.Workload(1, "near", "--ip 10.244.1.5 --publish 8080:80 --publish 192.168.1.11:8081:80 --publish [2001:db8:1::11]:8081:80").Serve(80)
	s.Workload(2, "far", "--ip 10.244.2.5 --label app=web").Serve(80)
	db := s.Workload(1, "db", "--ip 10.244.1.6 --label app=db")
	db.Serve(80)
	db.Serve(81)
	s.Serve("node1", "program", 2222)
	laptop := newStockDevice(s, "laptop", "192.168.1.70")
	s.Shell("node1", `nodectl service add web --vip 10.96.0.30 --port 80 --node-port 30080 --select app=web \
			--address 198.19.9.1,2001:db8:9::1,192.168.1.200,2001:db8:1::200,10.77.5.200,2001:db8:5::200,10.77.5.12,2001:db8:5::12
		nodectl service add nas --port 80 --node-port 30081 --backend 192.168.1.60 --backend 2001:db8:1::60 \
			--address 192.168.1.202,2001:db8:1::202
		nodectl ingress add public.example.com web --allow-http
		nodectl ingress add shop.home.arpa web --allow-http
		nodectl ingress add admin.example.com web --allow-http --private
		printf 'policy db {\n select app=db\n ingress {\n port 80\n }\n}\n' | nodectl policy add -f -
		umask 077; nodectl device add laptop --node node1 --endpoint 192.168.1.11 >`+laptop.link+".conf")
	defer laptop.must("wg-quick down ./$link.conf || ! ip link show $link")
	laptop.up()
	laptop.must(`wg set $link peer "$(wg show $link peers)" allowed-ips 0.0.0.0/0
		ip route add default dev $link table 100; ip rule add from ` + laptop.addr + ` lookup 100`)
	places = append(places, place{"device", "laptop", "eth0", [2]string{laptop.addr}})
	s.Want(s.Run("node1", "nodectl ingress ls"), `^public\.example\.com .* public$`, `^shop\.home\.arpa .* private$`)
	tunnel := s.Match(s.Run("node1", "ip -4 address show dev nw-cluster"), `inet (24[\d.]+)`)

	const (
		public  = "public.example.com sync program published node-port external "
		atHome  = "published-at-home external-at-home nas-at-home nas-port-at-home ingress-at-home "
		routed  = atHome + "service near db-allowed far external-remote node-remote "
		trusted = public + routed + "shop.home.arpa admin.example.com dns "
		lan     = public + atHome + "external-remote node-remote shop.home.arpa admin.example.com dns resolver "
	)
	want := promise{edges: "wan single wide shared cgnat", reaches: map[string]string{
		"guest": lan, "home": lan, "office": public + atHome,
		"device": "published node-port published-at-home service near db-allowed far external external-at-home " +
			"external-remote node-remote",
	}}
	set := func(labels string, names ...string) {
		for _, name := range names {
			want.reaches[name] = labels
		}
	}
	check := func(when string) {
		t.Helper()
		var cells []cell
		for _, at := range places {
			for version, from := range at.from {
				if from != "" {
					cells = append(cells, cellsOf(at, version, want, tunnel)...)
				}
			}
		}
		s.Run("node1", "nodectl wait --converged")
		s.Applied(1)
		s.Applied(2)
		s.Eventually("connections match the list "+when, time.Minute, func() (err error) {
			t.Logf("%s: %d cells", when, len(cells))
			cells, err = compare(s, cells)
			return err
		})
	}
	set(public, "internet", "neighbour", "on-link", "link-local", "wide", "shared", "customer", "cgnat")
	check("in a closed cluster")
	s.Run("node1", "nodectl trust add 192.168.1.0/24 --on node1")
	s.Run("node1", "nodectl trust add 2001:db8:1::/64 --on node1")
	set(trusted, "home")
	dropsForged(s, "with all rules")
	func() { // a frozen daemon cannot repair the rules
		pid := s.Lab.Node(1).Proc.PID
		defer func() { _ = syscall.Kill(pid, syscall.SIGCONT) }()
		s.Shell("node1", fmt.Sprintf("kill -STOP %d; nft flush ruleset", pid))
		dropsForged(s, "after a flush")
	}()

	s.Shell("node2", `nodectl trust deny 192.168.2.0/24 --on node1; nodectl trust deny 192.168.1.0/24 --on node2
		nodectl trust add 192.0.2.0/24; nodectl trust add 2001:db8:ff::/48`)
	want.edges += " guests"
	set(public, "guest")
	set(trusted, "internet")
	check("with rules")
	s.Want(s.Run("node1", "nodectl trust ls"), `^2001:db8:2::/64 +node1 +guests +no `)
	s.Want(s.Run("node2", "nodectl exposure --node node1 --from internet"), `^node1, from the internet by IPv4 on wan `, `^node1, from 192\.0\.2\.0/24 \(trusted`,
		`^  ingress +public\.example\.com +198\.51\.100\.11 +80/tcp 443/tcp`)
	s.Want(s.Run("node2", "nodectl policy test --from 192.168.2.50 --to near:80"), "node1 does not trust the client")
	s.Want(s.Fail("node1", "nodectl explain near:80 --from 192.168.2.50"), "not a trusted client")

	s.Shell("node2", "nodectl trust rm 192.0.2.0/24; nodectl trust rm 2001:db8:ff::/48; nodectl trust open")
	want.edges = "shared guests"
	set(public+routed+"shop.home.arpa nas", "internet", "link-local", "office")
	set(public+routed+"shop.home.arpa nas dns", "neighbour", "wide", "cgnat")
	set(public+routed+"shop.home.arpa nas", "on-link")
	set(public+"shop.home.arpa", "guest", "shared", "customer")
	check("in an open cluster")
}

// dropsForged checks that a neighbour's datagrams reach no workload, also with the address of a trusted client.
func dropsForged(s *scenario.Scenario, when string) {
	t := s.T()
	server := datagramSocket(t, "near")
	defer func() { _ = server.Close() }()
	send := func(namespace, from string) {
		inNamespace(t, namespace, func() error {
			d := net.Dialer{LocalAddr: &net.UDPAddr{IP: net.ParseIP(from)}, Control: func(_, _ string, c syscall.RawConn) error {
				return c.Control(func(fd uintptr) { _ = syscall.SetsockoptInt(int(fd), syscall.SOL_IP, syscall.IP_TRANSPARENT, 1) })
			}}
			c, err := d.Dial("udp", fmt.Sprint("10.244.1.5:", datagramPort))
			if err != nil {
				return err
			}
			_, err = c.Write([]byte(namespace + " as " + from))
			return errors.Join(err, c.Close())
		})
	}
	for _, from := range []string{"198.51.100.50", "192.168.1.50", "192.168.1.12", "10.244.2.5", "10.244.1.6"} {
		send("wan", from)
	}
	send("pc", "192.168.1.50")
	_ = server.SetReadDeadline(time.Now().Add(time.Minute))
	b := make([]byte, 64)
	if n, err := server.Read(b); string(b[:n]) != "pc as 192.168.1.50" {
		t.Errorf("%s: the first datagram is %q, %v", when, b[:n], err)
	}
}
