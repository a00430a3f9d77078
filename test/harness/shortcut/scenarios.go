package shortcut

import (
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"

	"nodenet/test/harness/scenario"
)

// Traffic sends through a VIP and over IPv6, with the flow cache, directly and through a relay.
func (l *Lab) Traffic() {
	l.Run("node1", "nodectl service add echo --vip 10.96.1.1 --port 7 --select app=server")
	for _, to := range []string{"10.96.1.1:7", "[" + serverAddr6 + "]:7"} {
		c := l.client.Chat(0, to)
		l.skips(c, true)
		l.Takes(c, "node1", scenario.PastRules, true)
		l.Takes(c, "node2", scenario.PastRules, true)
		c.SetSize(48 << 10)
		l.goesOn(c)
		c.Reset()
	}

	c := l.chat()
	defer c.Reset()
	l.Until("node1", "nodectl status", `^shortcut +ok .*packets to node2 skip VXLAN`)
	l.Until("node1", "nodectl explain server", `^encryption +ok .*skips VXLAN`)
	l.File("capture", "nodectl capture server tcp port 7 | tcpdump -c 20 -nr -\n")
	l.Want(l.Run("node2", "sh capture"), `IP 10\.244\.1\.2\.\d+ > 10\.244\.2\.2\.7:`, `IP 10\.244\.2\.2\.7 > `)

	l.Shell("node2", `nft 'table inet cut { chain input { type filter hook input priority 0;
		iifname eth0 meta l4proto udp drop; }; }'`)
	l.Until("node1", "nodectl status", `^node2 .*relayed`)
	l.skips(c, true)
	l.Run("node2", "nft delete table inet cut")
	l.Until("node1", "nodectl status", `^node2 .*direct`)
	l.Until("node2", "nodectl status", `^node1 .*direct`)
}

// OtherSources sends from addresses that no workload of the sender's blocks has, while these skip VXLAN. WireGuard
// must not drop them (cilium/cilium#44915), and they must not take the underlay (cilium/cilium#33690).
func (l *Lab) OtherSources() {
	l.Shell("node2", `nft 'add counter inet nodenet-test plain
		add chain inet nodenet-test underlay { type filter hook prerouting priority -500; }
		add rule inet nodenet-test underlay iifname eth0 ip daddr 10.244.0.0/16 counter name plain
		add rule inet nodenet-test underlay iifname eth0 udp dport 4789 counter name plain'`)
	l.server.Serve(80)
	l.Run("node1", "nodectl service add web --port 80 --node-port 30080 --select app=server")
	l.Run("node1", "nodectl ingress add / web")
	l.Host("visitor", "192.168.1.3")
	c := l.chat()
	defer c.Reset()
	l.skips(c, true)

	const get = " curl -sS -m 5 http://"
	l.Until("node1", get+serverAddr, `^server saw 10\.244\.1\.1$`)
	l.Until(scenario.Machine, "ip netns exec visitor"+get+"192.168.1.11:30080", `^server saw 192\.168\.1\.3$`)
	l.Until(scenario.Machine, "ip netns exec visitor"+get+"192.168.1.11", `^server saw`)
	l.skips(c, true)
	l.Want(l.Run("node2", "nft list counter inet nodenet-test plain"), `packets 0 `)
}

// Blocks adds and removes blocks and networks, which costs neither a packet nor the session.
func (l *Lab) Blocks() {
	c := l.chat()
	c.SetSize(48 << 10)
	l.skips(c, true)
	c.Reset()
	received := func() int { return l.number(l.Run("node2", l.wg("transfer")), `\t(\d{7,})\t\d+$`) }
	before := received()
	end := l.lossless()

	far := l.Workload(2, "far", "--network back")
	far.Echo(7)
	var near *scenario.Workload
	for i := range 6 { // the last one is in a second block
		near = l.Workload(1, fmt.Sprint("near", i), "--network back")
	}
	l.Until("node2", l.wg("allowed-ips"), `10\.245\.\S+/29.* 10\.245\.\S+/29`)
	c = near.Chat(0, far.Addr+":7")
	l.skips(c, true)
	Sees(l.Scenario, "node2", "nv-back", "src host "+near.Addr)
	c.Reset()

	l.Run("node1", "nodectl network add brief 10.246.0.0/16")
	l.Until("node2", l.wg("allowed-ips"), `10\.246\.`)
	l.Run("node1", "nodectl network rm brief")
	l.Gone("node2", l.wg("allowed-ips"), `10\.246\.`)

	end()
	if after := received(); after < before {
		l.T().Errorf("the peer was replaced: its counter went from %d to %d bytes", before, after)
	}
}

// Restarts ends and starts each daemon, which costs no packet.
func (l *Lab) Restarts() {
	c := l.chat()
	defer c.Reset()
	l.skips(c, true)
	end := l.lossless()
	for _, signal := range []unix.Signal{unix.SIGKILL, unix.SIGTERM} {
		l.must(l.Lab.Kill(l.T().Context(), "node2", signal))
		l.skips(c, false)
		Sees(l.Scenario, "node2", "nw-cluster", "src host "+clientAddr)
		l.must(l.Lab.Start(l.T().Context(), "node2"))
		l.skips(c, true)
	}
	end()
}

