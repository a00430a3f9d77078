package lan

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// pairNodefile has all of the range in the parts of the two nodes, with a reservation at each end.
const pairNodefile = `network home 192.168.1.0/24 {
    uplink eth0
    gateway 192.168.1.1
    range 192.168.1.100-192.168.1.199
    dhcp {
        dns_address 192.168.1.53
        reserve 192.168.1.101 02:00:00:00:01:01
        reserve 192.168.1.198 02:00:00:00:01:02
    }
}
`

// pair is a LAN with two serving nodes, and one machine that plays many.
type pair struct {
	*scenario.Scenario
	has map[string]string // MACs by address
}

// boot gets a lease for a MAC with udhcpc. No other MAC may have had its address.
func (p *pair) boot(mac string) string {
	p.T().Helper()
	p.Run(scenario.Machine, "ip -n many link set eth0 address "+mac)
	out := p.Run(scenario.Machine, "ip netns exec many busybox udhcpc -fnq -t 60 -T 2 -i eth0 -s /bin/true -x hostname:m"+
		strings.ReplaceAll(mac[12:], ":", ""))
	addr := p.Match(out, `lease of (\S+)`)
	if was := p.has[addr]; was != "" && was != mac {
		p.T().Errorf("%s is given to %s and %s", addr, was, mac)
	}
	p.has[addr] = mac
	return addr
}

func (p *pair) write(name, text string) string {
	path := filepath.Join(p.Dir(), name)
	if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
		p.T().Fatal(err)
	}
	return path
}

// editsNodefile gives node1 a mistake, then a setting that node2 lacks, then its old Nodefile.
func (p *pair) editsNodefile() {
	node := p.Lab.Node(1)
	edit := func(script string) {
		p.Shell(scenario.Machine, "sed -i '"+script+"' "+filepath.Join(node.Dir, "Nodefile"))
	}
	reload := func() {
		if err := syscall.Kill(node.Proc.PID, syscall.SIGHUP); err != nil {
			p.T().Fatal(err)
		}
	}
	edit("/^ *dhcp {/a leese 3h")
	p.Until("node1", "nodectl status", `^nodefile +FAIL`, `Nodefile:\d+: .*leese`)
	edit("s/^leese/lease/")
	reload()
	p.Until("node2", "nodectl status", `dhcp of network home: lease 1h here, 3h there.*node1`)
	p.Gone("node1", "nodectl status", `^nodefile +FAIL`)
	edit("/^lease 3h/d")
	reload()
	p.Gone("node2", "nodectl status", "dhcp of network")
}

