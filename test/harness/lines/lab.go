package lines

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

const (
	nodefile = `network pods 10.244.0.0/16 fd00:10:244::/112
network segment 10.50.0.0/16 {
    overlay ethernet
}
`
	patience = 2 * time.Minute
	public   = 1 // the index of the public node and its site
)

// node is a node with its workloads.
type node struct {
	*scenario.Scenario
	index                int
	pod, pod6, onSegment host
}

// home is a node behind a line.
type home struct {
	node
	Line
	phone host // zero on a line without UDP
}

func (n node) name() string { return fmt.Sprint("node", n.index) }
func (n node) site() string { return fmt.Sprint("site", n.index) }

func run(t *testing.T, kind WireGuard, lines []Line) {
	for _, program := range []string{"nft", "wg", "wg-quick", "wireguard-go"} {
		needs.Program(t, program)
	}
	sites := []lab.Site{{Kind: lab.SitePublic, Nodes: 1}}
	for range lines {
		sites = append(sites, lab.Site{Kind: lab.SiteHome, Nodes: 1})
	}
	s := scenario.Up(t, lab.Options{Sites: sites, Nodefile: nodefile})
	vps := newNode(s, public, kind)
	var homes []*home
	for i, l := range lines {
		h := &home{node: newNode(s, public+1+i, kind), Line: l}
		h.chooseProtocol(vps)
		homes = append(homes, h)
	}
	for _, h := range homes {
		h.addPhone(vps)
		h.eventually("the path is of its kind", func() error { return h.onItsPath(vps) })
		h.narrow()
	}
	for _, h := range homes { // in turn, while the probes of all run
		want, _ := h.pathMTU()
		h.eventually("both nodes know the path MTU", func() error {
			for _, other := range homes {
				other.pod.nudge(vps.pod) // idle paths get few probes
				vps.pod.nudge(other.pod)
			}
			return errors.Join(h.wantMTU(vps, want), vps.wantMTU(h.node, want))
		})
	}
	for _, h := range homes {
		h.transfer(vps)
	}
}

func newNode(s *scenario.Scenario, index int, kind WireGuard) node {
	t, n := s.T(), node{Scenario: s, index: index}
	const link = "ip -d link show nw-cluster"
	if kind == Userspace && strings.Contains(s.Run(n.name(), link), string(Kernel)) {
		s.Run(scenario.Machine, "sed -i '/^node /a userspace_wireguard' "+s.Lab.Node(index).Dir+"/Nodefile")
		must(t, s.Lab.Kill(t.Context(), n.name(), unix.SIGTERM))
		must(t, s.Lab.Start(t.Context(), n.name()))
	}
	s.Until(n.name(), link, `^ +`+string(kind)+` `)
	attach := func(network string) host {
		o := lab.WorkloadOptions{Name: fmt.Sprint(network, index), Network: network}
		w, err := s.Lab.Attach(t.Context(), index, o)
		must(t, err)
		serve(t, w.Netns)
		return host{w.Netns, w.Addr}
	}
	n.pod, n.onSegment = attach("pods"), attach("segment")
	addr := s.Match(s.Run(fmt.Sprint("pods", index), "ip -6 -o address show scope global"), `inet6 (\S+)/`)
	n.pod6 = host{n.pod.netns, netip.MustParseAddr(addr)}
	return n
}

// addIPv6 gives a site global addresses, unless it has them.
func (n node) addIPv6() {
	if strings.Contains(n.Run(n.name(), "ip -6 route"), "default") {
		return
	}
	line, lan := fmt.Sprintf("2001:db8:0:%d::", n.index), fmt.Sprintf("2001:db8:%d::", n.index)
	const forward = "sysctl -qw net.ipv6.conf.all.forwarding=1\n"
	n.Shell("router", forward+fmt.Sprintf("ip address add %s1/64 dev %s nodad; ip route add %s/64 via %[1]s2", line,
		n.site(), lan))
	n.Shell(n.site(), forward+fmt.Sprintf(`ip address add %s2/64 dev wan nodad; ip route add default via %[1]s1
		ip address add %s1/64 dev lan0 nodad`, line, lan))
	n.Shell(n.name(), fmt.Sprintf("ip address add %s11/64 dev eth0 nodad; ip route add default via %[1]s1", lan))
}

// chooseProtocol leaves WireGuard one way to cross the line.
func (h *home) chooseProtocol(vps node) {
	if h.IPv6 {
		vps.addIPv6()
		h.addIPv6()
	}
	if h.IPv6 || h.Relayed {
		h.Shell(h.site(), `nft 'add table ip line
			add chain ip line forward { type filter hook forward priority 0; }
			add rule ip line forward meta l4proto udp drop'`)
	}
}