// Repairs takes away what the shortcut needs.
func (l *Lab) Repairs() {
	c := l.chat()
	defer c.Reset()
	l.skips(c, true)
	for _, damage := range []string{
		"tc qdisc del dev nw-cluster clsact", "ip link del nv-pods", "ip link del nw-cluster",
	} {
		l.Run("node2", damage)
		l.goesOn(c)
		l.skips(c, true)
	}
	for _, p := range l.Lab.Node(2).WireGuard() {
		l.must(unix.Kill(p.PID, unix.SIGKILL))
		l.goesOn(c)
		l.skips(c, true)
	}
}

// FallsBack loses only the packets without VXLAN, gives the tunnel a queue, and forbids VXLAN.
func (l *Lab) FallsBack() {
	c := l.chat()
	defer c.Reset()
	l.skips(c, true)
	// Classic BPF: drop if the source begins with 10.
	const filter = "'4,48 0 0 12,21 0 1 10,6 0 0 2,6 0 0 4294967295'"
	l.Shell("node2", "tc filter add dev nw-cluster ingress pref 1 protocol ip bpf da bytecode "+filter)
	l.skips(c, false)
	l.Until("node1", "nodectl status", `^shortcut +warn .*node2 answers no probes without VXLAN`)
	l.Reject(l.Run("node1", "nodectl explain server"), "skips VXLAN")
	l.Run("node2", "tc filter del dev nw-cluster ingress pref 1")
	l.skips(c, true)
	l.Until("node1", "nodectl status", `^shortcut +ok `)

	l.Run("node1", "tc qdisc add dev nv-pods root pfifo")
	l.skips(c, false)
	l.Run("node1", "tc qdisc del dev nv-pods root")
	l.skips(c, true)

	l.Shell("node2", `nft 'table inet cut { chain input { type filter hook input priority 0; udp dport 4789 drop; }; }'`)
	l.Gone("node1", "nodectl status", "skip VXLAN")
	l.Run("node2", "nft delete table inet cut")
	l.skips(c, true)
}

// FailsClosed checks policies and sources, and takes the receiving program from a node that cannot repair it.
func (l *Lab) FailsClosed() {
	c := l.chat()
	defer c.Reset()
	closed := l.Workload(2, "closed", "--label tier=closed")
	closed.Serve(80)
	l.Until(scenario.Machine, "ip netns exec client curl -sS -m 5 http://"+closed.Addr, "^closed saw")
	l.File("closed", "policy closed.default {\n select tier=closed\n deny ingress\n}\n")
	l.Run("node2", "nodectl apply -f closed")
	l.skips(c, true)
	l.client.Fail("curl -sS -m 2 http://" + closed.Addr)

	other := l.Workload(1, "other", "--network back")
	l.Workload(2, "other2", "--network back")
	l.Until("node2", l.wg("allowed-ips"), `10\.245\.`)
	l.server.Run(`nft 'table ip seen { set sources { type ipv4_addr; flags dynamic; };
		chain c { type filter hook prerouting priority 0; icmp type echo-request add @sources { ip saddr }; }; }'`)
	const own, unassigned, peers = "10.244.1.200", "10.244.9.9", "10.244.2.200"
	l.pingPastTunnel(unassigned, peers, other.Addr, own)
	l.Until(scenario.Machine, "ip netns exec server nft list set ip seen sources", `elements = \{ 10\.244\.1\.200 \}`)

	thaw := l.freeze(2)
	l.Run("node2", "tc qdisc del dev nw-cluster clsact")
	l.server.Run("nft flush set ip seen sources")
	before := l.refused()
	l.pingPastTunnel(own)
	l.skips(c, false)
	l.Eventually("node2 drops packets without VXLAN", patience, func() error {
		if l.refused() == before {
			return errors.New("its counter stands")
		}
		return nil
	})
	l.Reject(l.server.Run("nft list set ip seen sources"), "elements")
	thaw()
	l.skips(c, true)
}

// pingPastTunnel sends the server a ping from each address, straight into node1's WireGuard device.
func (l *Lab) pingPastTunnel(sources ...string) {
	l.Shell("node1", `for source in `+strings.Join(sources, " ")+`; do
		ip address add $source/32 dev lo
		ping -c 1 -W 0.2 -I nw-cluster -I $source `+serverAddr+` || true
		ip address del $source/32 dev lo
	done`)
}

// refused returns how many packets node2 has dropped on its WireGuard device. Either of its two tables may be first.
func (l *Lab) refused() (packets int) {
	for _, table := range []string{"nodenet", "nodenet-hold"} {
		packets += l.number(l.Run("node2", "nft list chain inet "+table+" gate_sources"), `packets (\d+)`)
	}
	return packets
}

// Switches turns encryption off and on, and then the sending of one node off.
func (l *Lab) Switches() {
	c := l.chat()
	defer c.Reset()
	l.skips(c, true)
	l.Run("node1", "nodectl encryption off")
	l.goesOn(c)
	l.Gone("node1", "nodectl status", `^shortcut`)
	l.Run("node1", "nodectl encryption on")
	l.skips(c, true)

	l.AddNodeSetting(1, "slow_path")
	l.Until("node1", "nodectl status", `^shortcut +ok .*only receives`)
	Sees(l.Scenario, "node1", "nw-cluster", "src host "+serverAddr)
	l.skips(c, false)
}
