package lan

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// guestsNodefile has two LANs. The nodes have no address on the second, and no IPv6 address on either.
const guestsNodefile = `network pods 10.244.0.0/16
network home 192.168.1.0/24 {
    uplink eth0
    gateway 192.168.1.1
    range 192.168.1.100-192.168.1.199
    dhcp {
        domain home.arpa
        dns_address 192.168.1.53 fd00:1::53
    }
}
network guests 192.168.2.0/24 {
    uplink eth1
    gateway 192.168.2.1
    range 192.168.2.100-192.168.2.199
    dhcp {
        dns_address fd00:2::53
    }
}
.:53 {
    cluster cluster.local in-addr.arpa {
        fallthrough in-addr.arpa
    }
    forward . 192.168.1.5
}
whoami.example.com:53 {
    whoami
}
corp.example.com:53 {
    forward . 192.168.1.5:54
}
`

// lans is a lab with that Nodefile, a laptop at home and a guest.
type lans struct{ pair }

var resolversOf = map[string][]string{"laptop": {"192.168.1.53", "fd00:1::53"}, "guest": {"192.168.2.199", "fd00:2::53"}}

func dig(machine, server, query string) string {
	return fmt.Sprintf("ip netns exec %s dig +timeout=1 +tries=1 @%s %s", machine, server, query)
}

// resolve waits until both machines resolve an outside name at all their servers.
func (s *lans) resolve() {
	s.T().Helper()
	for machine, servers := range resolversOf {
		for _, server := range servers {
			for _, how := range []string{"+notcp", "+tcp"} {
				s.Until(scenario.Machine, dig(machine, server, how+" +short www.example.com"), `^198\.51\.100\.80$`)
			}
		}
	}
}

func (s *lans) prints(p *scenario.Process, pattern string) string {
	s.T().Helper()
	s.Eventually(pattern, 2*time.Minute, func() error { return matches(p.Output(), pattern) })
	return p.Output()
}

