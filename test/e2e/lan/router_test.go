package lan

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// dnsmasqAt runs a real dnsmasq on a machine of the LAN, with the file of that machine's name.
func dnsmasqAt(s *scenario.Scenario, machine, addr, conf string) *scenario.Process {
	s.Host(machine, addr)
	return runDnsmasq(s, machine, conf)
}

// runDnsmasq is dnsmasqAt for a machine that exists.
func runDnsmasq(s *scenario.Scenario, machine, conf string) *scenario.Process {
	s.File(machine+".conf", conf)
	return s.Background(scenario.Machine, fmt.Sprintf("ip netns exec %s %s --no-daemon --conf-file=%s/%[1]s.conf "+
		"--dhcp-leasefile=%[3]s/%[1]s.leases", machine, needs.Program(s.T(), "dnsmasq"), s.Dir()))
}

// leaseFor gets a machine its address by DHCP, and returns it.
func leaseFor(s *scenario.Scenario, machine, hostname string) string {
	s.File("bound.sh", "#!/bin/sh\n[ $1 = bound ] || exit 0\nip address flush dev eth0\nip address add $ip/$mask dev eth0\necho got $ip\n")
	return s.Match(s.Shell(scenario.Machine, "chmod +x bound.sh; ip netns exec "+machine+
		" udhcpc -nq -t 60 -T 1 -s ./bound.sh -x hostname:"+hostname), `^got (\S+)$`)
}

// TestSystemRouterKeepsDHCP has a router that serves DHCP, and forwards what it does not know to the floating IP.
func TestSystemRouterKeepsDHCP(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	dnsmasqAt(s, "box", "192.168.1.2", "no-resolv\nno-hosts\nno-ping\nserver=192.168.1.53\ndomain=lan\nlocal=/lan/\n"+
		"address=/example.com/198.51.100.7\ndhcp-range=192.168.1.100,192.168.1.150,12h\n")
	s.Host("kid", "192.168.1.3")
	tablet := leaseFor(s, "kid", "tablet")
	cert, key := plugintest.Certificate(t, "dns.example")
	for i, n := range []*lab.Node{s.Lab.Node(1), s.Lab.Node(2)} {
		blocks := fmt.Sprintf("\n.:53 tls://.:853 {\ntls %s %s\ncluster cluster.local\ncluster_upstreams\nblocklist\nloop\ncache\n"+
			"forward . 192.0.2.1\n}\n", cert, key)
		text, err := os.ReadFile(filepath.Join(n.Dir, "Nodefile"))
		must(t, err)
		must(t, os.WriteFile(filepath.Join(n.Dir, "Nodefile"), append(text, blocks...), 0o644))
		must(t, syscall.Kill(n.Proc.PID, syscall.SIGHUP))
		s.Until(fmt.Sprint("node", i+1), "ss -ltn", `:853 `)
	}
	s.Want(s.Fail("node1", "nodectl dns option set --address 10.9.9.9"), "on the LAN of no node")
	s.Want(s.Fail("node1", "nodectl dns option set --address 192.168.1.12"), "node node2 has it")
	s.Shell("node1", `set -e; nodectl dns option set --address 192.168.1.53
		nodectl dns upstream set 192.168.1.2 --domain lan --domain 192.168.1.0/24 --domain example.com
		nodectl dns upstream set 203.0.113.10 --domain other.example
		nodectl dns group add kids tablet; nodectl dns block games.example.com --group kids
		nodectl dns block --regexp '^[0-9]{1,3}\.ads' --group kids; nodectl dns block --regexp '^1\d\d\.'
		nodectl export >all.conf; nodectl diff -f all.conf; nodectl wait --converged`)
	s.Want(s.Run("node1", "nodectl export"), `^dns_rule block "?/\^\[0-9\]\{1,3\}`)
	works := func() {
		t.Helper()
		// The very first response of a node must have the group, or the client would cache the real address.
		s.Want(s.Until(scenario.Machine, "ip netns exec kid dig +short +timeout=1 +tries=1 @192.168.1.53 games.example.com",
			`^[0-9.]+$`), `^0\.0\.0\.0$`)
		for query, want := range map[string]string{
			"+tls games.example.com": `^0\.0\.0\.0$`, "www.example.com": `^198\.51\.100\.7$`,
			"tablet.lan": "^" + tablet + "$", "+noshort +comments -x 192.168.1.99": "NXDOMAIN",
		} {
			s.Until(scenario.Machine, "ip netns exec kid dig +short +timeout=1 +tries=1 @192.168.1.53 "+query, want)
		}
	}
	works()
	s.Until("node2", "nodectl dns stats", `^tablet +`+tablet)
	for _, node := range []string{"node1", "node2"} {
		s.Want(s.Run(node, "nodectl dns trace games.example.com --from tablet"), `client in kids`)
	}
	status := s.Until("node1", "nodectl status", `1\.53 at node`)
	s.Reject(status, "sends queries back")

	holder := s.Match(status, `1\.53 at (node\d)`)
	s.Run(scenario.Machine, "nodectl lab cut "+holder)
	s.Run(scenario.Machine, "nodectl lab kill -9 "+holder)
	works()
}

