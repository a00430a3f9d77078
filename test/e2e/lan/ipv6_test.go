package lan

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/spec"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

const dualNodefile = `network pods 10.244.0.0/16 fd00:10:244::/112 {
    dhcp {
        ipv6
    }
}
network seg 10.50.0.0/16 fd00:10:50::/64 {
    overlay ethernet
    dhcp {
        ipv6
    }
}
services 10.96.0.0/12 fd00:10:96::/108
`

// dualFiles configure the clients. All have the same DUID, as clones do.
var dualFiles = map[string]string{
	// A client sees none of this machine's files for leases, resolvers and services, and has its own host name.
	"guest": `name=$1; shift
exec ip netns exec $name unshare -u sh -ec '
hostname $0
for d in /run /var/lib /etc/systemd; do [ ! -d $d ] || mount -t tmpfs none $d; done
mkdir -p /run/systemd/network /var/lib/dhcpcd
cp eth0.network /run/systemd/network
mount -o remount,bind,ro /sys # so nobody waits for udev
exec "$@"' $name "$@"
`,
	"dhclient.sh": `#!/bin/sh
case $reason in
BOUND | REBOOT)
	ip address replace $new_ip_address/$new_subnet_mask dev eth0
	ip route replace default via $new_routers ;;
BOUND6 | REBIND6 | RENEW6)
	ip address replace $new_ip6_address/128 dev eth0
	echo "$reason $new_ip6_address dns $new_dhcp6_name_servers search $new_dhcp6_domain_search" ;;
esac
`,
	"dhclient.conf": `send host-name = gethostname();
request subnet-mask, routers, dhcp6.name-servers, dhcp6.domain-search;
timeout 600;
initial-interval 1;
backoff-cutoff 2;
`,
	"dhclient6.conf": `send dhcp6.client-id 0:2:0:0:ab:11:1:2:3:4;
request dhcp6.name-servers, dhcp6.domain-search;
`,
	"dhcpcd.conf": "duid 00:02:00:00:ab:11:01:02:03:04\niaid 1\nhostname\nnoarp\nnoipv4ll\nnodelay\ntimeout 0\n",
	"eth0.network": `[Match]
Name=eth0
[Network]
DHCP=ipv4
[DHCPv4]
ClientIdentifier=mac
UseHostname=no
[DHCPv6]
UseHostname=no
IAID=1
DUIDType=vendor
DUIDRawData=00:00:ab:11:01:02:03:04
`,
}

// dual is a lab with IPv6 for machines.
type dual struct{ *scenario.Scenario }

// plug makes a machine on a bridge of node1.
func (s dual) plug(name, bridge string) {
	s.Netns(name)
	s.Shell(scenario.Machine, fmt.Sprintf(`ip -n %[1]s link add t%[2]s type veth peer name eth0 netns %[2]s
ip -n %[1]s link set t%[2]s master %[3]s up
ip -n %[2]s link set eth0 up`, s.Lab.Name()+"-node1", name, bridge))
}

func (s dual) client(name, cmdline string) *scenario.Process {
	p := s.Start(scenario.Machine, "sh guest "+name+" "+cmdline)
	s.T().Cleanup(func() {
		if s.T().Failed() {
			s.T().Logf("%s: %s:\n%s", name, cmdline, p.Output())
		}
	})
	return p
}

func (s dual) dhclient(name string) {
	s.client(name, "dhclient -d -cf dhclient.conf -sf "+s.Dir()+"/dhclient.sh -lf /run/leases --no-pid eth0")
}

// dhclient6 starts the client with the leases that the file has.
func (s dual) dhclient6(name, leases string) *scenario.Process {
	s.in(name, "ip -6 address show dev eth0 scope link -tentative", "fe80::")
	s.Shell(scenario.Machine, "touch "+leases)
	return s.client(name, fmt.Sprintf("dhclient -6 -d -cf dhclient6.conf -sf %[1]s/dhclient.sh -lf %[1]s/%s --no-pid eth0",
		s.Dir(), leases))
}

