package fastpath

import (
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"nodenet/test/harness/scenario"
)

// The cache must not outlast a decision.
var changeChecks = []check{
	{"drains", (*cluster).drain},
	{"removed backends and reused ports", (*cluster).removedBackend},
	{"one port for two destinations", (*cluster).sharedPort},
	{"a UDP flow that never pauses", (*cluster).steadyFlow},
	{"withdrawn policies", (*cluster).withdrawnPolicy},
	{"reused addresses", (*cluster).reusedAddress},
	{"new firewall rules", (*cluster).newRules},
	{"moving external addresses", (*cluster).movingAddress},
}

func TestChanges(t *testing.T)               { runChecks(t, false, changeChecks) }
func TestChangesWithFastTunnel(t *testing.T) { runChecks(t, true, changeChecks) }

func (c *cluster) wantServer(conn *scenario.Chatter, w *scenario.Workload) {
	c.t.Helper()
	if conn.Server != w.Name {
		c.t.Fatalf("the connection has reached %s, want %s", conn.Server, w.Name)
	}
}

// ends waits until a busy connection has an error.
func (c *cluster) ends(conn *scenario.Chatter) {
	c.t.Helper()
	c.Eventually("the connection ends", patience, func() error {
		if conn.Err() == nil {
			return errors.New("it is open")
		}
		return nil
	})
}

func (c *cluster) drain() {
	conn := c.cached(vip4)
	other := c.Workload(1, "other", "--label app=echo")
	defer other.Detach()
	other.Echo(7)

	c.change("nodectl service drain echo server --detach")
	c.isFast(conn)
	c.Until("node1", "nodectl service show echo", `server .*draining.* 1\b`)
	fresh := c.client.Chat(0, vip4)
	c.wantServer(fresh, other)
	fresh.Reset()

	c.change("nodectl service drain echo server --detach --deadline 1s")
	c.ends(conn)
	c.change("nodectl service drain echo server --undo")
}

func (c *cluster) removedBackend() {
	other := c.Workload(1, "next", "--label app=next")
	defer other.Detach()
	defer c.restoreService()
	other.Echo(7)

	// The client waits for a response, and its entry is still valid when the node prompts it.
	conn := c.cached(vip4)
	idle := conn.Pause()
	c.change(addEcho + " --select app=next")
	c.isReset(idle)
	conn.Reset()

	// The same port reaches another backend after each change.
	conn = c.cached(vip6)
	c.wantServer(conn, other)
	c.restoreService()
	c.ends(conn)
	conn.Reset()
	conn = c.client.Chat(conn.Port, vip6)
	c.wantServer(conn, c.server)
	c.isFast(conn)
	conn.Reset()
}

// sharedPort: the backend's replies must get the source that each connection expects, whether the two follow one
// another (cilium/cilium#10984) or overlap (projectcalico/calico#4661).
func (c *cluster) sharedPort() {
	first := c.cached(vip4)
	first.Reset()
	direct := c.client.Chat(first.Port, c.server.Addr+":7")
	defer direct.Reset()
	c.goesOn(direct, 100)
	again := c.client.Chat(first.Port, vip4)
	defer again.Reset()
	c.goesOn(again, 300)
	c.goesOn(direct, 100)
}

// steadyFlow: a cached flow must not keep its backend alive (kubernetes/kubernetes#106274), also if its service is
// created anew (projectcalico/calico#9967).
func (c *cluster) steadyFlow() {
	const addService = "nodectl service add steady --vip 10.96.0.31 --port 7/udp --backend "
	other := c.Workload(1, "second", "")
	defer other.Detach()
	for _, w := range []*scenario.Workload{c.server, other} {
		defer c.respondWithName(w)()
	}
	var flow net.Conn
	c.must(c.client.Do(func() (err error) {
		flow, err = net.Dial("udp", "10.96.0.31:7")
		return err
	}))
	defer func() { _ = flow.Close() }()
	reaches := func(w *scenario.Workload) {
		const inARow = 500
		c.Eventually("the flow reaches "+w.Name, patience, func() error {
			for range inARow {
				if name, err := ask(flow); name != w.Name {
					return fmt.Errorf("the response is %q: %w", name, err)
				}
			}
			return nil
		})
	}

	c.cached(vip4).Reset()
	c.change(addService + c.server.Addr)
	reaches(c.server)
	c.change(addService + other.Addr)
	reaches(other)
	c.change("nodectl service rm steady; " + addService + c.server.Addr)
	reaches(c.server)
	c.change("nodectl service rm steady")
}

func ask(flow net.Conn) (response string, _ error) {
	b := make([]byte, 64)
	if _, err := flow.Write(b); err != nil {
		return "", err
	}
	_ = flow.SetReadDeadline(time.Now().Add(time.Second)) // it is open
	n, err := flow.Read(b)
	return string(b[:n]), err
}

