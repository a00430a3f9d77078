package encrypted

import (
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// The nodes of TestSystemSites, by their routers.
const (
	atFirewall = 1 + iota
	atElastic
	atHome
	atHomeToo // on the same LAN; its router has no hairpin NAT
	atOpen
	atRandom
	atTCP
)

// sitesPatience allows for a round of hole punching that fails, and the silence after it.
const sitesPatience = 3 * time.Minute

// sites is a lab with sites. Node i has the workload wi.
type sites struct {
	*scenario.Scenario
	addrs map[int]netip.Addr // of the workloads
}

// way returns how a node reaches another one.
func (s sites) way(from, to int) (api.EncryptedWay, error) {
	c := s.Lab.Node(from).Client()
	defer c.Close()
	status, err := c.Status(s.T().Context())
	for _, p := range status.Peers {
		if p.Name == fmt.Sprint("node", to) && p.Encrypted != nil {
			return *p.Encrypted, nil
		}
	}
	return api.EncryptedWay{}, errors.Join(err, fmt.Errorf("node%d has no way to node%d", from, to))
}

// wantWays waits until the ways between a node and each of some others are of a kind, in both directions.
func (s sites) wantWays(kind string, node int, others ...int) {
	s.T().Helper()
	for _, other := range others {
		for _, p := range [][2]int{{node, other}, {other, node}} {
			s.Eventually(fmt.Sprintf("the way from node%d to node%d is %s", p[0], p[1], kind), sitesPatience, func() error {
				w, err := s.way(p[0], p[1])
				if err == nil && w.Kind != kind {
					err = fmt.Errorf("it is %+v", w)
				}
				return err
			})
		}
	}
}

// wantEndpoint waits until a node sends directly to an address of another one.
func (s sites) wantEndpoint(from, to int, addr string) {
	s.T().Helper()
	s.Eventually(fmt.Sprintf("node%d reaches node%d at %s", from, to, addr), sitesPatience, func() error {
		w, err := s.way(from, to)
		if err == nil && (w.Kind != api.WayDirect || w.Endpoint.Addr().String() != addr) {
			err = fmt.Errorf("its way is %+v", w)
		}
		return err
	})
}

// wantTraffic waits until packets of the full size pass between the workloads of all pairs of the nodes.
func (s sites) wantTraffic(nodes ...int) {
	s.T().Helper()
	for i, from := range nodes {
		for _, to := range nodes[i+1:] {
			s.Eventually(fmt.Sprintf("w%d reaches w%d", from, to), sitesPatience, func() error {
				_, err := s.Exec(fmt.Sprint("w", from), fmt.Sprintf("ping -c 1 -W 1 -M do -s 1342 %s", s.addrs[to]))
				return err
			})
		}
	}
}

// TestSystemSites has a node behind each kind of router. The two that others can reach have one port number open.
// With the race detector, its fourteen processes starve.
func TestSystemSites(t *testing.T) {
	needs.Program(t, "tcpdump")
	s := sites{addrs: map[int]netip.Addr{}, Scenario: scenario.Up(t, lab.Options{Timeout: 5 * time.Minute, Sites: []lab.Site{
		{Kind: lab.SiteFirewall, Nodes: 1}, {Kind: lab.SiteElastic, Nodes: 1}, {Kind: lab.SiteHome, Nodes: 2},
		{Kind: lab.SiteOpen, Nodes: 1}, {Kind: lab.SiteRandom, Nodes: 1}, {Kind: lab.SiteTCP, Nodes: 1}}})}
	all := []int{atFirewall, atElastic, atHome, atHomeToo, atOpen, atRandom, atTCP}
	for _, i := range all {
		w, err := s.Lab.Attach(t.Context(), i, lab.WorkloadOptions{Name: fmt.Sprint("w", i)})
		if err != nil {
			t.Fatal(err)
		}
		s.addrs[i] = w.Addr
	}

	t.Log("all pairs carry traffic, though five nodes have the same address")
	for _, i := range []int{atElastic, atHome, atOpen, atRandom, atTCP} {
		s.Want(s.Run(fmt.Sprint("node", i), "ip address show eth0"), ` 192\.168\.1\.11/`)
	}
	s.wantTraffic(all...)

	t.Log("ways are direct where the routers allow it")
	s.wantWays(api.WayDirect, atFirewall, atElastic, atHome, atHomeToo, atOpen, atRandom)
	s.wantWays(api.WayDirect, atElastic, atHome, atHomeToo, atOpen, atRandom)
	s.wantWays(api.WayDirect, atOpen, atHome, atHomeToo)
	s.wantEndpoint(atHome, atHomeToo, "192.168.1.12")
	s.wantEndpoint(atHomeToo, atHome, "192.168.1.11")
	s.wantEndpoint(atRandom, atElastic, "198.19.2.11")
	s.wantWays(api.WayRelayed, atRandom, atHome, atHomeToo, atOpen)
	s.wantWays(api.WayRelayed, atTCP, atFirewall, atElastic, atHome, atHomeToo, atOpen, atRandom)

	t.Log("relays see no payload")
	s.captureAtRelays()

	t.Log("ways become direct when UDP is let through")
	s.Run(scenario.Machine, "nodectl lab site set site6 home")
	s.wantWays(api.WayDirect, atTCP, atFirewall, atElastic, atHome, atHomeToo)
	s.wantTraffic(atTCP, atFirewall, atHome)

	t.Log("ways follow a router's new address")
	s.Want(s.Run(scenario.Machine, "nodectl lab site renumber site3"), `198\.18\.3\.3`)
	for _, from := range []int{atFirewall, atElastic, atTCP} {
		s.wantEndpoint(from, atHome, "198.18.3.3")
	}
	s.Run(scenario.Machine, "nodectl lab site renumber site2")
	s.wantEndpoint(atRandom, atElastic, "198.19.2.111")
	s.wantTraffic(all...)

	t.Log("traffic survives the loss of each relay, so the elastic address was detected")
	for _, relays := range [][2]int{{atFirewall, atElastic}, {atElastic, atFirewall}} {
		lost, other := relays[0], relays[1]
		s.Run(scenario.Machine, fmt.Sprint("nodectl lab cut node", lost))
		s.wantTraffic(other, atHome, atOpen, atRandom)
		s.Eventually("the other relay is in use", sitesPatience, func() error {
			w, err := s.way(atRandom, atHome)
			if err == nil && w.Relay != fmt.Sprint("node", other) {
				err = fmt.Errorf("the way is %+v", w)
			}
			return err
		})
		s.Run(scenario.Machine, "nodectl lab heal")
		s.wantTraffic(lost, atHome, atOpen, atRandom)
	}
}

// captureAtRelays sends a known text over a relayed way, and looks for it on all interfaces of the relays.
func (s sites) captureAtRelays() {
	const text, packets, size = "a-secret-payload", 50, 1200
	file := func(node int) string { return filepath.Join(s.Dir(), fmt.Sprint("capture", node)) }
	var captures []*scenario.Process
	for _, i := range []int{atFirewall, atElastic, atHome} {
		p := s.Background(fmt.Sprint("node", i), "tcpdump -Z root -i any --immediate-mode -U -w "+file(i))
		s.Eventually("tcpdump listens", sitesPatience, func() error {
			if out := p.Output(); !strings.Contains(out, "listening on") {
				return errors.New(out)
			}
			return nil
		})
		captures = append(captures, p)
	}
	read := func(nodes ...int) (all string) {
		for _, i := range nodes {
			b, err := os.ReadFile(file(i))
			if err != nil {
				s.T().Fatal(err)
			}
			all += string(b)
		}
		return all
	}
	s.Run(fmt.Sprint("w", atRandom), fmt.Sprintf("ping -q -c %d -w 120 -i 0.01 -s %d -p %s %s", packets, size,
		hex.EncodeToString([]byte(text)), s.addrs[atHome]))
	s.Eventually("the captures have the packets", sitesPatience, func() error {
		// Requests and replies each enter and leave a relay.
		if got := len(read(atFirewall, atElastic)); got < 4*packets*size {
			return fmt.Errorf("those of the relays have only %d bytes", got)
		}
		if !strings.Contains(read(atHome), text) {
			return errors.New("that of the receiving node lacks the text")
		}
		return nil
	})
	for _, p := range captures {
		p.Stop()
	}
	if strings.Contains(read(atFirewall, atElastic), text) {
		s.T().Error("a relay has seen the payload")
	}
}
