package gray

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/test/harness/scenario"
)

// The faults of this file are ordinary events. No node is broken, or none is for long.

const (
	switchPause = 2 * time.Second
	switchGap   = 3 * time.Second
	twoPauses   = 2*switchPause + switchGap
)

// twice lets a fault last for switchPause, and then begins it again. The repair is due after twoPauses.
func twice(f fault) fault {
	return func(c *cluster) func() {
		again := time.Now().Add(switchPause + switchGap)
		repair := f(c)
		time.Sleep(switchPause)
		repair()
		time.Sleep(time.Until(again))
		return f(c)
	}
}

// dropCarrier takes ports of the switch down, all at once.
func (c *cluster) dropCarrier(ports ...string) (repair func()) {
	set := func(state string) {
		var batch strings.Builder
		for _, port := range ports {
			fmt.Fprintf(&batch, "link set %s %s\n", port, state)
		}
		c.Shell(scenario.Machine, fmt.Sprintf("ip -n %s -batch - <<END\n%sEND", c.lan(), &batch))
	}
	set("down")
	return func() { set("up") }
}

func stopSwitch(c *cluster) func() {
	return c.dropCarrier("node1", "node2", "node3", routerPort, c.hostPort("pc"))
}

// silenceSwitch keeps the carriers, as while a spanning tree converges.
func silenceSwitch(c *cluster) func() { return c.DropInSwitch("") }

// rebootRouter also empties the router's neighbour cache, because Linux does that when the carrier is lost.
func rebootRouter(c *cluster) func() { return c.dropCarrier(routerPort) }

// pauseVM freezes node1's daemon and link, as a snapshot or a live migration does. keepalived lost its address that
// way, because the resumed holder did not announce it again: github.com/acassen/keepalived/issues/542 and 220.
func pauseVM(c *cluster) func() {
	pid := c.Lab.Node(1).Proc.PID
	resume := func() { c.must(unix.Kill(pid, unix.SIGCONT)) }
	c.T().Cleanup(resume)
	reconnect := c.DropInSwitch("iifname node1", "oifname node1")
	c.must(unix.Kill(pid, unix.SIGSTOP))
	return func() {
		reconnect()
		resume()
	}
}

// saturateLink fills the switch's queue for node1 with four TCP transfers, like a backup. The link is slow, so that
// this needs little CPU time.
func saturateLink(c *cluster) func() {
	tc := "tc -n " + c.lan()
	c.Run(scenario.Machine, tc+" qdisc add dev node1 root tbf rate 10mbit burst 16k latency 100ms")
	node := c.Lab.Node(1)
	listener := c.listen(node.Netns, "tcp4", node.Addr.String()+":0")
	defer listener.Close()

	var running sync.WaitGroup
	var conns []net.Conn
	stop := sync.OnceFunc(func() {
		for _, conn := range conns {
			conn.Close()
		}
		running.Wait()
	})
	c.T().Cleanup(stop)
	const transfers = 4
	for range transfers {
		c.must(netns.In("/run/netns/"+c.hostPort("pc"), func() error {
			sender, err := net.Dial("tcp4", listener.Addr().String())
			if err == nil {
				conns = append(conns, sender)
			}
			return err
		}))
		receiver, err := listener.Accept()
		c.must(err)
		conns = append(conns, receiver)
	}
	for i := 0; i < len(conns); i += 2 {
		running.Go(func() { _, _ = io.Copy(conns[i], zeros{}) }) // both fail at the stop
		running.Go(func() { _, _ = io.Copy(io.Discard, conns[i+1]) })
	}
	return func() {
		stop()
		queue := c.Run(scenario.Machine, tc+" -s qdisc show dev node1")
		c.Want(queue, `overlimits [1-9]`)
		c.T().Log(c.Match(queue, `(Sent .*)`))
		c.Run(scenario.Machine, tc+" qdisc del dev node1 root")
	}
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) {
	clear(b)
	return len(b), nil
}

// limitNeighbourRequests limits the ARP requests from some ports to the router, and separately their neighbour
// solicitations. The router forwards everything. rate is in the syntax of nft.
func limitNeighbourRequests(ports, rate string) fault {
	toRouter := "iifname " + ports + " oifname " + routerPort
	limit := " limit rate over " + rate
	return inSwitch(toRouter+" arp operation request"+limit, toRouter+" icmpv6 type nd-neighbor-solicit"+limit)
}

// limitControlPlane lets the router itself take one ping and one SYN a second. It forwards everything.
func limitControlPlane(c *cluster) func() {
	c.Shell("router", `nft -f - <<END
table inet limits {
	chain input {
		type filter hook input priority 0
		icmp type echo-request limit rate over 1/second burst 1 packets drop
		icmpv6 type echo-request limit rate over 1/second burst 1 packets drop
		tcp flags syn limit rate over 1/second burst 1 packets drop
	}
}
END`)
	return func() { c.Run("router", "nft delete table inet limits") }
}