// respondWithName serves UDP in a workload until stop is called.
func (c *cluster) respondWithName(w *scenario.Workload) (stop func()) {
	var socket net.PacketConn
	c.must(w.Do(func() (err error) {
		socket, err = net.ListenPacket("udp", ":7")
		return err
	}))
	go func() {
		for {
			_, from, err := socket.ReadFrom(make([]byte, 1))
			if err != nil {
				return
			}
			_, _ = socket.WriteTo([]byte(w.Name), from) // the client notices
		}
	}()
	return func() { _ = socket.Close() }
}

// isDenied fails if the client can connect from a port.
func (c *cluster) isDenied(port int, to string) {
	c.t.Helper()
	err := c.client.Do(func() error {
		_, err := scenario.Chat(port, to, time.Second, time.Second)
		return err
	})
	if err == nil {
		c.t.Fatalf("the client has reached %s", to)
	}
}

func (c *cluster) addPolicy(selected, from string) {
	c.t.Helper()
	c.File("policy", fmt.Sprintf("policy only {\nselect app=%s\ningress {\nfrom labels app=%s\n}\n}\n", selected, from))
	c.change("nodectl policy add -f policy")
}

// withdrawnPolicy: a policy judges the first packet, so the client keeps its connection but gets no second one.
func (c *cluster) withdrawnPolicy() {
	c.addPolicy("echo", "client")
	conn := c.cached(vip4)
	c.isKept(conn, 1, 2)
	c.addPolicy("echo", "nobody")
	c.isFast(conn)
	c.isDenied(0, vip4)

	conn.Reset()
	c.isDenied(conn.Port, vip4)
	c.change("nodectl policy rm only")
}

// reusedAddress: a closed workload gets no packet of its predecessor's connection.
func (c *cluster) reusedAddress() {
	const addr = "10.244.0.77"
	c.addPolicy("vault", "nobody")
	first := c.Workload(1, "first", "--ip "+addr)
	first.Echo(7)
	conn := c.cached(addr + ":7")
	defer conn.Reset()
	c.Run("node1", "nodectl detach first")
	first.Node = ""

	vault := c.Workload(1, "vault", "--label app=vault --ip "+addr)
	defer vault.Detach()
	c.isDenied(0, addr+":7")
	c.Want(vault.Run("nstat -asz TcpInSegs"), `TcpInSegs +0 `)
	c.change("nodectl policy rm only")
}

func (c *cluster) newRules() {
	conn := c.cached(vip4)
	defer conn.Reset()
	for _, rule := range []struct{ node, hook, match string }{
		{"node2", "forward", "tcp dport 7"},
		{"node1", "forward", "tcp sport 7"},
		{"node2", "output", "udp dport 4789 @th,312,8 6"}, // TCP within the tunnel, which spares its probes
		{"node1", "input", "udp dport 4789 @th,312,8 6"},
	} {
		c.Run(rule.node, fmt.Sprintf("nft 'table inet new { chain c { type filter hook %s priority 0; %s counter drop; }; }'",
			rule.hook, rule.match))
		c.Until(rule.node, "nft list table inet new", `counter packets ([2-9]|\d\d)`) // with a retransmission
		stalled := conn.Trips()
		c.Until(rule.node, "nft list table inet new", `counter packets ([4-9]|\d\d)`)
		if conn.Trips() != stalled {
			c.t.Fatalf("%+v: the connection goes on", rule)
		}
		c.Run(rule.node, "nft delete table inet new")
		c.isFast(conn)
	}

	c.Run("node2", "nft add rule inet other forward limit rate over 1000000/second drop")
	c.Until("node2", "nodectl status", `flow cache off \(a rule in chain inet other forward limits or inspects each packet\)`)
	c.Takes(conn, "node2", scenario.PastRules, false)
	c.Run("node2", "nft delete table inet other")
	c.Run("node2", firewall)
	c.isFast(conn)
}

// movingAddress: the programs run on the backend's node, whose rules must see which node each segment came by.
func (c *cluster) movingAddress() {
	const external = "198.51.100.1"
	c.change("nodectl trust add 203.0.113.0/24; nodectl service add outer --port 80:7 --select app=echo --address " + external)
	route := func(node int) { c.Run("router", "ip route replace "+external+" via "+c.Lab.Node(node).Addr.String()) }
	route(2)
	inside := c.cached(external + ":80")
	defer inside.Reset()
	outside := c.Existing(c.Lab.Name()+"-out").Chat(0, external+":80")
	defer outside.Reset()
	for _, node := range []int{1, 2} {
		c.goesOn(outside, 300)
		route(node)
	}
	c.goesOn(outside, 300)
	outside.Pause()
	c.isFast(inside)
}
