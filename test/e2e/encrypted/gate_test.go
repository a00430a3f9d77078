package encrypted

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

const (
	gatePatience = 3 * time.Minute
	// gateNodefile has a network with plain routes, which encryption moves into VXLAN.
	gateNodefile = `network pods 10.244.0.0/16 fd00:10:244::/112 {
    block 24
    pin 10.244.{$NODENET_INDEX}.0/24
    overlay auto
    vni 77
    masquerade
}
`
	// forged is the source inside the VXLAN packets of a machine that is no node.
	forged = "10.244.200.9"
)

// gateBed is a lab in which node1 fails in many ways, under two captures.
type gateBed struct {
	*scenario.Scenario
	underlay *scenario.Process // all that node1 sends or gets, except on the daemon's ports and the LAN's own packets
	accepted *scenario.Process // forged packets that node1 has unpacked
}

func (b *gateBed) capture(where, cmdline string) *scenario.Process {
	p := b.Background(where, cmdline)
	b.Eventually("tcpdump listens", gatePatience, func() error {
		if out := p.Output(); !strings.Contains(out, "listening on") {
			return fmt.Errorf("it wrote %q", out)
		}
		return nil
	})
	return p
}

// packets returns the lines of a capture that are packets.
func packets(capture *scenario.Process) string {
	_, out, _ := strings.Cut(capture.Output(), "listening on")
	_, out, _ = strings.Cut(out, "\n")
	return out
}

// sent counts the packets of the machine that is no node.
func (b *gateBed) sent() int {
	out, err := b.Exec(scenario.Machine, "ip netns exec stranger cat /sys/class/net/vx/statistics/tx_packets")
	n, _ := strconv.Atoi(strings.TrimSpace(out))
	if err != nil {
		b.T().Fatal(out, err)
	}
	return n
}

// closed lets some more forged packets arrive, and fails if a capture has seen anything.
func (b *gateBed) closed(when string) {
	b.T().Helper()
	enough := b.sent() + 20
	b.Eventually("the stranger sends", gatePatience, func() error {
		if n := b.sent(); n < enough {
			return fmt.Errorf("%d packets of %d", n, enough)
		}
		return nil
	})
	if out := packets(b.underlay); out != "" {
		b.T().Fatalf("%s: unencrypted on the underlay:\n%s", when, out)
	}
	if out := packets(b.accepted); out != "" {
		b.T().Fatalf("%s: node1 accepted unencrypted VXLAN:\n%s", when, out)
	}
}

func (b *gateBed) must(err error) {
	b.T().Helper()
	if err != nil {
		b.T().Fatal(err)
	}
}

func (b *gateBed) kill() { b.must(b.Lab.Kill(b.T().Context(), "node1", syscall.SIGKILL)) }

func (b *gateBed) start() {
	b.must(b.Lab.Start(b.T().Context(), "node1"))
	b.Until("node1", "nodectl status", `^lb +ok`, `^overlay +ok`, `^encryption +ok`)
}

// killWireGuard ends the process that encrypts. A kernel with the module has none.
func (b *gateBed) killWireGuard() {
	for _, p := range b.Lab.Node(1).WireGuard() {
		b.must(syscall.Kill(p.PID, syscall.SIGKILL))
	}
}

func (b *gateBed) reaches(from *scenario.Workload, to string) {
	b.T().Helper()
	b.Until(scenario.Machine, "ip netns exec "+from.Name+" ping -c1 -W1 "+to)
}