// TestSystemTwoServers: two nodes serve a LAN through a drain, a partition and the death of one.
func TestSystemTwoServers(t *testing.T) {
	needs.Program(t, "dhclient")
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pairNodefile, Stopped: true})
	p := &pair{s, map[string]string{}}
	for _, node := range []string{"node1", "node2"} {
		if err := s.Lab.Start(t.Context(), node); err != nil {
			t.Fatal(err)
		}
		s.Until(node, "nodectl confirm", "eth0")
	}
	together := func() {
		s.Until("node1", "nodectl status", `served with node2(:|$)`)
		s.Until("node2", "nodectl status", `served with node1(:|$)`)
	}
	together()
	s.Host("many", "192.168.1.2")
	pc := s.Host("pc", "192.168.1.3")
	resolves := func(name, addr string) {
		t.Helper()
		for _, how := range []string{"+notcp", "+tcp"} {
			s.Until(scenario.Machine, "ip netns exec pc dig +short +timeout=1 +tries=1 "+how+" @192.168.1.53 "+name+
				".default.pod.cluster.local", "^"+addr+"$")
		}
	}

	t.Log("node2 is drained")
	s.Run("node1", "nodectl node drain node2")
	s.Until("node1", "nodectl status", `served with node2 \(drained\)`, `1 of 1 external.* at node1`)
	first := p.boot("02:00:00:00:00:01")
	resolves("m0001", first)
	s.Run("node1", "nodectl node drain node2 --undo")
	together()

	t.Log("a Nodefile has a mistake, then another setting")
	p.editsNodefile()

	t.Log("dns_address changes")
	p.changeDNSAddress()

	t.Log("dhclient gets a short lease")
	s.Host("laptop", "192.168.1.4")
	script := p.write("dhclient.sh", `#!/bin/sh
echo "$reason $new_ip_address from $new_dhcp_server_identifier, DNS $new_domain_name_servers"
[ "$reason" != BOUND ] || { ip address flush dev $interface; ip address add $new_ip_address/24 dev $interface; }
`)
	conf := p.write("dhclient.conf", `send host-name "laptop"; timeout 600; initial-interval 1; backoff-cutoff 2;
supersede dhcp-renewal-time 2; supersede dhcp-rebinding-time 4;
`)
	laptop := s.Background(scenario.Machine, fmt.Sprintf(
		"ip netns exec laptop dhclient -4 -d -cf %[1]s -lf %[1]s.leases -pf %[1]s.pid -sf %[2]s eth0", conf, script))
	shows := func(text string) {
		t.Helper()
		s.Eventually("dhclient shows "+text, 2*time.Minute, func() error {
			if out := laptop.Output(); !strings.Contains(out, text) {
				return fmt.Errorf("%s", out)
			}
			return nil
		})
	}
	shows("DNS 192.168.1.53")
	addr := s.Match(laptop.Output(), `^BOUND (\S+)`)
	p.has[addr] = "laptop"

	t.Log("the nodes lose each other, and both reach the machines")
	s.Run(scenario.Machine, "nodectl lab cut node1 node2")
	for i := range 6 {
		p.boot(fmt.Sprintf("02:00:00:00:02:%02x", i))
		if i == 2 {
			s.Until("node1", "nodectl status", `node2 \((dead|suspect)\)`)
			s.Until("node2", "nodectl status", `node1 \((dead|suspect)\)`)
		}
	}
	s.Run(scenario.Machine, "nodectl lab heal")
	together()
	for a := range p.has {
		s.Until("node1", "nodectl lease ls", a+" ")
		s.Until("node2", "nodectl lease ls", a+" ")
	}

	t.Log("the laptop's server dies")
	victim, survivor := s.Match(s.Run("node1", "nodectl lease ls"), addr+` .*(node\d)`), s.Lab.Node(1)
	if victim == survivor.Name {
		survivor = s.Lab.Node(2)
	}
	if err := s.Lab.Kill(t.Context(), victim, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if err := s.Lab.Cut(victim, "", false); err != nil {
		t.Fatal(err)
	}
	shows("DHCPACK of " + addr + " from " + survivor.Addr.String())
	s.Reject(laptop.Stop(), "DHCPNAK", "^EXPIRE")
	for mac, want := range map[string]string{"02:00:00:00:01:01": "192.168.1.101", "02:00:00:00:01:02": "192.168.1.198"} {
		if got := p.boot(mac); got != want {
			t.Errorf("%s has %s, want its reserved %s", mac, got, want)
		}
	}
	s.Until(survivor.Name, "nodectl status", victim+` \(dead\)`)
	for a, mac := range p.has {
		if mac != "laptop" {
			resolves("m"+strings.ReplaceAll(mac[12:], ":", ""), a)
		}
	}
	s.Reject(s.Run(survivor.Name, "nodectl events"), "DHCP server outside", `192\.168\.1\.53: .*outside the cluster`)

	t.Log("somebody turns another DHCP server on")
	pc.Start("busybox udhcpd -f " + p.write("udhcpd.conf", fmt.Sprintf(
		"interface eth0\nstart 192.168.1.60\nend 192.168.1.69\nmax_leases 10\nlease_file %s\npidfile %s\n",
		p.write("udhcpd.leases", ""), filepath.Join(s.Dir(), "udhcpd.pid"))))
	const found = `a DHCP server outside the cluster answers too: 192\.168\.1\.3$`
	s.Until(scenario.Machine, "ip netns exec pc ss -Hlun", ":67 ")
	// A daemon probes when it starts, which saves the wait for the next probe.
	if err := s.Lab.Kill(t.Context(), survivor.Name, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := s.Lab.Start(t.Context(), survivor.Name); err != nil {
		t.Fatal(err)
	}
	s.Until(survivor.Name, "nodectl events", found)
	s.Until(survivor.Name, "nodectl status", found)

	t.Log("the dead node is forgotten, so there is nobody to sync with")
	s.Run(survivor.Name, "nodectl node forget --force "+victim)
	s.Gone(survivor.Name, "nodectl status", "not synced")
}
