package fastpath

import (
	"fmt"
	"slices"
	"testing"

	"nodenet/api"
	"nodenet/test/harness/scenario"
)

// Cached packets must be counted, marked, queued and captured like all others.
var packetChecks = []check{
	{"counters", (*cluster).counters},
	{"ECN", (*cluster).congestion},
	{"shaping", (*cluster).shaping},
	{"capture", (*cluster).capture},
	{"status", (*cluster).status},
	{"a path that needs checksums", (*cluster).needsChecksums},
	{"a smaller MTU", (*cluster).smallerMTU},
}

func TestPackets(t *testing.T)               { runChecks(t, false, packetChecks) }
func TestPacketsWithFastTunnel(t *testing.T) { runChecks(t, true, packetChecks) }

// counters: the service's counters equal what the client has sent and received.
func (c *cluster) counters() {
	c.client.Run(`nft 'table inet t { counter both {};
		chain in { type filter hook input priority 0; tcp sport { 80, 6005 } counter name both; };
		chain out { type filter hook output priority 0; tcp dport { 80, 6005 } counter name both; }; }'`)
	c.server.Echo(6005)
	for _, to := range []string{vip4, vip6, "10.96.0.30:6005"} {
		conn := c.cached(to)
		conn.SetSize(20_000)
		c.goesOn(conn, 100)
		conn.Reset()
	}
	c.Eventually("the counters have each packet", patience, func() error {
		traffic, err := c.Lab.Node(2).Client().Traffic(c.t.Context(), false)
		c.must(err)
		seen := c.client.Run("nft list counter inet t both")
		want := []api.ServiceTraffic{{Service: "echo.default", Connections: 3,
			Packets: uint64(c.number(seen, `packets (\d+)`)), Bytes: uint64(c.number(seen, `bytes (\d+)`))}}
		if !slices.Equal(traffic.Services, want) {
			return fmt.Errorf("they are %+v, want %+v", traffic.Services, want)
		}
		return nil
	})
}

// congestion: the switch can mark the tunnel's packets, and the server gets those marks (RFC 6040).
func (c *cluster) congestion() {
	const trips = 300
	c.client.Run("sysctl -w net.ipv4.tcp_ecn=1")
	lan := c.Existing(c.Lab.Name() + "-lan")
	for to, counter := range map[string]string{vip4: "IpExtInCEPkts", vip6: "Ip6InCEPkts"} {
		conn := c.cached(to)
		lan.Run(`nft 'table bridge congested { chain c { type filter hook forward priority 0;
			udp dport 4789 ip ecn ect0 ip ecn set ce; }; }'`)
		c.goesOn(conn, trips+1)
		if marked := c.number(c.server.Run("nstat -asz "+counter), counter+` +(\d+)`); marked < trips {
			c.t.Errorf("to %s: %d packets with a congestion mark in %d round trips", to, marked, trips)
		}
		c.Takes(conn, "node1", scenario.PastRules, true)
		lan.Run("nft delete table bridge congested")
		conn.Reset()
	}
}

// shaping: the queues of the NIC, the tunnel and the port get each packet.
func (c *cluster) shaping() {
	const trips = 300
	conn := c.cached(vip4)
	defer conn.Reset()
	port := c.Match(c.Run("node2", "ip -o link show master nn-pods"), `^\d+: (\w+)@`)
	for _, link := range []string{"eth0", port, "nv-pods"} {
		c.Run("node2", "tc qdisc add dev "+link+" root tbf rate 100mbit burst 100k latency 50ms")
		if c.fastTunnel && link == "nv-pods" {
			c.Until("node2", "nodectl status", "fast_tunnel is not in full use: nv-pods has the qdisc tbf")
		}
		sent := func() int { return c.number(c.Run("node2", "tc -s qdisc show dev "+link), `(\d+) pkt`) }
		before := sent()
		c.goesOn(conn, trips+1)
		if queued := sent() - before; queued < trips {
			c.t.Errorf("%d packets passed the queue of %s in %d round trips", queued, link, trips)
		}
		c.Takes(conn, "node2", scenario.PastRules, true)
		c.Run("node2", "tc qdisc del dev "+link+" root")
	}
	c.isFast(conn)
}

func (c *cluster) capture() {
	const trips = 300
	conn := c.cached(vip4)
	defer conn.Reset()
	capture := c.Start("node2", "sh -c 'exec nodectl capture client tcp >/dev/null'")
	c.Eventually("the capture runs", patience, func() error {
		if capture.Output() == "" {
			return fmt.Errorf("no output")
		}
		return nil
	})
	before := conn.Trips() + 1
	c.isFast(conn)
	c.goesOn(conn, trips)
	conn.Pause()
	want := 2 * (conn.Trips() - before)
	if got := c.number(capture.Interrupt(), `(\d+) packets captured`); got < want {
		c.t.Errorf("%d packets captured, want at least %d", got, want)
	}
}

func (c *cluster) status() {
	conn := c.cached(vip4)
	share := `\d\d+ % of packets fast\)`
	if c.fastTunnel {
		share = `\d\d+ % of packets fast, \d\d+ % by fast_tunnel\)`
	}
	c.Until("node2", "nodectl status", `flow cache on 2 links \(`+share)
	conn.Reset()

	pings := c.client.Start("ping -q -i 0.004 " + c.server.Addr)
	defer pings.Kill()
	c.Until("node2", "nodectl status", `\(0 % of packets fast.*; the rest mostly fragments, or neither TCP nor UDP\)`)
}

// needsChecksums: the switch drops tunnel packets without one, so fast_tunnel must leave them to the kernel.
func (c *cluster) needsChecksums() {
	if !c.fastTunnel {
		return
	}
	conn := c.cached(vip4)
	defer conn.Reset()
	lan := c.Existing(c.Lab.Name() + "-lan")
	lan.Run("nft 'table bridge gray { chain c { type filter hook forward priority 0; udp checksum 0 drop; }; }'")
	for _, node := range nodes {
		c.Until(node, "nodectl status", `UDP packets without a checksum do not reach 192\.168\.1\.1\d`)
		c.Takes(conn, node, scenario.PastTunnel, false)
		c.Takes(conn, node, scenario.PastRules, true)
	}
	lan.Run("nft delete table bridge gray")
	c.isFast(conn)
}

func (c *cluster) smallerMTU() {
	for _, step := range []struct{ to, mtu string }{{vip4, "1420"}, {vip6, "1380"}} {
		conn := c.cached(step.to)
		conn.SetSize(20_000)
		c.goesOn(conn, 100)
		for _, node := range nodes {
			c.Run(node, "ip link set eth0 mtu "+step.mtu)
		}
		c.Eventually("the client learns the path's MTU", patience, func() error {
			mtu := c.number(c.client.Run("ss -Htin dport = :80"), `pmtu:(\d+)`)
			if limit := c.number(step.mtu, `(\d+)`) - 50; mtu > limit {
				return fmt.Errorf("it is %d, want %d", mtu, limit)
			}
			return nil
		})
		c.goesOn(conn, 100)
		for _, node := range nodes {
			c.Takes(conn, node, scenario.PastRules, true)
		}
		conn.Reset()
	}
}
