package labs

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/internal/state"
	"nodenet/lb/announce"
	"nodenet/spec"
	"nodenet/test/harness/scenario"
)

func TestLab25ExternalAddress(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/25-external-address.md", "Lab 25: a floating IP with failover")
	s.Varies("", `192\.168\.1\.(2\d\d)`) // see addressOf
	s.Varies("curl|lab get|fg", `\bweb([12]) saw`, `^ ?20 web([12])$`, `no answer for (\d+) ms`)
	s.Varies("exec phone curl|outside# curl|exec pc curl .*//10", `^web(\S+) saw`) // any of three pods
	s.Varies("nft list", `expires (\S+)`, `ether set (\S+)`, `48 set (0x\w+)`, `packets (\d+) bytes (\d+)`, `(?:addrs|link)-(\d+)`)
	s.Varies("service (add|show) clash", `^clash\.default (\S+)`, `not taken by node(\d)`)
	s.Say(`
		A node port needs a node's address, and fails with that node. An external address is a free address of the LAN.
		Each node computes the same election, and the elected node answers ARP for it; when that
		node dies, another takes over. That is what MetalLB's layer 2 mode and keepalived are for.`)
	s.Up(lab.Options{Name: "lab25", Nodes: 3, Nodefile: pinned})
	addr := addressOf(s, 1, 2)
	url := "http://" + addr + "/"
	s.Say("Two pods, both on node3:")
	web1 := s.Workload(3, "web1", "--label app=web")
	web1.Serve(8080)
	web2 := s.Workload(3, "web2", "--label app=web")
	web2.Serve(8080)
	s.Run("node3", "nodectl service add web --vip 10.96.0.80 --port 80:8080 --select app=web --balance maglev --address "+addr+" --announce")
	for _, node := range []string{"node1", "node2", "node3"} {
		announcer(s, node, addr, "node1")
	}
	s.Say("Every node shows the elected one, here node1. Several addresses are spread over the nodes.")
	s.Want(s.Run("node1", "nodectl service show web"), `^address +`+addr+` announced by node1 \(this node\), [0-9a-f:]+ at eth0$`)
	s.Want(s.Run("node2", "nodectl service show web"), `^address +`+addr+` announced by node1$`)

	s.Say("A machine on the LAN, outside the cluster:")
	pc := s.Host("pc", "192.168.1.50")
	first := s.Match(pc.Run(curl+url), `^(web\d) saw `)
	node1, node2 := macOf(s, "node1"), macOf(s, "node2")
	s.Want(pc.Run("ip neigh show "+addr), `lladdr `+node1)
	s.Say("That is node1's interface, which does not have the address: it is in no routing table, and no program can use it as its own.")
	out := s.Run("node1", "ip -br address show dev eth0")
	s.Want(out, `192\.168\.1\.11`)
	s.Reject(out, strings.ReplaceAll(addr, ".", `\.`)+`/`)
	s.Say("With `maglev` every node sends one client to the same pod:")
	s.Want(pc.Run("nodectl lab get -n 20 "+url), `^\s*20 `+first+`$`)

	s.Say("## A machine dies\n\nThe pc sends requests in a loop, and reports each long gap in the responses:")
	s.File("watch.sh", `ok=$(date +%s%3N)
while sleep 0.02; do
    if who=$(curl -s -m 1 $1); then
        now=$(date +%s%3N)
        [ $((now - ok)) -lt ${2:-3000} ] || echo "no answer for $((now - ok)) ms, then: $who"
        ok=$now
    fi
done
`)
	watch := pc.Start("sh watch.sh " + url + " 800")
	s.Run(scenario.Machine, "nodectl lab cut node1")
	s.Run(scenario.Machine, "nodectl lab kill node1")
	gap := failover(s, "node2", "node1", pc, url)
	t.Logf("%s answered again %s after node2 knew that node1 is dead", addr, gap)
	announcer(s, "node3", addr, "node2")
	s.Eventually("the watch has said so", scenarioTimeout, func() error { return contains(watch.Output(), "no answer for") })
	s.Say("node2 has probed node1's kernel, and took over after a second of silence. Connections through node1 may be reset. " +
		"New ones reach the same pod:")
	s.Want(s.Show(watch), `^no answer for \d+ ms, then: `+first+` saw `)
	watch.Stop()
	s.Want(pc.Run("ip neigh show "+addr), `lladdr `+node2)
	s.Want(s.Run("node3", "nodectl service show web"), `^address +`+addr+` announced by node2$`)

	s.Say("It comes back, and the address with it. No request fails, and node1 passes the segments of " +
		"[open connections](../guides/services.md#open-connections) on to node2:")
	watch = pc.Start("sh watch.sh " + url)
	s.Run(scenario.Machine, "nodectl lab heal node1")
	s.Run(scenario.Machine, "nodectl lab start node1")
	announcer(s, "node2", addr, "node1")
	s.Eventually("the pc's packets go to node1", scenarioTimeout, func() error {
		out, err := pc.Exec("ip neigh show " + addr)
		return errors.Join(err, contains(out, node1))
	})
	s.Want(pc.Run(curl+url), `^`+first+` saw `)
	quiet(s, watch)

	s.Say("## A daemon dies\n\n" + `A restart, an upgrade or a crash of the daemon is no reason to move the address. The
		kernel has the rule that answers ARP, for ten seconds after the daemon last renewed it:`)
	s.Want(s.Run("node1", "nft list table netdev nodenet"), addr+` timeout 10s expires`, `arp operation set reply`)
	s.Say("So new clients get an ARP reply too. The daemon is dead, and the pc flushes its ARP cache:")
	took := takeovers(s, "node2") + takeovers(s, "node3")
	s.Run(scenario.Machine, "nodectl lab kill -9 node1")
	pc.Run("ip neigh flush to " + addr)
	s.Want(pc.Run(curl+url), `^`+first+` saw `)
	s.Run(scenario.Machine, "nodectl lab start node1")
	announcer(s, "node1", addr, "node1")
	s.Until("node1", "nodectl service show web", `\(this node\), `+node1)
	if n := takeovers(s, "node2") + takeovers(s, "node3") - took; n > 0 {
		t.Errorf("while the daemon was restarted others took the address %d times", n)
	}

	s.Say("## A switch dies\n\n" + `A node announces the address only while it reaches a pod, so node2 gets one of its own:`)
	s.Workload(2, "web3", "--label app=web").Serve(8080)
	s.Until("node2", "nodectl service show web", `web3`)
	s.Say(`node2 and a phone are on a second switch, and its cable to the first is pulled. Each side has the address:`)
	phone := s.Host("phone", "192.168.1.51")
	s.Shell(scenario.Machine, `
LAN=lab25-lan
ip -n $LAN link add lan1 type bridge
ip -n $LAN link set lan1 up
ip -n $LAN link set node2 master lan1
ip -n $LAN link set phone master lan1`)
	s.Eventually("each side has the address", time.Minute, func() error {
		_, err1 := pc.Exec(curl + url)
		out, err2 := s.Exec("node2", "nodectl service show web")
		return errors.Join(err1, err2, contains(out, "announced by node2 (this node)"))
	})
	s.Until("node3", "nodectl status", `node2 +dead`)
	s.Want(s.Run("node2", "nodectl service show web"), `announced by node2 \(this node\), `+node2+` at eth0`)
	s.Want(s.Run("node3", "nodectl service show web"), `announced by node1$`)
	s.Eventually("node2 knows that the other pods are out of reach", time.Minute, func() error {
		out, err := phone.Exec(curl + url)
		return errors.Join(err, contains(out, "web3 saw"))
	})
	s.Want(phone.Run(curl+url), `^web3 saw `)
	s.Want(phone.Run("ip neigh show "+addr), `lladdr `+node2)
	s.Say("The cable is back. node2 withdraws at once, and node1 announces the address again to correct the ARP caches:")
	s.Shell(scenario.Machine, `
LAN=lab25-lan
ip -n $LAN link set node2 master lan0
ip -n $LAN link set phone master lan0
ip -n $LAN link del lan1`)
	announcer(s, "node2", addr, "node1")
	s.Eventually("the phone has learned it", scenarioTimeout, func() error {
		out, err := phone.Exec("ip neigh show " + addr)
		return errors.Join(err, contains(out, node1))
	})
	s.Want(phone.Run(curl+url), `^web\d saw `)
	s.Want(phone.Run("ip neigh show "+addr), `lladdr `+node1)

	// Each node finds the other side alive at its own time. Until then it counts fewer pods, and elects other owners.
	for _, node := range []string{"node1", "node2", "node3"} {
		s.Until(node, "nodectl status", `3 nodes, 3 alive`, `^web\.default .* 3/3`)
	}
	s.Say("## Address conflicts\n\nnodenet probes an address before it takes it, and leaves it to a host that replies:")
	s.Run("node3", "nodectl service add clash --port 80:8080 --select app=web --address 192.168.1.50 --announce")
	s.Eventually("somebody has found the pc", scenarioTimeout, func() error {
		for _, node := range []string{"node1", "node2", "node3"} {
			if out, err := s.Exec(node, "nodectl service show clash"); err == nil && strings.Contains(out, "in use by") {
				return nil
			}
		}
		return errors.New("nobody has")
	})
	s.Want(s.Shell(scenario.Machine, `for n in node1 node2 node3; do nodectl lab exec $n -- nodectl service show clash; done | grep 'in use'`),
		`192\.168\.1\.50 .*in use by [0-9a-f:]+, a host outside the cluster`)
	s.Run("node3", "nodectl service rm clash")

	s.Say("## Without an address on the LAN\n\n" + `The VIPs themselves can be reached from outside, by a route to any node: it is what
		` + "`minikube tunnel`" + ` sets up. Routers without a routing protocol need a static route. A machine of your own also needs a grant:`)
	s.Run("node1", "nodectl trust add 192.168.1.0/24")
	vip := s.Match(s.Run("node1", "nodectl service show web"), `^vip +(\S+)`)
	for i := 1; i <= 3; i++ {
		pc.Run(fmt.Sprintf("ip route replace 10.96.0.0/12 via 192.168.1.1%d", i))
		s.Until(scenario.Machine, "ip netns exec "+pc.Name+" "+curl+"http://"+vip+"/")
		s.Want(pc.Run(curl+"http://"+vip+"/"), `^`+first+` saw `)
	}
	s.Say("The router of this lab has such a route, so the host behind it gets there too, once it is [trusted](../guides/trust.md). " +
		"An address without a service is dropped:")
	s.Fail("outside", curl+"http://"+vip+"/")
	s.Run("node1", "nodectl trust add 203.0.113.0/24")
	s.Want(s.Run("outside", curl+"http://"+vip+"/"), `^web\d saw `)
	s.Fail("outside", curl+"http://10.96.0.99/")
}

