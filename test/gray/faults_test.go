package gray

import (
	"fmt"

	"golang.org/x/sys/unix"

	"nodenet/config"
)

// fault begins to disturb a cluster.
type fault func(*cluster) (repair func())

// Packets between the holder and its successor.
const (
	fromHolder = "iifname node1 oifname node2"
	toHolder   = "iifname node2 oifname node1"
)

// inSwitch drops the frames that match one of some nft expressions.
func inSwitch(matches ...string) fault {
	return func(c *cluster) func() { return c.DropInSwitch(matches...) }
}

// blockTunnel drops the tunnel's packets to some nodes, and lets gossip pass. WireGuard shares its UDP port with
// gossip, which has TCP as well.
func blockTunnel(nodes string) fault {
	return func(c *cluster) func() {
		port := 4789
		if c.mode == encrypted {
			port = config.DefaultSyncPort
		}
		return c.DropInSwitch(fmt.Sprintf("oifname %s udp dport %d", nodes, port))
	}
}

func loseGateway(nodes string) fault {
	return inSwitch("iifname "+nodes+" oifname rtr", "iifname rtr oifname "+nodes)
}

// losePackets drops 20 % in each direction.
func losePackets(nodes string) fault {
	const fifth = " numgen random mod 5 == 0"
	return inSwitch("iifname "+nodes+fifth, "oifname "+nodes+fifth)
}

// breakBondLink drops half of the flows to node1, by a bit of their source port. It is not the lowest bit, because
// Linux prefers even ports for TCP connections.
func breakBondLink(link int) fault {
	return inSwitch(fmt.Sprintf("oifname node1 meta l4proto { tcp, udp } th sport & 2 == %d", link))
}

func flapLink(c *cluster) func() { return c.FlapLink(1) }

func fillConntrack(c *cluster) func() { return c.FillConntrack(1) }

// hangBackend stops the server on node1. Its kernel still accepts connections.
func hangBackend(c *cluster) func() {
	pid := c.backends[0].Procs[0].PID
	c.must(unix.Kill(pid, unix.SIGSTOP))
	resume := func() { c.must(unix.Kill(pid, unix.SIGCONT)) }
	c.T().Cleanup(resume)
	return resume
}
