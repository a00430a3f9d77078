package dhcp

import (
	"encoding/binary"
	"maps"
	"net"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

const (
	crowdSize  = 1000
	crowdPause = 5 * time.Millisecond // between the starts of two clients
	crowdWait  = 4 * time.Second      // until a client tries again (RFC 2131 §4.1)
	crowdTries = 5
)

// crowd is many clients behind one socket.
type crowd struct {
	conn    net.PacketConn
	replies [crowdSize]chan *dhcpv4.DHCPv4

	mu     sync.Mutex
	offers map[dhcpv4.TransactionID]int
	acks   map[string]int // by server
	has    map[string]int // clients by address
	twice  int            // addresses that a second client got
}

func (c *crowd) receive() {
	buf := make([]byte, 1500)
	for {
		n, _, err := c.conn.ReadFrom(buf)
		if err != nil {
			return
		}
		m, err := dhcpv4.FromBytes(slices.Clone(buf[:n]))
		if err != nil || len(m.ClientHWAddr) != 6 || binary.BigEndian.Uint32(m.ClientHWAddr) != 2<<24 {
			continue
		}
		i := int(binary.BigEndian.Uint16(m.ClientHWAddr[4:]))
		c.mu.Lock()
		switch m.MessageType() {
		case dhcpv4.MessageTypeOffer:
			c.offers[m.TransactionID]++
		case dhcpv4.MessageTypeAck:
			if other, ok := c.has[m.YourIPAddr.String()]; ok && other != i {
				c.twice++
			}
			c.has[m.YourIPAddr.String()] = i
			c.acks[m.ServerIdentifier().String()]++
		}
		c.mu.Unlock()
		select {
		case c.replies[i] <- m:
		default:
		}
	}
}

// ask broadcasts a message of client i, and returns the reply of a type, or nil.
func (c *crowd) ask(i int, want dhcpv4.MessageType, mods ...dhcpv4.Modifier) *dhcpv4.DHCPv4 {
	m, err := dhcpv4.NewDiscovery(net.HardwareAddr{2, 0, 0, 0, byte(i >> 8), byte(i)},
		append(mods, dhcpv4.WithBroadcast(true))...)
	if err != nil {
		return nil
	}
	_, _ = c.conn.WriteTo(m.ToBytes(), &net.UDPAddr{IP: net.IPv4bcast, Port: dhcpv4.ServerPort}) // counts as lost
	for late := time.After(crowdWait); ; {
		select {
		case r := <-c.replies[i]:
			if r.TransactionID == m.TransactionID && r.MessageType() == want {
				return r
			}
		case <-late:
			return nil
		}
	}
}

// request asks for an address, and returns it if a server agrees.
func (c *crowd) request(i int, addr net.IP, mods ...dhcpv4.Modifier) net.IP {
	if c.ask(i, dhcpv4.MessageTypeAck, append(mods, dhcpv4.WithMessageType(dhcpv4.MessageTypeRequest),
		dhcpv4.WithOption(dhcpv4.OptRequestedIPAddress(addr)))...) == nil {
		return nil
	}
	return addr
}

// each starts all clients, and counts them by the try that succeeded; 0: none did.
func (c *crowd) each(try func(i int) bool, meanwhile func()) map[int]int {
	var wg sync.WaitGroup
	var took [crowdSize]int
	for i := range crowdSize {
		wg.Go(func() {
			time.Sleep(time.Duration(i) * crowdPause)
			for n := 1; n <= crowdTries && took[i] == 0; n++ {
				if try(i) {
					took[i] = n
				}
			}
		})
	}
	meanwhile()
	wg.Wait()
	out := map[int]int{}
	for _, n := range took {
		out[n]++
	}
	return out
}

// TestKilledServer: a thousand clients start on a LAN with three serving nodes. When a third of them have a lease, the
// node that gave the most is killed. In the end all ask for their addresses again, as after a reboot.
func TestKilledServer(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-dhcp")
	}
	s := scenario.Up(t, lab.Options{Nodes: 3, Stopped: true,
		Nodefile: "network office 10.50.0.0/20 {\n    uplink eth0\n    dhcp\n}\n"})
	nodes := map[string]string{}
	for i := 1; i <= 3; i++ {
		n := s.Lab.Node(i)
		nodes[n.Addr.String()] = n.Name
		if err := s.Lab.Start(t.Context(), n.Name); err != nil {
			t.Fatal(err)
		}
		s.Until(n.Name, "nodectl confirm", "eth0")
	}
	for _, name := range nodes {
		s.Until(name, "nodectl status", `served with node\d(,| and) node\d$`)
	}
	s.Host("crowd", "192.168.1.2")
	c := &crowd{offers: map[dhcpv4.TransactionID]int{}, acks: map[string]int{}, has: map[string]int{}}
	for i := range c.replies {
		c.replies[i] = make(chan *dhcpv4.DHCPv4, 8)
	}
	if err := netns.In("/run/netns/crowd", func() (err error) {
		c.conn, err = net.ListenPacket("udp4", ":68")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.conn.Close() }()
	go c.receive()

	var addrs [crowdSize]net.IP
	leased := c.each(func(i int) bool {
		if o := c.ask(i, dhcpv4.MessageTypeOffer); o != nil {
			addrs[i] = c.request(i, o.YourIPAddr, dhcpv4.WithOption(dhcpv4.OptServerIdentifier(o.ServerIdentifier())))
		}
		return addrs[i] != nil
	}, func() {
		if err := s.Lab.Kill(t.Context(), nodes[c.busiest()], syscall.SIGKILL); err != nil {
			t.Error(err)
		}
	})
	kept := c.each(func(i int) bool { return addrs[i] != nil && c.request(i, addrs[i]) != nil }, func() {})

	c.mu.Lock()
	defer c.mu.Unlock()
	several := 0
	for _, n := range c.offers {
		several += min(n-1, 1)
	}
	t.Logf("the busiest of 3 nodes is killed among %d clients: %d addresses twice; a lease at the first try %d, at the "+
		"second %d, later %d, never %d; tries with several offers %d; leases that no survivor renews %d", crowdSize, c.twice,
		leased[1], leased[2], crowdSize-leased[0]-leased[1]-leased[2], leased[0], several, kept[0]-leased[0])
	if c.twice > 0 || leased[0] > 0 {
		t.Error("want an address of its own for each client")
	}
}

// busiest waits until a third of the clients have a lease, and returns the server of the most.
func (c *crowd) busiest() string {
	for end := time.Now().Add(crowdTries * crowdWait); time.Now().Before(end); time.Sleep(time.Millisecond) {
		c.mu.Lock()
		acks, enough := maps.Clone(c.acks), len(c.has) >= crowdSize/3
		c.mu.Unlock()
		if enough {
			return slices.MaxFunc(slices.Collect(maps.Keys(acks)), func(a, b string) int { return acks[a] - acks[b] })
		}
	}
	return ""
}