// addressOf picks an address of the LAN whose owner will be one node, and
// whose next owner another: who it is depends on the nodes' keys.
func addressOf(s *scenario.Scenario, owner, next int) string {
	s.T().Helper()
	nodes, err := s.Lab.Nodes()
	if err != nil {
		s.T().Fatal(err)
	}
	v := state.View{}
	var ids []state.NodeID
	for _, n := range nodes {
		c := n.Client()
		st, err := c.Status(s.T().Context())
		c.Close()
		if err != nil {
			s.T().Fatal(err)
		}
		ids = append(ids, state.NodeID(st.NodeID))
		v.Nodes = append(v.Nodes, state.NodeView{
			ID: state.NodeID(st.NodeID), State: state.Alive, Self: n.Index == 1,
			Node: state.Node{Name: n.Name, LANs: []state.LAN{{Addr: netip.PrefixFrom(n.Addr, 24)}}},
		})
	}
	var addrs []netip.Addr
	for i := 200; i < 250; i++ {
		addrs = append(addrs, netip.AddrFrom4([4]byte{192, 168, 1, byte(i)}))
	}
	web := &state.ServiceView{Service: spec.Service{Name: "web", Announce: true, Addresses: addrs}}
	for _, a := range announce.Elect(state.NewView(v, nil, []*state.ServiceView{web})).Addrs {
		if a.Order[0].Node == ids[owner-1] && a.Order[1].Node == ids[next-1] {
			return a.Addr.String()
		}
	}
	s.T().Fatal("none of 50 addresses has the owners that the page tells of")
	return ""
}

