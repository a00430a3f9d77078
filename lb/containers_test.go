package lb

import (
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/lb/hostfw"
	"nodenet/lb/nft"
	"nodenet/test/harness/needs"
)

// dockerHost is a topology whose node has further networks, each with one machine at .2 and ::2.
type dockerHost struct {
	*topology
	behind map[string]*space
	n      map[string]int
	h      hostfw.Host
}

func newDockerHost(t *testing.T) *dockerHost {
	needs.Program(t, "iptables-nft")
	d := &dockerHost{topology: newTopology(t, testView()), behind: map[string]*space{}, n: map[string]int{}}
	d.halt()
	for i, link := range []string{"docker0", "br-0123456789ab", "custom", "podman0", "br-lan", "wg0"} {
		s := newSpace(t)
		s.sysctl("net/ipv6/conf/default/accept_dad", "0")
		d.node.veth(link, s, "eth0")
		d.node.up(link, fmt.Sprintf("172.17.%d.1/24", i), fmt.Sprintf("fd17:%d::1/64", i))
		s.up("eth0", fmt.Sprintf("172.17.%d.2/24", i), fmt.Sprintf("fd17:%d::2/64", i))
		s.route("default", fmt.Sprintf("172.17.%d.1", i), "", "")
		s.route("::/0", fmt.Sprintf("fd17:%d::1", i), "", "")
		s.serve(link, "0.0.0.0:80", "0.0.0.0:53")
		s.serve(link, "[::]:80", "[::]:53")
		d.behind[link], d.n[link], d.h.Links = s, i, append(d.h.Links, link)
	}
	d.outer.route("172.17.0.0/16", "192.0.2.11", "", "")
	d.outer.route("fd17::/16", "2001:db8::11", "", "")
	d.h.Forwarding = [2]hostfw.Forwarding{{TurnedOn: true}, {TurnedOn: true}}
	return d
}

// startDocker types what Docker 26 does when it finds forwarding on, with the published port 8080.
func (d *dockerHost) startDocker(iptables string) {
	ip6tables := strings.Replace(iptables, "ip", "ip6", 1)
	for _, tool := range []string{iptables, ip6tables} {
		commands := []string{"-N DOCKER", "-N DOCKER-USER", "-A FORWARD -j DOCKER-USER", "-A DOCKER -p tcp --dport 81 -j ACCEPT"}
		for _, bridge := range []string{"docker0", "br-0123456789ab", "custom"} {
			commands = append(commands, "-A FORWARD -o "+bridge+" -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
				"-A FORWARD -o "+bridge+" -j DOCKER", "-A FORWARD -i "+bridge+" -j ACCEPT")
		}
		for _, c := range commands {
			d.node.tool(tool, strings.Fields(c)...)
		}
	}
	d.node.tool(iptables, strings.Fields("-t nat -A PREROUTING -p tcp --dport 8080 -d 192.0.2.11 -j DNAT --to 172.17.3.2:80")...)
}

// reaches waits until a machine reaches the one behind a link, or does not, by both IP versions.
func (d *dockerHost) reaches(from *space, link string, want bool) {
	d.t.Helper()
	for _, addr := range []string{"172.17.%d.2:80", "[fd17:%d::2]:80"} {
		addr = fmt.Sprintf(addr, d.n[link])
		eventually(d.t, fmt.Sprintf("%s (%s) is reached: %t", link, addr, want), func() bool {
			return strings.HasPrefix(from.call("tcp", addr), link+" ") == want
		})
	}
}

func (d *dockerHost) leave() (remarks []string) {
	d.t.Helper()
	d.node.do(func() {
		var err error
		remarks, err = hostfw.LeaveContainerRules(d.h)
		d.node.must("leave rules", err)
		_, err = Cleanup(d.t.Context())
		d.node.must("cleanup", err)
	})
	return remarks
}