// in waits until a command succeeds in a machine or a container.
func (s dual) in(name, cmdline string, patterns ...string) string {
	s.T().Helper()
	return s.Until(scenario.Machine, "ip netns exec "+name+" "+cmdline, patterns...)
}

func (s dual) prints(p *scenario.Process, text string) {
	s.T().Helper()
	s.Eventually(p.Cmdline+" prints "+text, 2*time.Minute, func() error {
		if !strings.Contains(p.Output(), text) {
			return fmt.Errorf("it has printed:\n%s", p.Output())
		}
		return nil
	})
}

// hasIPv6 waits until a machine has the twin of its IPv4 address and no other one, a route, and a name by which a
// container of another node reaches it. It returns the address.
func (s dual) hasIPv6(name, range4, range6, container string) string {
	s.T().Helper()
	v4 := netip.MustParseAddr(s.Match(s.in(name, "ip -4 address show dev eth0", "inet "), `inet ([\d.]+)`))
	v6 := spec.Twin(netip.MustParsePrefix(range4), netip.MustParsePrefix(range6), v4).String()
	s.in(name, "ip -6 -o address show dev eth0 scope global -tentative", `\A.* inet6 `+v6+`/128 .*\n\z`)
	s.in(name, "ip -6 route show default", `via fe80::6e6e:1 `)
	fqdn := name + ".default.pod.cluster.local"
	s.in(container, "dig +short +time=1 @10.96.0.10 AAAA "+fqdn, `\A`+v6+`\n\z`)
	s.in(name, "dig +short +time=1 @fd00:10:96::a -x "+v6, "^"+regexp.QuoteMeta(fqdn))
	s.in(container, "ping -c1 -W1 "+v6)
	s.Until("node2", "nodectl lease ls", regexp.QuoteMeta(v4.String())+" .* "+name+" .* "+v6+"$")
	return v6
}

// moves takes a machine to node2. Its address, routes and router follow, and its client notices nothing.
func (s dual) moves() {
	addr := s.hasIPv6("mover", "10.50.0.0/16", "fd00:10:50::/64", "seg2")
	s.Shell(scenario.Machine, fmt.Sprintf(`ip -n %[1]s-node1 link set tmover netns %[1]s-node2
ip -n %[1]s-node2 link set tmover master nn-seg up`, s.Lab.Name()))
	s.in("mover", "ping -c1 -W1 10.50.0.1")
	s.Until("node1", "nodectl lease ls", " mover +node2 .* "+addr+"$")
	mac := s.Match(s.Run("node2", "ip link show nn-seg"), `link/ether (\S+)`)
	s.in("mover", "ip -6 neighbour show fe80::6e6e:1", mac+" router")
	s.Run(scenario.Machine, "ip -n mover -6 neighbour flush dev eth0")
	s.in("mover", "ping -c1 -W1 fe80::6e6e:1%eth0")
	s.in("mover", "ip -6 neighbour show fe80::6e6e:1", mac+" router")
	for node, container := range map[string]string{"node1": "seg1", "node2": "seg2"} {
		s.hasIPv6("mover", "10.50.0.0/16", "fd00:10:50::/64", container)
		s.Until(node, "ip -6 route show "+addr, "^"+addr+" ")
		s.Until(node, "ping -c1 -W1 "+addr)
	}
}