// announcer waits until a node says that the address is announced by another.
func announcer(s *scenario.Scenario, node, addr, by string) {
	s.T().Helper()
	s.Until(node, "nodectl service show web", strings.ReplaceAll(addr, ".", `\.`)+` announced by `+by+`\b`)
}

func macOf(s *scenario.Scenario, node string) string {
	s.T().Helper()
	out, err := s.Exec(node, "ip -br link show dev eth0")
	if err != nil {
		s.T().Fatal(err)
	}
	return s.Match(out, `(([0-9a-f]{2}:){5}[0-9a-f]{2})`)
}

// failover returns how long after one node knows that another is dead a
// client gets an answer again.
func failover(s *scenario.Scenario, witness, victim string, client *scenario.Workload, url string) time.Duration {
	s.T().Helper()
	c := s.Lab.Node(2).Client()
	defer c.Close()
	var died time.Time
	s.Eventually(witness+" knows that "+victim+" is dead", time.Minute, func() error {
		st, err := c.Status(s.T().Context())
		if err != nil {
			return err
		}
		for _, p := range st.Peers {
			if p.Name == victim && p.State == "dead" {
				died = time.Now()
				return nil
			}
		}
		return errors.New("it does not yet")
	})
	s.Eventually("the address answers again", scenarioTimeout, func() error {
		out, err := client.Exec("curl -sS -m 0.2 " + url)
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	return time.Since(died)
}

// takeovers counts how often a node has begun to announce an address.
func takeovers(s *scenario.Scenario, node string) int {
	s.T().Helper()
	n, err := s.Lab.Nodes()
	if err != nil {
		s.T().Fatal(err)
	}
	for _, x := range n {
		if x.Name == node {
			b, err := os.ReadFile(x.Log())
			if err != nil {
				s.T().Fatal(err)
			}
			return strings.Count(string(b), "now=announced")
		}
	}
	s.T().Fatalf("no node %s", node)
	return 0
}

// quiet ends a watch and fails the test if it has missed an answer.
func quiet(s *scenario.Scenario, watch *scenario.Process) {
	s.T().Helper()
	s.Reject(s.Show(watch), `no answer`)
	watch.Stop()
}
