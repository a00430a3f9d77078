package lb

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"nodenet/internal/state"
	"nodenet/lb/nft"
)

// containers is a topology whose workload w1 is attached, and whose views have the one service api.
type containers struct {
	*topology
	rev       uint64
	endpoints []*state.EndpointView
}

func newContainers(t *testing.T, netfilter string) *containers {
	c := &containers{topology: newTopology(t, testView()), rev: testView().Rev}
	if _, err := os.Stat("/proc/sys/net/bridge/bridge-nf-call-iptables"); err == nil {
		c.node.sysctl("net/bridge/bridge-nf-call-iptables", netfilter)
		c.node.sysctl("net/bridge/bridge-nf-call-ip6tables", netfilter)
	}
	for i, w := range []*space{c.w1, c.w2} {
		e := &state.Endpoint{ID: fmt.Sprint("w", i+1), Kind: state.EndpointDocker, Network: "pods", HostIf: fmt.Sprint("p", i+1)}
		e.Addrs = append(e.Addrs, addr(fmt.Sprint("10.244.0.", i+2)), addr(fmt.Sprint("fd00:10:244::", i+2)))
		w.do(func() {
			l, err := netlink.LinkByName("eth0")
			w.must("link", err)
			e.MAC = l.Attrs().HardwareAddr.String()
		})
		c.endpoints = append(c.endpoints, &state.EndpointView{Endpoint: e, Owner: selfID})
	}
	return c
}

// shadowed is the service api, of both IP versions. shadow may be empty.
func shadowed(port uint16, shadow string, backends ...string) *state.ServiceView {
	s := dual(svc("api", "10.96.0.30", "tcp", port, 30100, backends...))[0]
	if shadow != "" {
		s.Shadows = []state.Place{{Network: "pods", Addr: addr(shadow)}, {Network: "pods", Addr: twin(addr(shadow))}}
	}
	return s
}

func (c *containers) apply(s *state.ServiceView) {
	c.t.Helper()
	c.rev++
	c.set(state.NewView(state.View{Rev: c.rev, Self: selfID, Nodes: newPolicyWorld().nodes, Networks: testView().Networks},
		c.endpoints, []*state.ServiceView{s}))
}

// echo opens a connection from w1 to a server in w2 that repeats what it gets, and returns a test of it.
func (c *containers) echo(l net.Listener, to string) (works func() error) {
	c.t.Helper()
	conn, err := c.w1.DialContext(c.t.Context(), "tcp", to)
	if err != nil {
		c.t.Fatal(err)
	}
	peer, err := l.Accept()
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { conn.Close(); peer.Close() })
	go io.Copy(peer, peer) //nolint:errcheck // ends with the connection
	return func() error {
		_ = conn.SetDeadline(time.Now().Add(patience))
		fmt.Fprintln(conn, "hello")
		_, err := bufio.NewReader(conn).ReadString('\n')
		return err
	}
}

