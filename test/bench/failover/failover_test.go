// Package failover measures how soon floating IPs answer after a power cut, beside keepalived with its defaults.
package failover

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

var (
	figures = flag.Bool("figures", false, "measure")
	rounds  = flag.Int("rounds", 1, "power cuts of a plain cluster, and of an encrypted one")
)

func TestMain(m *testing.M) { scenario.Main(m) }

const (
	ingress4, ingress6 = "192.168.1.80", "2001:db8:1::80"
	dns4, dns6         = "192.168.1.53", "2001:db8:1::53"
	vrrpAddr           = "192.168.1.5"
	vrrpPort           = 8000
	// serviceAddrs of each IP version are so many that each node is likely to hold one.
	serviceAddrs = 10
	peer         = "keepalived"
)

const nodefile = `network pods 10.244.0.0/16 fd00:244::/112 {
    masquerade
}
network home 192.168.1.0/24 {
    uplink eth0
    gateway 192.168.1.1
    range 192.168.1.100-192.168.1.199
    dhcp {
        dns_address ` + dns4 + " " + dns6 + `
    }
}
ingress / web
`

// TestFigures: each round has a new lab of three nodes with a backend each. The node that loses power is also
// keepalived's master, so both products face the same cut.
func TestFigures(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-failover")
	}
	needs.Program(t, "keepalived")
	results := map[string][]outage{}
	for round := range *rounds {
		for _, mode := range []string{"plain", "encrypted"} {
			t.Run(fmt.Sprint(mode, round), func(t *testing.T) {
				c := newCluster(t, mode == "encrypted")
				for name, o := range c.powerCut([]string{dns4, dns6}[round%2]) {
					t.Logf("%s: first response after %s, last failure at %s", name, o.firstResponse, o.lastFailure)
					if name != peer {
						name = mode + ", " + name
					}
					results[name] = append(results[name], o)
				}
			})
		}
	}
	if len(results[peer]) == 0 {
		t.Fatal("no round has ended")
	}
	fmt.Println("| address | cuts | first response: median | longest | ratio to keepalived | last failed request: latest |")
	fmt.Println("|---|---|---|---|---|---|")
	reference, _, _ := summary(results[peer])
	for _, name := range slices.Sorted(maps.Keys(results)) {
		median, longest, failed := summary(results[name])
		fmt.Printf("| %s | %d | %.2f s | %.2f s | %.2f | %.2f s |\n", name, len(results[name]), median, longest,
			median/reference, failed)
	}
}

// summary returns seconds.
func summary(list []outage) (median, longest, lastFailure float64) {
	var times []float64
	for _, o := range list {
		times = append(times, o.firstResponse.Seconds())
		lastFailure = max(lastFailure, o.lastFailure.Seconds())
	}
	slices.Sort(times)
	return (times[(len(times)-1)/2] + times[len(times)/2]) / 2, slices.Max(times), lastFailure
}

// cluster is a lab with a client on its LAN.
type cluster struct {
	*scenario.Scenario
	client  *scenario.Workload
	targets []target
	links   []string // the output of `ip link` on each node
}

var nodes = []string{"node1", "node2", "node3"}

func newCluster(t *testing.T, encrypt bool) *cluster {
	s := scenario.Up(t, lab.Options{Nodes: len(nodes), Stopped: true, Encrypt: encrypt, Nodefile: nodefile})
	for i, node := range nodes {
		s.Run(node, fmt.Sprintf("ip address add 2001:db8:1::%d/64 dev eth0 nodad", i+1))
		file := filepath.Join(s.Lab.Node(i+1).Dir, "Nodefile")
		text, err := os.ReadFile(file)
		if err == nil {
			block := "node {\ningress_address " + ingress4 + " " + ingress6 + "\n"
			err = os.WriteFile(file, []byte(strings.Replace(string(text), "node {\n", block, 1)), 0o600)
		}
		if err = errors.Join(err, s.Lab.Start(t.Context(), node)); err != nil {
			t.Fatal(err)
		}
		s.Until(node, "nodectl confirm", "eth0")
	}
	if err := s.Lab.WaitConverged(t.Context()); err != nil {
		t.Fatal(err)
	}
	c := &cluster{Scenario: s, client: s.Host("pc", "192.168.1.50"), targets: []target{
		{"ingress_address", at(ingress4, 80)}, {"ingress_address", at(ingress6, 80)},
		{"dns_address", at(dns4, dnsPort)}, {"dns_address", at(dns6, dnsPort)},
	}}
	c.client.Run("ip address add 2001:db8:1::50/64 dev eth0 nodad")
	add := "nodectl service add web --port 8080 --select app=web --announce"
	for i := range serviceAddrs {
		for _, prefix := range []string{"192.168.1.", "2001:db8:1::"} {
			addr := fmt.Sprint(prefix, 200+i)
			add += " --address " + addr
			c.targets = append(c.targets, target{"service", at(addr, 8080)})
		}
	}
	for i, node := range nodes {
		s.Workload(i+1, "web-"+node, "--network pods --label app=web").Serve(8080)
		s.Serve(node, node, vrrpPort)
		c.links = append(c.links, s.Run(node, "ip link"))
	}
	s.Run("node1", add)
	return c
}

