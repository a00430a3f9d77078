package gray

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mdlayher/ethernet"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/internal/paths/neighbor"
	"nodenet/test/harness/scenario"
)

// The tests of this file count the ARP and neighbour discovery packets that the switch receives from each node, in both
// IP versions together. Switches with ARP inspection shut a port that sends too many.
//
// The kernel's own packets count, because a switch cannot tell them from the daemon's. So do replies to other nodes,
// because the cluster asked for them. Only unicast replies to other hosts are left out: those hosts set their rate.

const (
	// tooMany packets come from one node within a second.
	tooMany = 10
	// manyAddresses is the number of floating IPs. node1 holds all, and node2 is the successor for all.
	manyAddresses = 50
	// listenTime is how long a phase is watched. After a move, it covers the repeated announcements.
	listenTime = 15 * time.Second
)

func TestSystemNeighbourPacketsIdle(t *testing.T) {
	c := newCluster(t, plain)
	wire := c.tapSwitch()
	wire.limitPackets("idle with 6 addresses", func() {})
	wire.limitPackets("new addresses", func() { c.addManyAddresses(wire) })
	wire.limitPackets("idle with 50 addresses", func() {})

	var repair func()
	wire.limitPackets("the gateway is silent", func() { repair = loseGateway(allNodes)(c) })
	wire.limitPackets("the gateway is back", repair)
}

func TestSystemNeighbourPacketsPowerCut(t *testing.T) {
	moveManyAddresses(t, "power cut", func(c *cluster) {
		c.must(c.Lab.Cut("node1", "", false))
		c.must(c.Lab.Kill(t.Context(), "node1", unix.SIGKILL))
	})
}

func TestSystemNeighbourPacketsDrain(t *testing.T) {
	moveManyAddresses(t, "drain", func(c *cluster) { c.Run("node1", "nodectl node drain --detach") })
}

func TestSystemNeighbourPacketsNoGateway(t *testing.T) {
	moveManyAddresses(t, "the holder's gateway is silent", func(c *cluster) { loseGateway("node1")(c) })
}

// The returning node probes the addresses that its successor still has.
func TestSystemNeighbourPacketsReturn(t *testing.T) {
	c := newCluster(t, plain)
	wire := c.tapSwitch()
	addrs := c.addManyAddresses(wire)
	c.must(c.Lab.Kill(t.Context(), "node1", unix.SIGKILL))
	wire.limitPackets("the holder's daemon is dead", func() { wire.awaitServed(addrs, "node2") })

	// The ingress address does not fail back.
	addrs = slices.DeleteFunc(addrs, func(a netip.Addr) bool { return slices.Contains(c.ingress[:], a) })
	wire.limitPackets("it returns", func() {
		c.must(c.Lab.Start(t.Context(), "node1"))
		wire.awaitServed(addrs, "node1")
	})
}

// moveManyAddresses also logs how long a failover takes. Fewer packets must not mean that an address is never
// announced, which left clients at the old holder in github.com/metallb/metallb/issues/291.
func moveManyAddresses(t *testing.T, phase string, cause func(*cluster)) {
	c := newCluster(t, plain)
	wire := c.tapSwitch()
	addrs := c.addManyAddresses(wire)
	time.Sleep(listenTime) // the first announcements end, and the successor begins to probe

	wire.limitPackets(phase, func() {
		began := time.Now()
		cause(c)
		first, last := wire.awaitServed(addrs, "node2")
		t.Logf("%s: the first of %d addresses works from the router after %.1f s, and all after %.1f s",
			phase, len(addrs), first.Sub(began).Seconds(), last.Sub(began).Seconds())
	})
}

// addManyAddresses returns all floating IPs, once the router has resolved them to node1.
func (c *cluster) addManyAddresses(wire *tap) []netip.Addr {
	// Like many routers, this one keeps its entries for long. So only an announcement moves an address.
	c.Run("router", "sysctl net.ipv4.neigh.eth0.base_reachable_time_ms=3600000 "+
		"net.ipv6.neigh.eth0.base_reachable_time_ms=3600000")

	addrs := c.floating()
	inOrder := c.inOrder()
	fill := func(addr, end netip.Addr, count int) {
		for ; addr.Less(end) && len(addrs) < count; addr = addr.Next() {
			if inOrder(addr) && !slices.Contains(addrs, addr) {
				addrs = append(addrs, addr)
			}
		}
	}
	// Half are IPv4, if the LAN has enough with this order of candidates.
	fill(c.service[0], netip.MustParseAddr("192.168.1.255"), (manyAddresses+len(addrs))/2)
	fill(c.service[1], netip.MustParseAddr("fd00:1::ffff"), manyAddresses)

	// The only backend is on node3, so that the time of a failover is that of the addresses.
	command := "nodectl service add web --port 80 --select instance=web3 --announce"
	for _, addr := range addrs {
		if !slices.Contains(c.ingress[:], addr) && !slices.Contains(c.dns[:], addr) {
			command += " --address " + addr.String()
		}
	}
	c.Run("node1", command)
	c.Eventually("the router reaches all addresses", *patience, func() error {
		if failed := len(addrs) - len(c.servedAt(addrs)); failed > 0 {
			return fmt.Errorf("%d fail", failed)
		}
		return nil
	})
	wire.awaitServed(addrs, "node1")

	// The switch would flood frames for a lost MAC, and the other nodes' bridges would serve some of them.
	for i := 1; i <= size; i++ {
		c.Run(scenario.Machine, fmt.Sprintf("bridge -n %s link set dev node%d flood off", c.lan(), i))
	}
	return addrs
}