// sameFile has what people write into dnsmasq's file.
const sameFile = `no-resolv
no-hosts
no-ping
domain=lan
local=/lan/
expand-hosts
dhcp-range=192.168.1.100,192.168.1.199,12h
dhcp-host=02:00:00:00:03:01,192.168.1.20,my_nas
dhcp-host=printer,192.168.1.21
host-record=media_box.lan,192.168.1.30
cname=films.lan,media_box.lan
cname=backup.lan,my_nas
address=/apps.lan/192.168.1.31
address=/ads.example/0.0.0.0
txt-record=note.lan,"hello"
mx-host=lan,media_box.lan,5
srv-host=_ipp._tcp.lan,printer.lan,631
`

// TestSystemSameAsDnsmasq lets dnsmasq and then nodenet serve one file to the same machines, and compares.
func TestSystemSameAsDnsmasq(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	old := dnsmasqAt(s, "old", "192.168.1.53", sameFile)
	machines := map[string]string{"one": "whatever", "two": "printer", "three": "Work_Laptop"}
	for i, name := range []string{"one", "two", "three"} {
		s.Host(name, fmt.Sprint("192.168.1.", 3+i))
		s.Run(scenario.Machine, fmt.Sprintf("ip -n %s link set eth0 address 02:00:00:00:03:0%d", name, i+1))
	}
	leases := func() map[string]string {
		got := map[string]string{}
		for name, hostname := range machines {
			got[name] = leaseFor(s, name, hostname)
		}
		return got
	}
	// Of a CNAME chain, the last line counts.
	dig := func(query string) string {
		return "ip netns exec two sh -c 'dig +short +timeout=1 +tries=1 @192.168.1.53 " + query + " | tail -n 1 | sed s/^/=/; echo .'"
	}
	before := leases()
	responses := map[string]string{}
	for query := range strings.SplitSeq("my_nas.lan,my_nas,printer.lan,printer,work_laptop.lan,media_box.lan,films.lan,backup.lan,"+
		"apps.lan,a.b.apps.lan,x.ads.example,whatever.lan,nobody.lan,note.lan TXT,lan MX,_ipp._tcp.lan SRV,-x 192.168.1.21,-x 192.168.1.30", ",") {
		responses[query] = s.Run(scenario.Machine, dig(query))
	}
	s.Want(responses["my_nas.lan"], `=192\.168\.1\.20`)
	old.Stop()
	s.Run(scenario.Machine, "ip -n old address flush dev eth0")

	const network = "nodectl network add home 192.168.1.0/24 --uplink eth0 --gateway 192.168.1.1 --range 192.168.1.100-192.168.1.199"
	s.Run("node1", network)
	s.Until("node1", "nodectl confirm", "stays an uplink")
	s.Want(s.Fail("node1", "nodectl lease import old.conf old.leases"), "no-resolv excludes")
	s.Run("node1", "nodectl dns upstream set 192.168.1.1")
	s.Run("node1", "nodectl lease import old.conf old.leases")
	s.Run("node1", network+" --replace --dhcp --dhcp-domain lan --dhcp-dns-address 192.168.1.53")
	if diff := cmp.Diff(before, leases()); diff != "" {
		t.Errorf("addresses (-dnsmasq +nodenet):\n%s", diff)
	}
	for query, want := range responses {
		s.Until(scenario.Machine, dig(query), `\A`+regexp.QuoteMeta(strings.TrimSpace(want)))
	}
}
