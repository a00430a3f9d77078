package routing

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

const (
	cloudAPI    = "192.168.1.1:8080" // on the lab's router
	cloudIP     = "198.51.100.7"
	cloudPods   = "10.244.0.0/16"
	cloudStatus = "sh -c 'nodectl status || true'"
	cloudCurl   = "curl -sS -m 2 --noproxy * "
)

// cloudLab is a lab whose router acts as a provider's network. A node may send only from its own addresses, and from
// those that are routed to it. Its connections to public addresses come from a public one.
type cloudLab struct {
	*scenario.Scenario
	nodes int
}

func cloudNode(i int) string { return fmt.Sprint("node", i) }

func cloudUp(t *testing.T, nodes int) *cloudLab {
	needs.Program(t, "jq")
	c := &cloudLab{scenario.Up(t, lab.Options{Nodes: nodes, Stopped: true,
		Nodefile: "network pods " + cloudPods + " fd00:244::/48\nservices 10.96.0.0/12 fd00:96::/108\n"}), nodes}
	c.Shell("outside", "ip addr add 2001:db8:2::10/64 dev eth0 nodad; ip route add default via 2001:db8:2::1")
	c.Shell("router", `sysctl -w net.ipv6.conf.all.forwarding=1
		ip addr add 2001:db8:2::1/64 dev eth1 nodad; ip addr add 2001:db8:1::1/64 dev eth0 nodad
		nft 'table inet cloud {
			chain sources { type filter hook forward priority 0; policy drop; iifname eth1 accept; }
			chain public { type nat hook postrouting priority 100; iifname eth0 ip daddr 198.51.100.0/24 snat to 203.0.113.1; }
		}'`)
	for i := 1; i <= nodes; i++ {
		c.Shell(cloudNode(i), fmt.Sprintf(`ip link set eth0 address 02:00:00:00:00:0%[1]d
			ip addr add 2001:db8:1::1%[1]d/64 dev eth0 nodad; ip route add default via 2001:db8:1::1`, i))
		c.Shell("router", fmt.Sprintf(`nft 'table inet cloud {
			set ip_%[1]d { type ipv4_addr; flags interval; elements = { 192.168.1.1%[1]d }; }
			set ip6_%[1]d { type ipv6_addr; flags interval; elements = { 2001:db8:1::1%[1]d }; }
			chain sources {
				ether saddr 02:00:00:00:00:0%[1]d ip saddr @ip_%[1]d accept
				ether saddr 02:00:00:00:00:0%[1]d ip6 saddr @ip6_%[1]d accept
			}
		}'`, i))
	}
	return c
}

// route sends a prefix to a node, or with 0 to none. Any goroutine may call it.
func (c *cloudLab) route(target string, node int) {
	set, via := "ip", "192.168.1.1"
	if strings.Contains(target, ":") {
		set, via = "ip6", "2001:db8:1::1"
	}
	script := "ip route replace blackhole " + target + "\n"
	if node != 0 {
		script = fmt.Sprintf("nft add element inet cloud %s_%d { %s }; ip route replace %[3]s via %s%[2]d\n",
			set, node, target, via)
	}
	for i := 1; i <= c.nodes; i++ {
		if i != node {
			script += fmt.Sprintf("nft delete element inet cloud %s_%d { %s } || true\n", set, i, target)
		}
	}
	if out, err := c.Lab.Exec(context.Background(), "router", "sh", "-ec", script); err != nil {
		c.T().Errorf("route %s: %v: %s", target, err, out)
	}
}

// start runs the daemons with a shipped program, and further lines for two blocks.
func (c *cloudLab) start(program, nodeLines, providerLines string, settings func(node int) string) {
	script, err := os.ReadFile("../../../packaging/providers/" + program)
	c.must(err)
	program = filepath.Join(c.T().TempDir(), program) // the checkout may belong to another user
	c.must(os.WriteFile(program, script, 0o700))
	for i := 1; i <= c.nodes; i++ {
		dir := c.Lab.Node(i).Dir
		old, err := os.ReadFile(dir + "/Nodefile")
		text := strings.Replace(string(old), "node {", "node {\n"+nodeLines, 1) +
			fmt.Sprintf("cloud_provider {\nprogram %s\nsettings %s/settings\n%s\n}\n", program, dir, providerLines)
		c.must(errors.Join(err, os.WriteFile(dir+"/Nodefile", []byte(text), 0o600),
			os.WriteFile(dir+"/settings", []byte(settings(i)), 0o600)))
		c.must(c.Lab.Start(c.T().Context(), cloudNode(i)))
	}
	c.must(c.Lab.WaitConverged(c.T().Context()))
}

func (c *cloudLab) must(err error) {
	c.T().Helper()
	if err != nil {
		c.T().Fatal(err)
	}
}

// web starts a backend on each node, for port 81 of some addresses and for the ingress.
func (c *cloudLab) web(flags string) (backends []*scenario.Workload) {
	for i := 1; i <= c.nodes; i++ {
		w := c.Workload(i, fmt.Sprint("web", i), "--label app=web")
		w.Serve(81)
		backends = append(backends, w)
	}
	c.Run("node1", "nodectl service add web --port 81 --select app=web "+flags)
	c.Run("node1", "nodectl ingress add / web --public")
	c.Run("node1", "nodectl trust add 203.0.113.0/24") // it stands for the private network too
	return backends
}

// owner waits until a node sees a target at its owner.
func (c *cloudLab) owner(seenBy int, target string) int {
	c.T().Helper()
	pattern := target + ` at node(\d)`
	return int(c.Match(c.Until(cloudNode(seenBy), cloudStatus, pattern), pattern)[0] - '0')
}

func (c *cloudLab) reaches(hosts ...string) {
	c.T().Helper()
	for _, host := range hosts {
		c.Until("outside", cloudCurl+"http://"+host+"/", `web\d`)
	}
}

// hides fails if a secret is in the status, log or state of a node.
func (c *cloudLab) hides(secret string) {
	for i := 1; i <= c.nodes; i++ {
		c.Reject(c.Run(cloudNode(i), cloudStatus), regexp.QuoteMeta(secret))
		c.Want(c.Run(scenario.Machine, "grep -rlF -D skip -e "+secret+" "+c.Lab.Node(i).Dir), `\A\S+/settings\s*\z`)
	}
}