// addPhone connects a stock WireGuard client in the home to the public node.
func (h *home) addPhone(vps node) {
	if h.Relayed {
		return
	}
	name, flags := fmt.Sprint("phone", h.index), ""
	h.Netns(name)
	h.Shell(h.site(), "ip link add phone up master lan0 type veth peer name eth0 netns "+name)
	addr, gateway := "192.168.1.50/24", "192.168.1.1"
	if h.IPv6 {
		lan := fmt.Sprintf("2001:db8:%d::", h.index)
		addr, gateway, flags = lan+"50/64 nodad", lan+"1", " --endpoint 2001:db8:1::11"
	}
	h.Shell(vps.name(), fmt.Sprintf("umask 077; nodectl device add %s --network pods --no-dns%s >%[1]s.conf", name,
		flags))
	// It has a /run of its own. wireguard-go ends with its link, and must not keep the test's pipes.
	h.Shell(scenario.Machine, fmt.Sprintf(`ip netns exec %s unshare --mount sh -ec '
		ip link set eth0 up; ip address add %s dev eth0; ip route add default via %s
		mount -t tmpfs none /run; wg-quick up ./%[1]s.conf >%[1]s.log 2>&1 </dev/null || { cat %[1]s.log; exit 1; }'`,
		name, addr, gateway))
	h.T().Cleanup(func() {
		_, err := h.Lab.Exec(context.Background(), "router", "ip", "-n", name, "link", "del", name)
		must(h.T(), err)
	})
	h.phone = host{netns: "/run/netns/" + name}
}

// narrow makes the line what it is, while the nodes run. Each end counts the fragments between this home and
// the public node.
func (h *home) narrow() {
	icmp, fragments := "", ""
	if h.DropICMP {
		icmp = "drop"
	}
	if h.DropFragments {
		fragments = "drop"
	}
	for _, end := range []struct{ where, link, publicAt, errors4, errors6 string }{
		// All lines share this router. The destination that an error quotes tells them apart.
		{"router", h.site(), "daddr", fmt.Sprintf("@th,192,24 0xc612%02x", h.index),
			fmt.Sprintf("@th,256,48 0x20010db8%04d", h.index)},
		{h.site(), "wan", "saddr", "", ""},
	} {
		h.Shell(end.where, fmt.Sprintf(`ip link set %s mtu %d; nft -f - <<END
table inet %s {
  counter fragments {}
  chain fragment {
    ip %[8]s 198.19.1.11 counter name fragments
    ip6 %[8]s 2001:db8:1::11 counter name fragments
    counter %[4]s
  }
  chain arrived {
    type filter hook prerouting priority -450
    iifname %[1]s ip frag-off & 0x3fff != 0 jump fragment
    iifname %[1]s exthdr frag exists jump fragment
  }
  chain errors {
    type filter hook output priority 0
    icmp type destination-unreachable icmp code frag-needed %[6]s counter %[5]s
    icmpv6 type packet-too-big %[7]s counter %[5]s
  }
}
END`, end.link, h.MTU, h.site(), fragments, icmp, end.errors4, end.errors6, end.publicAt))
	}
}

// fragments returns the counts of both ends.
func (h *home) fragments() (counts [2]string) {
	for i, where := range []string{"router", h.site()} {
		counts[i] = h.Match(h.Run(where, "nft list counter inet "+h.site()+" fragments"), `packets (\d+)`)
	}
	return counts
}

// peer returns what a node's status has about another one.
func (n node) peer(other node) (api.Peer, error) {
	c := n.Lab.Node(n.index).Client()
	defer c.Close()
	status, err := c.Status(n.T().Context())
	for _, p := range status.Peers {
		if p.Name == other.name() && p.Encrypted != nil && p.Path != nil {
			return p, nil
		}
	}
	return api.Peer{}, errors.Join(err, fmt.Errorf("%s has no path to %s", n.name(), other.name()))
}

func (h *home) onItsPath(vps node) error {
	want := api.WayDirect
	if h.Relayed {
		want = api.WayRelayed
	}
	for _, pair := range [][2]node{{h.node, vps}, {vps, h.node}} {
		p, err := pair[0].peer(pair[1])
		if err != nil {
			return err
		}
		if w := p.Encrypted; w.Kind != want || w.Endpoint.Addr().Is6() != h.IPv6 {
			return fmt.Errorf("%s has the path %+v", pair[0].name(), *w)
		}
	}
	return nil
}

func (n node) wantMTU(other node, want int) error {
	p, err := n.peer(other)
	const vxlan = 50
	if err == nil && (p.Path.MTU != want || p.MTU != want-vxlan || p.Path.Problem != "") {
		err = fmt.Errorf("%s has routes with %d and the path %+v, want %d", n.name(), p.MTU, *p.Path, want)
	}
	if err == nil {
		n.Applied(n.index)
	}
	return err
}

func (h *home) eventually(what string, f func() error) {
	h.T().Helper()
	h.Eventually(fmt.Sprintf("%s: %s", h.Line, what), patience, f)
}

// transfer moves data across the line, in both directions and by each kind of path.
func (h *home) transfer(vps node) {
	t, before := h.T(), h.fragments()
	for _, c := range []struct {
		name     string
		from, to host
	}{
		{"routed IPv4", h.pod, vps.pod}, {"routed IPv6", h.pod6, vps.pod6},
		{"a segment", h.onSegment, vps.onSegment}, {"a phone", h.phone, vps.pod},
	} {
		if c.from.netns == "" {
			continue
		}
		h.eventually(c.name+": small datagrams", func() error { return c.from.echo(c.to, 20) })
		if err := c.from.bulk(c.to); err != nil {
			t.Errorf("%s: %s: %v", h.Line, c.name, err)
		}
		if c.from != h.phone { // a sender may learn the MTU from the first one
			h.eventually(c.name+": large datagrams", func() error { return c.from.echo(c.to, 3000) })
		}
	}
	_, fragmented := h.pathMTU()
	if after := h.fragments(); !h.DropFragments && (after != before) != fragmented {
		t.Errorf("%s: the counts of fragments went from %v to %v, want fragments: %t", h.Line, before, after, fragmented)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
