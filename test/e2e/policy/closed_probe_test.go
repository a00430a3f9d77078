package policy

import (
	"bufio"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"

	"nodenet/internal/access"
	"nodenet/test/harness/scenario"
)

const (
	privateHost = "wiki.example.com"
	publicHost  = "www.example.com"
	// silence is how long a probe waits before it counts as dropped.
	silence = 2 * time.Second
)

// cell is one way to reach a target. try runs in the client's namespace.
type cell struct {
	kind access.Target
	how  string
	to   netip.AddrPort
	try  func(to netip.AddrPort) error
}

// judge gives the verdict that a cell must have.
type judge func(v visitor, to netip.Addr, kind access.Target) access.Verdict

// prober sends real packets in a closedLab.
type prober struct {
	s       *scenario.Scenario
	tunnels sync.Map // by the sender's local address: a channel that is closed when its inner packet has arrived
	frame   []byte   // VXLAN, up to the inner payload
}

func dial(network string, to netip.AddrPort) (net.Conn, error) {
	c, err := (&net.Dialer{Timeout: silence}).DialContext(context.Background(), network, to.String())
	if err != nil {
		return nil, err
	}
	return c, c.SetDeadline(time.Now().Add(silence))
}

func connect(to netip.AddrPort) error {
	c, err := dial("tcp", to)
	if err != nil {
		return err
	}
	return c.Close()
}

func resolve(network, name string) func(netip.AddrPort) error {
	return func(to netip.AddrPort) error {
		c, err := dial(network, to)
		if err != nil {
			return err
		}
		defer func() { _ = c.Close() }()
		m, _, err := new(dns.Client).ExchangeWithConn(new(dns.Msg).SetQuestion(name, dns.TypeA), &dns.Conn{Conn: c})
		if err == nil && len(m.Answer) == 0 {
			err = errors.New(dns.RcodeToString[m.Rcode])
		}
		return err
	}
}

func request(host string) func(netip.AddrPort) error {
	return func(to netip.AddrPort) error {
		c, err := dial("tcp", to)
		if err != nil {
			return err
		}
		defer func() { _ = c.Close() }()
		if _, err := fmt.Fprintf(c, "GET / HTTP/1.0\r\nHost: %s\r\n\r\n", host); err != nil {
			return err
		}
		response, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			return err
		}
		if response.StatusCode != http.StatusOK {
			err = errors.New(response.Status)
		}
		return errors.Join(err, response.Body.Close())
	}
}

func dnsCells(at netip.AddrPort) (cells []cell) {
	for _, network := range []string{"udp", "tcp"} {
		cells = append(cells, cell{access.ClusterNames, network + " cluster name", at, resolve(network, "web.default.svc.cluster.local.")},
			cell{access.Recursion, network + " outside name", at, resolve(network, "example.com.")})
	}
	return cells
}

// serverCells are those of the ingress, and of the DNS block that listens on all addresses of a node.
func serverCells(node netip.Addr) []cell {
	web := netip.AddrPortFrom(node, 80)
	return append(dnsCells(netip.AddrPortFrom(node, 5300)), cell{access.PrivateRoutes, "private route", web, request(privateHost)},
		cell{access.Published, "public route", web, request(publicHost)})
}

// kernelCells are those that need no daemon.
func (p *prober) kernelCells(v visitor) (cells []cell) {
	node := v.addrs("1")
	for _, a := range node {
		cells = append(cells, cell{access.Published, "node port", netip.AddrPortFrom(a, 30080), connect})
	}
	for _, target := range closedTargets {
		cells = append(cells, cell{target.kind, "tcp", netip.MustParseAddrPort(target.v4), connect},
			cell{target.kind, "tcp", netip.MustParseAddrPort(target.v6), connect})
	}
	return append(cells, cell{access.Tunnel, "VXLAN", netip.AddrPortFrom(node[0], 4789), p.tunnel})
}