// TestSystemIPv6OfMachines: three real clients get IPv6, and nobody else hears of it.
func TestSystemIPv6OfMachines(t *testing.T) {
	needs.Program(t, "dhclient")
	needs.Program(t, "dhcpcd")
	const networkd = "/lib/systemd/systemd-networkd"
	needs.Program(t, networkd)
	s := dual{scenario.Up(t, lab.Options{Nodes: 2, Nodefile: dualNodefile})}
	for name, text := range dualFiles {
		if err := os.WriteFile(filepath.Join(s.Dir(), name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	pods := func(name string) string {
		t.Helper()
		return s.hasIPv6(name, "10.244.0.0/16", "fd00:10:244::/112", "far")
	}
	s.Workload(1, "near", "--network pods")
	s.Workload(2, "far", "--network pods")
	s.Workload(1, "seg1", "--network seg")
	s.Workload(2, "seg2", "--network seg")
	for _, name := range []string{"isc", "cd", "sd", "clone", "silent"} {
		s.plug(name, "nn-pods")
	}
	s.plug("mover", "nn-seg")

	// This one asks before it has an IPv4 lease.
	isc := s.dhclient6("isc", "isc.leases")
	s.prints(isc, "XMT: Solicit")
	s.dhclient("isc")
	s.dhclient("clone")
	s.dhclient("mover")
	s.client("cd", "dhcpcd -B -f "+s.Dir()+"/dhcpcd.conf -c /bin/true eth0")
	s.client("sd", networkd)
	s.dhclient6("mover", "mover.leases")
	iscAddr := pods("isc")
	s.prints(isc, "BOUND6 "+iscAddr+" dns fd00:10:96::a search default.svc.cluster.local")
	pods("cd")
	sd := pods("sd")

	// A machine without a DHCPv6 client has no AAAA record. With the leases of another, it gets its own address.
	s.in("far", "dig +short +time=1 @10.96.0.10 A clone.default.pod.cluster.local", `^10\.244\.`)
	s.in("far", "dig +short +time=1 @10.96.0.10 AAAA clone.default.pod.cluster.local", `\A\z`)
	s.Shell(scenario.Machine, "cp isc.leases clone.leases")
	s.dhclient6("clone", "clone.leases")
	pods("clone")
	pods("isc")

	// Nobody else can send from a leased address.
	s.Run(scenario.Machine, "ip -n clone address add "+sd+"/128 dev eth0 nodad")
	s.Fail(scenario.Machine, "ip netns exec clone ping -c1 -W1 -I "+sd+" fd00:10:96::a")
	s.Until("node1", "nodectl status", `dhcp6 .*pods: offered to 4 machines; seg: offered to 1 machine`)
	s.Run(scenario.Machine, "ip -n clone address del "+sd+"/128 dev eth0")

	// An attached machine is a backend and obeys policies over IPv6.
	out := strings.Fields(s.Run("node1",
		"nodectl attach --tap 1000:1000 --multi-queue --name db --network pods --label app=db"))
	db := s.Hypervisor("node1", out[0], 1000, "db", out[1])
	s.dhclient("db")
	s.dhclient6("db", "db.leases")
	dbURL := "http://[" + pods("db") + "]/"
	db.Run("ip link set lo up") // Go listens on IPv6 only if it has ::1
	db.Serve(80)
	s.Run("node1", "nodectl service add db --port 80 --select app=db --families ipv6")
	vip := strings.TrimSpace(s.in("far", "dig +short +time=1 @10.96.0.10 AAAA db.default.svc.cluster.local", "^fd00:"))
	s.in("far", "curl -sS -m2 http://["+vip+"]/", "^db saw ")
	s.in("sd", "curl -sS -m2 http://["+vip+"]/", "^db saw ")
	s.File("policy", "policy db {\n select app=db\n ingress {\n from labels app=web\n }\n}\n")
	s.Run("node1", "nodectl policy add -f policy")
	s.Fail(scenario.Machine, "ip netns exec sd curl -sS -m1 "+dbURL)
	s.Run("node1", "nodectl policy rm db")
	s.in("sd", "curl -sS -m2 "+dbURL, "^db saw "+sd+"$")

	s.moves()

	for _, name := range []string{"near", "far", "seg1", "seg2", "silent"} {
		s.in(name, "cat /proc/net/snmp6", `^Icmp6InRouterAdvertisements\s+0$`)
	}

	// Without `ipv6` the machines lose their router, and the bridge its address.
	node := s.Lab.Node(1)
	s.Shell(scenario.Machine, "sed -i '/^ *ipv6$/d' "+filepath.Join(node.Dir, "Nodefile"))
	if err := syscall.Kill(node.Proc.PID, syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	s.Gone(scenario.Machine, "ip -n isc -6 route", "default")
	s.Gone("node1", "ip -6 address", "fe80::6e6e:1")
}
