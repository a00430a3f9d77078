package gray

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mdlayher/ethernet"
	"github.com/mdlayher/ndp"
	"github.com/mdlayher/packet"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/arp"
	"nodenet/internal/base/nd"
	"nodenet/internal/base/netns"
)

// roundTime is how long the observer collects the replies to its requests.
const roundTime = 250 * time.Millisecond

var observerAddr = dual{netip.MustParseAddr("192.168.1.3"), netip.MustParseAddr("fd00:1::3")}

// round has the nodes that replied to one ARP request or neighbour solicitation for each address.
type round struct {
	at      time.Time
	holders map[netip.Addr][]string
}

// observer is a machine on the LAN that keeps asking who has the floating IPs. It believes no daemon.
type observer struct {
	*cluster
	conn  *packet.Conn
	mac   net.HardwareAddr
	nodes map[string]string // names by MAC

	mu     sync.Mutex
	rounds []round
}

func (c *cluster) watchLAN() *observer {
	o := &observer{cluster: c, nodes: c.nodesByMAC()}
	c.must(netns.In(c.addHost("observer", 3), func() error {
		eth0, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}
		o.mac = eth0.HardwareAddr
		o.conn, err = packet.Listen(eth0, packet.Raw, unix.ETH_P_ALL, nil)
		return err
	}))
	var running sync.WaitGroup
	c.T().Cleanup(running.Wait)
	running.Go(func() {
		defer o.conn.Close()
		for c.T().Context().Err() == nil {
			if err := o.observe(); err != nil {
				c.T().Errorf("observe the LAN: %v", err)
				return
			}
		}
	})
	return o
}

// observe adds a round.
func (o *observer) observe() error {
	r := round{at: time.Now(), holders: map[netip.Addr][]string{}}
	for _, addr := range o.floating() {
		if err := o.ask(addr); err != nil {
			return err
		}
	}
	if err := o.conn.SetReadDeadline(time.Now().Add(roundTime)); err != nil {
		return err
	}
	buf := make([]byte, 1500)
	for {
		n, _, err := o.conn.ReadFrom(buf)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			break
		} else if err != nil {
			return err
		}
		var frame ethernet.Frame
		if frame.UnmarshalBinary(buf[:n]) != nil || !bytes.Equal(frame.Destination, o.mac) {
			continue
		}
		addr := claimed(frame)
		node := o.nodes[frame.Source.String()]
		if slices.Contains(o.floating(), addr) && !slices.Contains(r.holders[addr], node) {
			r.holders[addr] = append(r.holders[addr], node)
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.rounds = append(o.rounds, r)
	return nil
}

func (o *observer) ask(addr netip.Addr) error {
	frame := ethernet.Frame{Source: o.mac}
	if addr.Is4() {
		frame.Destination = ethernet.Broadcast
		frame.EtherType = ethernet.EtherTypeARP
		frame.Payload = arp.Request([6]byte(o.mac), observerAddr[0], addr)
	} else {
		group, err := ndp.SolicitedNodeMulticast(addr)
		if err != nil {
			return err
		}
		sender := &ndp.LinkLayerAddress{Direction: ndp.Source, Addr: o.mac}
		solicitation := &ndp.NeighborSolicitation{TargetAddress: addr, Options: []ndp.Option{sender}}
		frame.Destination = append(net.HardwareAddr{0x33, 0x33}, group.AsSlice()[12:]...) // RFC 2464, section 7
		frame.EtherType = ethernet.EtherTypeIPv6
		frame.Payload = nd.Packet(solicitation, observerAddr[1], group)
	}
	b, err := frame.MarshalBinary()
	if err != nil {
		return err
	}
	_, err = o.conn.WriteTo(b, &packet.Addr{HardwareAddr: frame.Destination})
	return err
}

// claimed returns the address that the sender of a frame has; invalid: the frame is about something else.
func claimed(frame ethernet.Frame) netip.Addr {
	if frame.EtherType == ethernet.EtherTypeARP {
		if m, err := arp.Parse(frame.Payload); err == nil {
			return m.Sender
		}
	}
	if frame.EtherType == ethernet.EtherTypeIPv6 && len(frame.Payload) > ipv6.HeaderLen {
		m, err := ndp.ParseMessage(frame.Payload[ipv6.HeaderLen:])
		if advertisement, ok := m.(*ndp.NeighborAdvertisement); err == nil && ok {
			return advertisement.TargetAddress
		}
	}
	return netip.Addr{}
}

func (o *observer) history() []round {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.rounds)
}

func onlyNode1(holders []string) bool   { return slices.Equal(holders, []string{"node1"}) }
func anotherNode(holders []string) bool { return len(holders) == 1 && holders[0] != "node1" }

// await waits for a new round in which the holders of some addresses are as wanted. That may take a quiet period.
func (o *observer) await(what string, addrs []netip.Addr, wanted func(holders []string) bool) {
	o.T().Helper()
	old := len(o.history())
	o.Eventually(what, 2**patience, func() error {
		rounds := o.history()[old:]
		if len(rounds) == 0 {
			return errors.New("no round has ended")
		}
		holders := rounds[len(rounds)-1].holders
		for _, addr := range addrs {
			if !wanted(holders[addr]) {
				return fmt.Errorf("%s is at %v; all: %v", addr, holders[addr], holders)
			}
		}
		return nil
	})
}

func (o *observer) awaitRounds(count int) {
	o.T().Helper()
	end := len(o.history()) + count
	o.Eventually("the observer goes on", max(*patience, 2*time.Duration(count)*roundTime), func() error {
		if missing := end - len(o.history()); missing > 0 {
			return fmt.Errorf("%d rounds are missing", missing)
		}
		return nil
	})
}

// heldTwice lists the addresses that had two holders in two successive rounds. One round proves nothing: a handover
// may fall between two replies.
func (o *observer) heldTwice() string {
	var list strings.Builder
	var previous round
	for _, r := range o.history() {
		for addr, holders := range r.holders {
			if len(holders) > 1 && len(previous.holders[addr]) > 1 {
				list.WriteString(r.line(addr))
			}
		}
		previous = r
	}
	return list.String()
}

// heldElsewhere lists when each address first had another holder than node1.
func (o *observer) heldElsewhere(since time.Time) string {
	var list strings.Builder
	rounds := o.history()
	for _, addr := range o.floating() {
		moved := func(r round) bool {
			return r.at.After(since) && r.holders[addr] != nil && !onlyNode1(r.holders[addr])
		}
		if i := slices.IndexFunc(rounds, moved); i >= 0 {
			list.WriteString(rounds[i].line(addr))
		}
	}
	return list.String()
}

func (r round) line(addr netip.Addr) string {
	return fmt.Sprintf("%s %s at %v\n", r.at.Format("15:04:05.000"), addr, r.holders[addr])
}