func at(addr string, port uint16) netip.AddrPort {
	return netip.AddrPortFrom(netip.MustParseAddr(addr), port)
}

// holder waits until a target responds, and returns the node to which the client has sent the request.
func (c *cluster) holder(to target) (node string) {
	c.Eventually(to.at.String()+" responds", time.Minute, func() error { return to.request(c.client) })
	mac := c.Match(c.client.Run("ip neighbour show "+to.at.Addr().String()), `lladdr (\S+)`)
	i := slices.IndexFunc(c.links, func(links string) bool { return strings.Contains(links, mac) })
	if i < 0 {
		c.T().Fatalf("%s is at %s, which is no node", to.at.Addr(), mac)
	}
	return nodes[i]
}

// startKeepalived sets only what has no default, and the master's priority, which does not change the backups' timers.
func (c *cluster) startKeepalived(master string) {
	for _, node := range nodes {
		priority := map[bool]string{true: "priority 150"}[node == master]
		link := c.Match(c.Run(node, "ip route get 192.168.1.1"), `dev (\S+)`)
		c.File(node+".conf", fmt.Sprintf("vrrp_instance web {\ninterface %s\nvirtual_router_id 5\n%s\n"+
			"virtual_ipaddress {\n%s/32\n}\n}\n", link, priority, vrrpAddr))
		c.Background(node, fmt.Sprintf("keepalived --dont-fork --log-console --no-syslog --vrrp "+
			"--use-file %[1]s.conf --pid %[1]s.pid --vrrp_pid %[1]s-vrrp.pid", filepath.Join(c.Dir(), node)))
	}
}

// gather moves the ingress addresses to a node. They stay there when the drains end.
func (c *cluster) gather(node string) {
	others := slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return n == node })
	for _, other := range others {
		c.Run(node, "nodectl node drain "+other)
	}
	c.Until(node, "nodectl status", ingress4+" at "+node, ingress6+" at "+node)
	time.Sleep(2 * time.Second) // the node writes its term
	for _, other := range others {
		c.Run(node, "nodectl node drain --undo "+other)
	}
}

// powerCut cuts off and kills the holder of a `dns_address`, and measures one of its addresses of each kind.
func (c *cluster) powerCut(dnsAddr string) map[string]outage {
	time.Sleep(time.Second) // the addresses settle after the last node's start
	victim := c.holder(target{at: at(dnsAddr, dnsPort)})
	c.startKeepalived(victim)
	c.gather(victim)
	time.Sleep(3 * time.Second) // addresses return, and their standbys begin to probe
	held := map[string]target{}
	for _, to := range append(c.targets, target{peer, at(vrrpAddr, vrrpPort)}) {
		if _, found := held[to.String()]; !found && c.holder(to) == victim {
			held[to.String()] = to
		}
	}
	if _, found := held[peer]; !found {
		c.T().Fatalf("%s is not keepalived's master", victim)
	}
	// The switch would flood frames for the lost MAC, and the other nodes' bridges would serve some of them.
	for _, node := range nodes {
		c.Run(scenario.Machine, "bridge -n "+c.Lab.Name()+"-lan link set dev "+node+" flood off")
	}
	time.Sleep(rand.N(time.Second)) // at any point between two VRRP advertisements
	if err := c.Lab.Cut(victim, "", false); err != nil {
		c.T().Fatal(err)
	}
	cut := time.Now()
	var mu sync.Mutex
	var wg sync.WaitGroup
	out := map[string]outage{}
	for name, to := range held {
		wg.Go(func() {
			o := to.measure(c.client, cut)
			mu.Lock()
			defer mu.Unlock()
			if o.firstResponse == 0 {
				c.T().Errorf("%s has not responded within %s", name, longestOutage)
				return
			}
			out[name] = o
		})
	}
	err := c.Lab.Kill(c.T().Context(), victim, unix.SIGKILL)
	wg.Wait()
	if err != nil {
		c.T().Fatal(err)
	}
	return out
}