func TestShadowTraffic(t *testing.T) {
	const own, far, gone = "10.244.0.3:8080", "10.244.1.2:8080@other", "10.244.0.9"
	for _, netfilter := range []string{"0", "1"} {
		t.Run("bridge-nf-call-iptables="+netfilter, func(t *testing.T) {
			c := newContainers(t, netfilter)
			both := func(to, to6, name string) {
				t.Helper()
				calls(t, c.w1, "tcp", to, name+" 10.244.0.2")
				calls(t, c.w1, "tcp", to6, name+" fd00:10:244::2")
			}
			c.apply(shadowed(8080, "10.244.0.3", own, far))
			both(own, "[fd00:10:244::3]:8080", "w2")
			c.apply(shadowed(80, "10.244.0.3", own, far))
			both("10.244.0.3:80", "[fd00:10:244::3]:80", "w2")

			t.Log("the container is not ready")
			c.apply(shadowed(8080, "10.244.0.3", own+"!", far))
			both(own, "[fd00:10:244::3]:8080", "far")
			calls(t, c.w1, "udp", "10.244.0.3:5353", "w2 10.244.0.2")
			calls(t, c.node, "tcp", own, "w2 10.244.0.1")
			calls(t, c.outer, "tcp", own, "w2 10.244.1.2")
			c.apply(shadowed(8080, "10.244.0.3", own+"!"))
			both(own, "[fd00:10:244::3]:8080", "w2")

			t.Log("it is gone")
			c.apply(shadowed(8080, gone, far))
			both(gone+":8080", "[fd00:10:244::9]:8080", "far")
			c.apply(shadowed(8080, gone, own))
			both(gone+":8080", "[fd00:10:244::9]:8080", "w2")

			t.Log("open connections stay")
			l, err := c.w2.Listen(t.Context(), "tcp4", ":9000")
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			for shadow, to := range map[string]string{"": "10.96.0.30:9000", "10.244.0.3": "10.244.0.3:9000"} {
				c.apply(shadowed(9000, shadow, "10.244.0.3:9000"))
				works := c.echo(l, to)
				c.apply(shadowed(9000, shadow, "10.244.0.3:9000!", far))
				if err := works(); err != nil {
					t.Errorf("connection to %s: %v", to, err)
				}
			}

			t.Log("a new container gets no connections before its labels are known")
			pending := *c.endpoints[1].Endpoint
			pending.Container = &state.Container{Pending: true}
			c.endpoints = []*state.EndpointView{c.endpoints[0], {Endpoint: &pending, Owner: selfID}}
			c.apply(shadowed(8080, gone, far))
			calls(t, c.w1, "tcp", own, "timeout")
			calls(t, c.w1, "tcp", "10.244.0.3:81", "refused")
		})
	}
}

// A backend that has closed its port costs the client a second, not its request.
func TestRefusalIsTriedAgain(t *testing.T) {
	const closed, far = "10.244.0.3:81", "10.244.1.2:8080@other"
	for name, try := range map[string]struct {
		from func(*containers) *space
		to   string
	}{
		"virtual address": {func(c *containers) *space { return c.w1 }, "10.96.0.30:81"},
		"IPv6":            {func(c *containers) *space { return c.w1 }, "[fd00:10:96::1e]:81"},
		"shadow":          {func(c *containers) *space { return c.w1 }, closed},
		"from the node":   {func(c *containers) *space { return c.node }, "10.96.0.30:81"},
		"node port":       {func(c *containers) *space { return c.outer }, "192.0.2.11:30100"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newContainers(t, "1")
			from := try.from(c)
			c.apply(shadowed(81, "10.244.0.3", closed))
			calls(t, from, "tcp", try.to, "refused")

			s := shadowed(81, "10.244.0.3", closed)
			s.Spare = []int{0}
			c.apply(s)
			calls(t, c.node, "tcp", closed, "refused") // as a check asks
			before, answer := from.retransmits(), make(chan error)
			go func() {
				conn, err := from.DialContext(t.Context(), "tcp", try.to)
				if err == nil {
					conn.Close()
				}
				answer <- err
			}()
			eventually(t, "the client tries again", func() bool { return from.retransmits() > before })
			c.apply(shadowed(81, "10.244.0.3", closed+"!", far))
			if err := <-answer; err != nil {
				t.Error(err)
			}
		})
	}
}

// A backend on two networks is reached at its address on the client's.
func TestSlotsOfANetwork(t *testing.T) {
	s := svc("api", "10.96.0.30", "tcp", 80, 0, "10.244.0.3:8080")
	s.Backends[0].Others = []state.Place{{Network: "vault", Addr: addr("172.31.0.3")}}
	v := state.NewView(state.View{Rev: 1, Self: selfID, Networks: testView().Networks}, nil, []*state.ServiceView{s})
	table := Derive(v, testLocal())
	rs := table.Ruleset()
	for client, want := range map[string]string{"10.244.0.2": "10.244.0.3:8080", "172.31.0.2": "172.31.0.3:8080"} {
		got := nft.Trace(rs, nft.Packet{In: rs.Arrival(addr(client)), Src: addr(client), Dst: s.VIP, Proto: nft.TCP, Dport: 80})
		if got.Action != "accept" || got.Target != ap(want) || !slices.Contains(table.Frontends[0].Lasting, ap(want)) {
			t.Errorf("from %s: %s, want %s", client, verdictText(got), want)
		}
	}
	k := newSpace(t).kernel()
	next, _ := syncKernel(t, k, nil, table)
	wantKernel(t, k, next)
}