// TestFailsClosed: no packet of a workload crosses the underlay unencrypted and none is accepted so, whatever fails.
func TestFailsClosed(t *testing.T) {
	b := &gateBed{Scenario: scenario.Up(t, lab.Options{Nodes: 2, Nodefile: gateNodefile})}
	here, there := b.Workload(1, "here", ""), b.Workload(2, "there", "--label app=web")
	there.Serve(80)
	b.Run("node2", "nodectl service add web --vip 10.96.0.20 --port 80 --select app=web")

	// A firewall that knows the servers' addresses holds the switch back until it has a rule for the device.
	b.Shell("node2", `nft 'table inet fw { chain incoming { type filter hook input priority 0; policy drop;
		iifname { lo, nn-pods, nv-pods } accept; ip saddr { 192.168.1.0/24, 10.244.0.0/16 } accept; meta nfproto ipv6 accept; }; }'`)
	on := b.Background("node1", "nodectl encryption on")
	const allow = "nft insert rule inet fw incoming iifname nw-cluster accept"
	b.Until("node2", "sh -c 'nodectl status || true'", "another firewall drops the encrypted packets", allow)
	b.reaches(here, there.Addr)
	b.Run("node2", allow)
	<-on.Done()
	for _, node := range []string{"node1", "node2"} {
		b.Until(node, "nft list table inet nodenet-hold", `@th,96,24 (77|0x4d) `)
	}
	b.Want(here.Run("ip link show eth0"), "mtu 1370")

	stranger := b.Host("stranger", "192.168.1.3")
	b.Shell(scenario.Machine, `ip netns exec stranger sh -ec '
		ip link add vx up type vxlan id 77 dstport 4789 remote 192.168.1.11
		ip addr add `+forged+`/16 dev vx
		ip neigh add 10.244.1.1 lladdr 02:00:00:00:00:01 dev vx'`)
	b.underlay = b.capture(scenario.Machine, "ip netns exec "+b.Lab.Name()+"-lan tcpdump -n -l --immediate-mode -i node1 "+
		"'not portrange 7946-7947 and not arp and not igmp and not host 192.168.1.3 and not net fe80::/10 and not net ff02::/16 and "+
		"not (host 203.0.113.10 and port 53) and "+ // the host's name server
		"not (icmp and icmp[0] = 3 and icmp[30:2] & 0xfffe = 7946)'") // errors about those two ports
	b.accepted = b.capture("node1", "tcpdump -n -l --immediate-mode -i any src host "+forged)
	stranger.Start("ping -q -i 0.01 10.244.1.1")
	there6 := b.Match(there.Run("ip -6 addr show eth0"), `inet6 (fd00\S+)/`)
	here.Start("ping -q -i 0.05 " + there.Addr)
	here.Start("ping -q -i 0.05 " + there6)
	there.Start("ping -q -i 0.05 " + here.Addr)
	b.reaches(here, there.Addr)
	b.reaches(here, there6)
	b.Until("node1", "curl -sS --max-time 2 http://10.96.0.20/", "there")
	b.Until("node1", "nodectl policy test --from here --to there:80", "node1 lets it pass", "node2 lets it pass")
	var status api.Status
	b.must(json.Unmarshal([]byte(b.Until("node1", "nodectl status -o json")), &status))
	tunnel := status.Peers[0].Encrypted.Tunnel.String()
	b.Until("node1", "ping -c1 -W1 "+tunnel)
	here.Fail("ping -c1 -W1 " + tunnel)
	b.closed("at rest")

	b.Run("node1", "nft flush ruleset")
	b.Want(b.Run("node1", "nft list table inet nodenet-hold"), `@th,96,24`)
	b.Until("node1", "nft list chain inet nodenet gate_vxlan", "drop")
	b.closed("after a flush")

	// The daemon stays dead for longer than the others take to notice. Every ping is answered, also after its start.
	steady := here.Start("ping -i 0.1 " + there.Addr)
	answered := func(n int) {
		b.Eventually("pings are answered", gatePatience, func() error {
			if got := strings.Count(steady.Output(), "bytes from"); got < n {
				return fmt.Errorf("%d of %d", got, n)
			}
			return nil
		})
	}
	answered(1)
	b.kill()
	answered(strings.Count(steady.Output(), "bytes from") + 100)
	b.closed("without the daemon")
	b.start()
	n := strings.Count(steady.Output(), "bytes from") + 20
	answered(n)
	out := steady.Interrupt()
	for seq := 1; seq < n; seq++ {
		b.Want(out, fmt.Sprintf("icmp_seq=%d ttl", seq))
	}
	b.closed("after a restart")

	b.killWireGuard()
	b.closed("without WireGuard")
	b.reaches(here, there.Addr)

	b.kill()
	b.killWireGuard()
	b.closed("without both")

	// A boot: the kernel is empty, and the other node still sends.
	flood := here.Start("ping -q -i 0.002 " + there.Addr)
	b.Run("node1", "nodectl cleanup")
	flood.Stop()
	b.closed("during a cleanup")
	b.Reject(b.Run("node1", "ip link"), "nv-pods", "nw-cluster")
	b.start()
	booted := b.Workload(1, "booted", "")
	booted.Start("ping -q -i 0.05 " + there.Addr)
	b.reaches(booted, there.Addr)
	b.closed("after a boot")

	// Without the daemon, a flush takes all rules. Routes still keep our packets encrypted, but the stranger's get in.
	b.kill()
	b.Run("node1", "nft flush ruleset")
	b.reaches(booted, there.Addr)
	b.killWireGuard()
	b.Eventually("the capture sees forged packets", gatePatience, func() error {
		if strings.Count(packets(b.accepted), "\n") < 20 {
			return fmt.Errorf("it has %q", packets(b.accepted))
		}
		return nil
	})
	b.start()
	b.accepted.Stop()
	b.accepted = b.capture("node1", "tcpdump -n -l --immediate-mode -i any src host "+forged)
	b.reaches(booted, there.Addr)
	b.closed("after a flush without the daemon")

	// The evicted node has lost its daemon, so it keeps its keys, routes and sessions, and goes on sending.
	b.must(b.Lab.Kill(t.Context(), "node2", syscall.SIGKILL))
	b.reaches(there, booted.Addr)
	b.Until("node1", "nodectl node forget --evict --force node2")
	from := b.capture("node1", "tcpdump -n -l --immediate-mode -i nw-cluster src host "+tunnel)
	there.Fail("ping -c5 -i0.2 -W1 " + booted.Addr)
	if out := packets(from); out != "" {
		t.Errorf("packets of the evicted node:\n%s", out)
	}
	b.closed("after the eviction")
}