// servedAt sends a request from the router to each address, and returns when those with a response got it.
func (c *cluster) servedAt(addrs []netip.Addr) map[netip.Addr]time.Time {
	router := c.netns("router")
	served := map[netip.Addr]time.Time{}
	var mu sync.Mutex
	var running sync.WaitGroup
	for _, addr := range addrs {
		request := get(addr, "web.example.com")
		if slices.Contains(c.dns[:], addr) {
			request = resolve(addr)
		}
		running.Go(func() {
			if netns.In(router, request) == nil {
				mu.Lock()
				defer mu.Unlock()
				served[addr] = time.Now()
			}
		})
	}
	running.Wait()
	return served
}

// awaitServed waits until a node has claimed each address at the router, and has served a request for it.
func (t *tap) awaitServed(addrs []netip.Addr, node string) (first, last time.Time) {
	t.T().Helper()
	served := map[netip.Addr]time.Time{}
	t.Eventually(node+" serves all addresses", *patience, func() error {
		holders := t.holders(routerPort)
		due := slices.DeleteFunc(slices.Clone(addrs), func(addr netip.Addr) bool {
			return holders[addr] != node || !served[addr].IsZero()
		})
		maps.Copy(served, t.servedAt(due))
		if len(served) < len(addrs) {
			return fmt.Errorf("it serves %d of %d; the router was told %v", len(served), len(addrs), holders)
		}
		return nil
	})
	times := slices.SortedFunc(maps.Values(served), time.Time.Compare)
	return times[0], times[len(times)-1]
}

// limitPackets checks the packets from the begin of an action until listenTime after its end.
func (t *tap) limitPackets(phase string, action func()) {
	t.T().Helper()
	began := time.Now()
	action()
	time.Sleep(listenTime)

	counted := map[string][]tapped{}
	for _, f := range t.since(began) {
		isForeignReply := kindOf(f.Frame) == kindReply && t.nodes[f.Destination.String()] == ""
		if !f.delivered && strings.HasPrefix(f.port, "node") && !isForeignReply {
			counted[f.port] = append(counted[f.port], f)
		}
	}
	if len(counted) == 0 {
		t.T().Errorf("%s: the tap has seen no packet of a node", phase)
	}
	for _, node := range slices.Sorted(maps.Keys(counted)) {
		peak := busiestSecond(counted[node])
		kinds := map[string]int{}
		for _, f := range peak {
			kinds[fmt.Sprint(protocols[f.EtherType], " ", kindOf(f.Frame))]++
		}
		text := fmt.Sprintf("%s: %s sent %d packets in its busiest second, after %.1f s: %v",
			phase, node, len(peak), peak[0].at.Sub(began).Seconds(), kinds)
		if len(peak) >= tooMany {
			t.T().Errorf("%s; want fewer than %d:%s", text, tooMany, listFrames(peak))
		} else {
			t.T().Log(text)
		}
	}
}

func listFrames(frames []tapped) string {
	var list strings.Builder
	for _, f := range frames {
		m, _ := neighbor.Parse(&neighbor.Frame{Proto: uint16(f.EtherType), From: neighbor.MAC(f.Source), Payload: f.Payload})
		fmt.Fprintf(&list, "\n%s %s about %s, from %s at %s to %s", f.at.Format("05.000"), kindOf(f.Frame), m.Addr, m.Sender, f.Source, f.Destination)
	}
	return list.String()
}

// busiestSecond returns the most frames that are less than a second apart.
func busiestSecond(frames []tapped) (peak []tapped) {
	slices.SortFunc(frames, func(a, b tapped) int { return a.at.Compare(b.at) })
	first := 0
	for i, f := range frames {
		for f.at.Sub(frames[first].at) >= time.Second {
			first++
		}
		if window := frames[first : i+1]; len(window) > len(peak) {
			peak = window
		}
	}
	return peak
}

var protocols = map[ethernet.EtherType]string{ethernet.EtherTypeARP: "ARP", ethernet.EtherTypeIPv6: "ND"}

// packetKind is the purpose of an ARP or neighbour discovery packet.
type packetKind string

const (
	kindRequest      packetKind = "request"
	kindReply        packetKind = "reply"
	kindAnnouncement packetKind = "announcement"
)

func kindOf(f ethernet.Frame) packetKind {
	toGroup := f.Destination[0]&1 != 0
	if f.EtherType == ethernet.EtherTypeARP { // RFC 826
		isReply := f.Payload[7] == 2
		isGratuitous := slices.Equal(f.Payload[14:18], f.Payload[24:28])
		switch {
		case isGratuitous, isReply && toGroup:
			return kindAnnouncement
		case isReply:
			return kindReply
		}
		return kindRequest
	}
	icmp := f.Payload[ipv6.HeaderLen:]
	const solicited = 0x40 // RFC 4861, section 4.4
	switch {
	case ipv6.ICMPType(icmp[0]) != ipv6.ICMPTypeNeighborAdvertisement:
		return kindRequest
	case toGroup, icmp[4]&solicited == 0:
		return kindAnnouncement
	}
	return kindReply
}