// TestSystemSeveralLANs: two nodes are the resolver of a home and of its guests, over IPv4 and IPv6.
func TestSystemSeveralLANs(t *testing.T) {
	for _, program := range []string{"dhclient", "dnsmasq", "busybox", "tcpdump"} {
		needs.Program(t, program)
	}
	s := &lans{pair{Scenario: scenario.Up(t, lab.Options{Nodes: 2, Nodefile: guestsNodefile, Stopped: true})}}
	s.build()
	laptop, guest := s.laptopComesHome(), s.guestArrives()
	s.resolve()

	t.Log("the server sees each guest's address, and hides the home's names")
	for i, own := range []string{guest, "fd00:2::7"} {
		server := resolversOf["guest"][i]
		s.Until(scenario.Machine, dig("guest", server, "whoami.example.com"), `A\s+`+own+`$`)
		for _, query := range []string{"laptop.home.arpa", "laptop.default.pod.cluster.local", "-x " + laptop} {
			s.Until(scenario.Machine, dig("laptop", resolversOf["laptop"][i], query), `ANSWER: [1-9]`)
			s.Want(s.Until(scenario.Machine, dig("guest", server, query), "status:"), "NXDOMAIN")
		}
	}
	owner := s.Match(s.Until("node1", "nodectl status", "2.199 at"), `2\.199 at (node\d)`)
	s.onlyDNS(int(owner[4] - '0'))

	t.Log("a node loses its upstream")
	other := map[string]string{"node1": "node2", "node2": "node1"}[owner]
	_, _ = s.Exec(scenario.Machine, dig("laptop", "192.168.1.1"+other[4:], "www.corp.example.com")) // that failure does not count
	s.Run(scenario.Machine, "ip -n upstream route add blackhole 192.168.1.1"+owner[4:])
	s.resolve()
	s.Until(owner, "nodectl status", "leaves dns_address to others", "0 of 4 external")

	t.Log("the other node loses the guests' LAN, then dies: local names are still served")
	s.Run(scenario.Machine, "ip -n guest link set "+other+" down")
	for _, server := range resolversOf["guest"] {
		s.Until(scenario.Machine, dig("guest", server, "whoami.example.com"), "NOERROR")
	}
	if err := s.Lab.Kill(t.Context(), other, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	for _, server := range resolversOf["laptop"] {
		s.Until(scenario.Machine, dig("laptop", server, "+short laptop.home.arpa"), "^"+laptop+"$")
	}
}

func (s *lans) build() {
	s.Host("upstream", "192.168.1.5")
	s.Background(scenario.Machine, "ip netns exec upstream dnsmasq -k --pid-file --log-facility=- --conf-file=/dev/null "+
		"--no-resolv --no-hosts --local=/#/ --address=/www.example.com/198.51.100.80")
	s.Netns("guest")
	s.Run(scenario.Machine, "ip -n guest link add eth0 address 02:00:00:00:02:07 up type bridge")
	for _, node := range []string{"node1", "node2"} {
		s.Shell(node, `sysctl -qw net.ipv4.conf.all.rp_filter=1
			ip link add eth1 up type veth peer name `+node+` netns guest; ip -n guest link set `+node+` master eth0 up`)
		if err := s.Lab.Start(s.T().Context(), node); err != nil {
			s.T().Fatal(err)
		}
		s.Until(node, "nodectl confirm", "eth0")
	}
	s.Until("node1", "nodectl status", `served with node2.*served with node2`)
	s.Until("node2", "nodectl status", `served with node1.*served with node1`)
}

// laptopComesHome starts dhclient with a lease of another subnet, and returns its new address.
func (s *lans) laptopComesHome() string {
	s.Host("laptop", "192.168.1.4")
	s.Run(scenario.Machine, "ip -n laptop address add fd00:1::4/64 dev eth0 nodad")
	leases := s.write("leases", `lease { interface "eth0"; fixed-address 10.20.0.99; option subnet-mask 255.255.255.0;
renew never; rebind never; expire never; }
`)
	client := s.Background(scenario.Machine, fmt.Sprintf(
		"ip netns exec laptop dhclient -4 -d -cf %s -lf %s -pf %[2]s.pid -sf /bin/true eth0",
		s.write("conf", `send host-name "laptop"; reboot 600; timeout 600; initial-interval 1;`), leases))
	return s.Match(s.prints(client, `(?s)DHCPREQUEST for 10\.20\.0\.99.*DHCPNAK.*bound to \S+ `), `bound to (\S+)`)
}

// guestArrives checks what DHCP and router advertisements tell the guest, and returns its address.
func (s *lans) guestArrives() string {
	out := s.Run(scenario.Machine, "ip netns exec guest busybox udhcpc -fnq -t 100 -T 1 -s "+s.write("bound", floorScript))
	s.Want(out, `dns=192\.168\.2\.199 server`)
	wire := s.Background(scenario.Machine, "ip netns exec guest tcpdump -lnv --immediate-mode -i eth0 icmp6")
	s.prints(wire, "listening on")
	s.Shell(scenario.Machine, `for off in 1 0; do ip netns exec guest sysctl -qw net.ipv6.conf.eth0.disable_ipv6=$off; done
		ip -n guest address add fd00:2::7/128 dev eth0 nodad`)
	s.prints(wire, `rdnss.*lifetime 1800s, addr: fd00:2::53`)
	wire.Stop()
	s.Reject(s.Until(scenario.Machine, "ip -n guest -6 route", `^fd00:2::/64`), "default")
	return s.Match(out, ` ip=(\S+)/24`)
}

// onlyDNS lets the guest use the owner of its name server as a router.
func (s *lans) onlyDNS(n int) {
	node := s.Lab.Node(n)
	s.Serve(node.Name, "host", 8080)
	pod := s.Workload(n, "pod", "--network pods").Addr
	s.Run(node.Name, "ip route add 192.168.2.0/24 dev nn-guests") // so that no missing route hides a hole
	s.Run(scenario.Machine, "ip -n guest route replace default via 192.168.2.199")
	const curl, ping = "ip netns exec guest curl -sS --noproxy '*' -m1 ", "ip netns exec guest ping -c1 -W1 "
	inside := []string{curl + node.Addr.String() + ":8080", ping + pod}
	all := append([]string{curl + "192.168.2.199:8080", ping + "192.168.1.5",
		"ip netns exec laptop curl -sS --noproxy '*' -m1 '[fd00:1::53]:8080'"}, inside...)
	s.Reject(s.Shell(scenario.Machine, strings.Join(append(all, "wait"), " && echo REACHED &\n")), "REACHED")
	for _, from := range []string{"192.168.2.7", "fd00:2::7"} {
		s.Want(s.Run(node.Name, "nodectl exposure --node "+node.Name+" --from "+from), `\A.*(\n +dns .*)+\s*\z`)
	}

	s.T().Log("workloads on that LAN are no guests")
	s.Run(scenario.Machine, "ip -n guest address add 192.168.2.1/24 dev eth0") // they ask for the MAC of their gateway
	s.Workload(n, "kiosk", "--network guests")
	s.Until(scenario.Machine, "ip netns exec kiosk ping -c1 -W1 "+pod)
	s.Until(scenario.Machine, dig("kiosk", "10.96.0.10", "+short pod.default.pod.cluster.local"), "^"+pod+"$")
	s.Run(node.Name, "nodectl detach kiosk")

	s.Run(node.Name, "nodectl trust add 192.168.2.0/24")
	for _, command := range inside {
		s.Until(scenario.Machine, command)
	}
	s.Run(node.Name, "nodectl trust rm 192.168.2.0/24")
	s.Run(node.Name, "ip route del 192.168.2.0/24 dev nn-guests")
}
