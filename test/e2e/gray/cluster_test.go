package gray

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/gossip/identity"
	"nodenet/internal/lab"
	"nodenet/internal/state"
	"nodenet/test/harness/bird"
	"nodenet/test/harness/scenario"
)

const size = 3

const networks = `network pods 10.244.0.0/16 fd00:244::/48 {
    masquerade
}
services 10.96.0.0/12 fd00:96::/108
`

const lanNetwork = `network home 192.168.1.0/24 {
    uplink eth0
    gateway 192.168.1.1
    range 192.168.1.20-192.168.1.39
    dhcp {
        dns_address %s %s
    }
}
`

// dual is an IPv4 and an IPv6 address.
type dual [2]netip.Addr

var vip = dual{netip.MustParseAddr("10.96.0.80"), netip.MustParseAddr("fd00:96::50")}

// cluster has a backend and a client on each node.
type cluster struct {
	*scenario.Scenario
	mode                  mode
	env                   []string // of the daemons
	service, ingress, dns dual     // the floating IPs
	backends              []*backend
}

func (c *cluster) floating() []netip.Addr {
	return slices.Concat(c.service[:], c.ingress[:], c.dns[:])
}

func (c *cluster) must(err error) {
	c.T().Helper()
	if err != nil {
		c.T().Fatal(err)
	}
}

func newCluster(t *testing.T, m mode) *cluster {
	c := &cluster{Scenario: scenario.New(t), mode: m}
	c.setUp()
	return c
}

func (c *cluster) setUp() {
	t := c.T()
	c.Up(lab.Options{Nodes: size, Encrypt: c.mode == encrypted, Stopped: true, Nodefile: networks})
	bird.AddIPv6(t, c.Lab)
	c.chooseAddresses()
	for i := 1; i <= size; i++ {
		c.start(c.Lab.Node(i))
		if i == 1 { // the first holder of an ingress address keeps it
			c.Eventually("node1 announces its addresses", *patience, c.announcesAll)
		}
	}
	c.must(c.Lab.WaitConverged(t.Context()))
	c.addWorkloads()
	c.Run("node1", fmt.Sprintf("nodectl service add web --port 80 --select app=web --check 'http /healthz' --vip %s "+
		"--address %s --address %s --announce", vip[0], c.service[0], c.service[1]))
	c.Run("node1", "nodectl service add unchecked --port 80 --select app=web")
	for _, name := range []string{"web", "unchecked"} {
		c.Run("node1", fmt.Sprintf("nodectl ingress add %s.example.com %[1]s --allow-http", name))
	}
}

// inOrder returns a test for addresses whose candidates are node1, node2 and node3, in this order. So a cut between
// node1 and node2 separates the holder from its successor.
func (c *cluster) inOrder() func(netip.Addr) bool {
	var view state.View
	for i := 1; i <= size; i++ {
		id, err := identity.Load(filepath.Join(c.Lab.Node(i).Dir, "state"))
		c.must(err)
		view.Nodes = append(view.Nodes, state.NodeView{ID: id.ID})
	}
	return func(addr netip.Addr) bool {
		ranked := view.Ranked(addr.String(), func(*state.NodeView) bool { return true })
		return ranked[0].ID == view.Nodes[0].ID && ranked[1].ID == view.Nodes[1].ID
	}
}

func (c *cluster) chooseAddresses() {
	inOrder := c.inOrder()
	for version, first := range []string{"192.168.1.40", "fd00:1::40"} {
		addr := netip.MustParseAddr(first)
		for _, role := range []*dual{&c.service, &c.ingress, &c.dns} {
			for !inOrder(addr) {
				addr = addr.Next()
			}
			role[version] = addr
			addr = addr.Next()
		}
	}
}

// start adds the floating IPs to a node's Nodefile, and starts its daemon.
func (c *cluster) start(node *lab.Node) {
	file := filepath.Join(node.Dir, "Nodefile")
	old, err := os.ReadFile(file)
	c.must(err)
	ingress := fmt.Sprintf("node {\n    ingress_address %s %s\n", c.ingress[0], c.ingress[1])
	text := strings.Replace(string(old), "node {\n", ingress, 1) + fmt.Sprintf(lanNetwork, c.dns[0], c.dns[1])
	c.must(os.WriteFile(file, []byte(text), 0o644))
	c.must(c.Lab.Start(c.T().Context(), node.Name, c.env...))
	c.Until(node.Name, "nodectl confirm", "eth0")
}

// announcesAll returns nil if node1 announces each of its addresses.
func (c *cluster) announcesAll() error {
	client := c.Lab.Node(1).Client()
	defer client.Close()
	prefixes, err := client.Announcements(c.T().Context())
	if err != nil {
		return err
	}
	prefixes = slices.DeleteFunc(prefixes, func(p api.AnnouncedPrefix) bool { return p.Kind != "address" })
	inactive := func(p api.AnnouncedPrefix) bool { return p.State != api.PrefixAnnounced }
	if len(prefixes) == 0 || slices.ContainsFunc(prefixes, inactive) {
		return fmt.Errorf("it has %+v", prefixes)
	}
	return nil
}

func (c *cluster) addWorkloads() {
	ctx := c.T().Context()
	for i := 1; i <= size; i++ {
		name := fmt.Sprint("web", i)
		labels := map[string]string{"app": "web", "instance": name}
		web, err := c.Lab.Attach(ctx, i, lab.WorkloadOptions{Name: name, Labels: labels})
		c.must(err)
		c.backends = append(c.backends, c.serve(web))
		_, err = c.Lab.Attach(ctx, i, lab.WorkloadOptions{Name: fmt.Sprint("client", i)})
		c.must(err)
	}
}

// netns returns the network namespace of a part of the lab.
func (c *cluster) netns(where string) string {
	view, err := c.Lab.View(where)
	c.must(err)
	return view.Netns
}

// lan returns the name of the switch's network namespace.
func (c *cluster) lan() string { return c.Lab.Name() + "-lan" }

// hostPort returns the switch's port for a machine of addHost. Its namespace has the same name, which no other
// cluster may use.
func (c *cluster) hostPort(name string) string { return c.Lab.Name() + "-" + name }

// nodesByMAC returns the names of the nodes.
func (c *cluster) nodesByMAC() map[string]string {
	nodes := map[string]string{}
	for i := 1; i <= size; i++ {
		node := c.Lab.Node(i).Name
		nodes[c.Match(c.Run(node, "ip link show nn-home"), `link/ether (\S+)`)] = node
	}
	return nodes
}

// addHost connects a dual-stack machine to the LAN, and returns its network namespace.
func (c *cluster) addHost(name string, number int) string {
	name = c.hostPort(name)
	host := c.Host(name, fmt.Sprint("192.168.1.", number))
	host.Run(fmt.Sprintf("ip address add fd00:1::%d/64 dev eth0 nodad", number))
	return "/run/netns/" + name
}