// Where nodenet has turned forwarding on before Docker, unpublished ports are as closed as by Docker's own
// policy, and nothing else is.
func TestUnpublishedPorts(t *testing.T) {
	d := newDockerHost(t)
	d.host = func() (hostfw.Host, error) { return d.h, nil }
	d.start(testView())
	d.reaches(d.outer, "podman0", true) // without Docker it is so on every host
	d.startDocker("iptables-nft")
	closed := func() {
		t.Helper()
		for _, link := range []string{"docker0", "br-0123456789ab", "custom", "podman0"} {
			d.reaches(d.outer, link, false)
		}
		d.reaches(d.behind["br-lan"], "br-0123456789ab", false)
		d.reaches(d.outer, "br-lan", true)
		d.reaches(d.outer, "wg0", true)
		d.reaches(d.behind["podman0"], "wg0", true)
		if got := d.outer.call("tcp", "192.0.2.11:8080", "podman0 192.0.2.1"); got != "podman0 192.0.2.1" {
			t.Errorf("published port: %s", got)
		}
	}
	closed()

	t.Log("a rule that the administrator appends counts, and iptables can still read its table")
	for _, tool := range []string{"iptables-nft", "ip6tables-nft"} {
		d.node.tool(tool, strings.Fields("-A FORWARD -i wg0 -j ACCEPT")...)
	}
	d.reaches(d.behind["wg0"], "docker0", true)
	if rules := d.node.tool("iptables-nft", "-S"); !strings.Contains(rules,
		"-A UNPUBLISHED-PORTS -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j RETURN") {
		t.Errorf("iptables -S:\n%s", rules)
	}

	t.Log("a restart changes nothing")
	d.halt()
	before := d.node.nft("", "-a", "-s", "list", "table", "ip", "filter")
	d.start(testView())
	if diff := cmp.Diff(before, d.node.nft("", "-a", "-s", "list", "table", "ip", "filter")); diff != "" {
		t.Errorf("rules (-before +after):\n%s", diff)
	}

	t.Log("our own rules in DOCKER-USER do not open them to workloads")
	d.node.do(func() {
		_, err := d.lb.Integrate([]string{hostfw.Docker}, false, false)
		d.node.must("integrate", err)
	})
	d.reaches(d.w1, "docker0", false)

	t.Log("they stay closed after a cleanup, also when the record of forwarding is gone")
	d.halt()
	d.leave()
	d.h.Forwarding = [2]hostfw.Forwarding{}
	if remarks := d.leave(); len(remarks) != 2 {
		t.Errorf("remarks %q", remarks)
	}
	d.reaches(d.outer, "docker0", false)
	if rules := d.node.nft("", "list", "ruleset"); strings.Contains(rules, nft.TableName) {
		t.Errorf("after the cleanup:\n%s", rules)
	}

	t.Log("on a router they are open, as without nodenet")
	d.h.Forwarding = [2]hostfw.Forwarding{{Configured: true}, {Configured: true}}
	if remarks := d.leave(); remarks != nil {
		t.Errorf("remarks %q", remarks)
	}
	d.reaches(d.outer, "docker0", true)
}

func TestUnpublishedPortsWithLegacy(t *testing.T) {
	needs.Program(t, "iptables-legacy")
	d := newDockerHost(t)
	d.node.do(func() {
		if out, err := exec.Command("iptables-legacy", "-t", "nat", "-S").CombinedOutput(); err != nil {
			needs.Kernel(t, fmt.Sprintf("tables of iptables-legacy (%v: %s)", err, out))
		}
	})
	d.startDocker("iptables-legacy")
	d.reaches(d.outer, "docker0", true)
	d.leave()
	d.reaches(d.outer, "docker0", false)
	d.reaches(d.outer, "br-lan", true)
	d.reaches(d.behind["docker0"], "wg0", true)
	if got := d.outer.call("tcp", "192.0.2.11:8080", "podman0 192.0.2.1"); got != "podman0 192.0.2.1" {
		t.Errorf("published port: %s", got)
	}
}

// Containers that have our resolver's address get answers from the host's name server while no daemon runs.
func TestNameServerOfContainers(t *testing.T) {
	d := newDockerHost(t)
	d.node.serve("nodenet", "10.96.0.10:53", "10.96.0.10:53")
	d.h.Resolver = netip.MustParseAddr("10.96.0.10")
	d.h.NameServers = []netip.Addr{d.h.Resolver, netip.MustParseAddr("127.0.0.53"), netip.MustParseAddr("172.17.5.2")}
	answers := func(from, want string) {
		t.Helper()
		eventually(t, want+" answers behind "+from, func() bool {
			return strings.HasPrefix(d.behind[from].call("udp", "10.96.0.10:53"), want+" ")
		})
	}
	d.host = func() (hostfw.Host, error) { return d.h, nil }
	d.start(testView())
	answers("docker0", "nodenet")
	d.halt()
	answers("docker0", "wg0")
	answers("br-lan", "nodenet") // whose socket this test keeps open

	t.Log("after the setting is undone and nodenet removed")
	d.h.Resolver, d.h.NameServers = netip.Addr{}, d.h.NameServers[1:]
	d.leave()
	answers("br-0123456789ab", "wg0")

	t.Log("without a runtime nothing stays")
	d.h.Links = nil
	d.leave()
	if rules := d.node.nft("", "list", "ruleset"); rules != "" {
		t.Errorf("after the cleanup:\n%s", rules)
	}
}