func (p *prober) allCells(v visitor) []cell {
	node := v.addrs("1")
	return slices.Concat(p.kernelCells(v), dnsCells(netip.MustParseAddrPort("192.168.1.11:53")),
		serverCells(node[0]), serverCells(node[1]))
}

// innerPacket has the headers of 64 bytes from 10.244.2.5 to UDP port 9999 of 10.244.1.5.
const innerPacket = "0800" + "4500005c00000000401161a0" + "0af40205" + "0af40105" + "270f270f00480000"

const innerSize = 64

// sendUnreachable sends an ICMP error that belongs to no connection.
func sendUnreachable(from, to string) error {
	quoted, err := hex.DecodeString(strings.TrimPrefix(innerPacket, "0800"))
	if err != nil {
		return err
	}
	message := icmp.Message{Type: ipv4.ICMPTypeDestinationUnreachable, Body: &icmp.DstUnreach{Data: quoted}}
	packet, err := message.Marshal(nil)
	if err != nil {
		return err
	}
	c, err := icmp.ListenPacket("ip4:icmp", from)
	if err != nil {
		return err
	}
	_, err = c.WriteTo(packet, &net.IPAddr{IP: net.ParseIP(to)})
	return errors.Join(err, c.Close())
}

// newProber listens in web1 for what comes through the tunnel.
func newProber(s *scenario.Scenario) *prober {
	mac := strings.ReplaceAll(strings.TrimSpace(s.Run("node1", "cat /sys/class/net/nv-pods/address")), ":", "")
	frame, err := hex.DecodeString("0800000000000100" + mac + "020000000099" + innerPacket)
	if err != nil {
		s.T().Fatal(err)
	}
	p := &prober{s: s, frame: frame}
	var inside *net.UDPConn
	if err := s.Existing("web1").Do(func() (err error) {
		inside, err = net.ListenUDP("udp", &net.UDPAddr{Port: 9999})
		return err
	}); err != nil {
		s.T().Fatal(err)
	}
	s.T().Cleanup(func() { _ = inside.Close() })
	go p.collect(inside)
	s.Eventually("the control: a member's packet passes the tunnel", soon, func() error {
		return s.Existing(nodeNetns(s, 2)).Do(func() error { return p.tunnel(netip.MustParseAddrPort("192.168.1.11:4789")) })
	})
	return p
}

func (p *prober) collect(inside *net.UDPConn) {
	payload := make([]byte, innerSize)
	for {
		if _, err := inside.Read(payload); err != nil {
			return
		}
		if arrived, ok := p.tunnels.LoadAndDelete(string(payload)); ok {
			close(arrived.(chan struct{}))
		}
	}
}

// tunnel sends web1 a packet in VXLAN.
func (p *prober) tunnel(to netip.AddrPort) error {
	c, err := dial("udp", to)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	payload := fmt.Sprintf("%*s", innerSize, c.LocalAddr())
	arrived := make(chan struct{})
	p.tunnels.Store(payload, arrived)
	if _, err := c.Write(append(slices.Clone(p.frame), payload...)); err != nil {
		return err
	}
	select {
	case <-arrived:
		return nil
	case <-time.After(silence):
		return errors.New("the inner packet has not arrived")
	}
}

// compare tries the cells of each visitor at once, and returns those that differ from the judge's verdict.
func (p *prober) compare(from []visitor, cells func(visitor) []cell, want judge) error {
	var mu sync.Mutex
	var wrong []error
	var probes sync.WaitGroup
	for _, v := range from {
		for _, c := range cells(v) {
			verdict := want(v, c.to.Addr(), c.kind)
			probes.Go(func() {
				err := p.s.Existing(v.link).Do(func() error { return c.try(c.to) })
				if verdict.Allowed == (err == nil) {
					return
				}
				mu.Lock()
				defer mu.Unlock()
				wrong = append(wrong, fmt.Errorf("%s, %s at %s: %s, but %+v", v.link, c.how, c.to, fmt.Sprint(err), verdict))
			})
		}
	}
	probes.Wait()
	return errors.Join(wrong...)
}
