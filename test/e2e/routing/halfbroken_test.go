package routing

import (
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"nodenet/gossip/identity"
	"nodenet/internal/lab"
	"nodenet/internal/state"
	"nodenet/test/harness/scenario"
)

// hangs is how long a connection may go without a response or a reset. TCP itself would wait for a quarter of an hour.
const hangs = time.Minute

// departure is a fault of node1 that moves its floating IPs.
type departure struct {
	fault   func(*movingLab) (repair func())
	encrypt bool
	resets  bool // node1 cannot serve its open connections, or not all of them
	cutOff  bool // clients that only wait must be reset too
	returns bool // the test waits for the quiet period, and for the move back
}

// TestLeavesHalfBrokenNode: open connections continue when their floating IP leaves a half-broken node, or are
// reset. Elsewhere they break (acassen/keepalived#2414), and once more when the address returns (metallb/metallb#704).
func TestLeavesHalfBrokenNode(t *testing.T) {
	noGateway := dropInSwitch(scenario.Gateway("node1")...)
	bond := dropInSwitch(scenario.BondLink("node1", 0))
	for name, d := range map[string]departure{
		"no gateway":           {fault: noGateway, returns: true},
		"encrypted no gateway": {fault: noGateway, encrypt: true},
		"conntrack full":       {fault: func(m *movingLab) func() { return m.FillConntrack(1) }, resets: true},
		"link flaps":           {fault: func(m *movingLab) func() { return m.FlapLink(1) }, resets: true},
		"no default route":     {fault: deleteDefaultRoutes, resets: true},
		"tunnel blocked":       {fault: dropInSwitch(scenario.Tunnel("node1", false)), resets: true, cutOff: true},
		"loss":                 {fault: dropInSwitch(scenario.Loss("node1")...), resets: true},
		"bond":                 {fault: bond, resets: true},
	} {
		t.Run(name, d.run)
	}
}

func dropInSwitch(matches ...string) func(*movingLab) func() {
	return func(m *movingLab) func() { return m.DropInSwitch(matches...) }
}

func deleteDefaultRoutes(m *movingLab) (repair func()) {
	m.Shell("node1", "ip route del default; ip -6 route del default")
	return nil
}

func (d departure) run(t *testing.T) {
	m, service, ingress := upFloating(t, d.encrypt)
	all := slices.Concat(service, ingress)
	conns := m.hold(6, all...)
	waiting := m.hold(1, all...)
	for _, addr := range all {
		m.must(m.routedTo(addr, "node1"))
	}

	repair := d.fault(m)
	m.left(all)
	began := time.Now()
	working := m.survivors(conns, d.resets)
	t.Logf("%d of %d connections continue after %.1f s", len(working), len(conns), time.Since(began).Seconds())
	if d.cutOff {
		m.awaitResets(waiting)
		t.Logf("the waiting clients are reset after %.1f s", time.Since(began).Seconds())
	}
	if !d.returns {
		return
	}

	working = slices.Concat(working, waiting, m.hold(6, all...))
	m.kept("the fault ends, and the service's addresses return", working, repair, func() {
		for _, addr := range service {
			m.Eventually(addr+" returns", 3*time.Minute, func() error { return m.routedTo(addr, "node1") })
		}
	})
	for _, node := range m.nodes {
		m.Reject(m.Run(node, "nft list ruleset"), "chain relayed")
	}
}

// upFloating returns a lab whose node1 holds the addresses of a service and of the ingress, in both IP versions.
func upFloating(t *testing.T, encrypt bool) (m *movingLab, service, ingress []string) {
	m = upWithIngress(scenario.New(t), lab.Options{Nodes: 3, Encrypt: encrypt}, func(m *movingLab) []string {
		return []string{m.preferringNode1("192.168.1.150"), m.preferringNode1("fd00:1::150")}
	})
	ingress = m.ingress
	service = []string{m.preferringNode1("192.168.1.210"), m.preferringNode1("fd00:1::210")}
	m.Run("node1", "nodectl service add lan --port 80:8080 --select app=web --announce --address "+
		strings.Join(service, " --address "))
	for _, addr := range slices.Concat(service, ingress) {
		m.Until("node1", "nodectl announcements", addr+`\S* .*\bannounced\b`)
	}
	m.settle()
	return m, service, ingress
}

// preferringNode1 returns the first address from some address on whose best candidate is node1.
func (m *movingLab) preferringNode1(from string) string {
	var view state.View
	for i := range m.nodes {
		id, err := identity.Load(filepath.Join(m.Lab.Node(i+1).Dir, "state"))
		m.must(err)
		view.Nodes = append(view.Nodes, state.NodeView{ID: id.ID})
	}
	addr := netip.MustParseAddr(from)
	for view.Ranked(addr.String(), func(*state.NodeView) bool { return true })[0].ID != view.Nodes[0].ID {
		addr = addr.Next()
	}
	return addr.String()
}

// routedTo returns nil if the router sends an address of the LAN to one of some nodes.
func (m *movingLab) routedTo(addr string, nodes ...string) error {
	entry := m.Run("router", "ip neigh show "+addr)
	for _, node := range nodes {
		if strings.Contains(entry, m.Match(m.Run(node, "ip link show eth0"), `ether (\S+)`)) {
			return nil
		}
	}
	return fmt.Errorf("the router has %q", entry)
}

// left waits until the router sends some addresses to other nodes than node1.
func (m *movingLab) left(addrs []string) {
	m.T().Helper()
	for _, addr := range addrs {
		m.Eventually(addr+" leaves node1", 2*time.Minute, func() error { return m.routedTo(addr, m.nodes[1:]...) })
	}
}

// survivors uses each connection a few times, and returns those that work. Any other must have been reset.
func (m *movingLab) survivors(conns heldConns, mayReset bool) (working heldConns) {
	m.T().Helper()
	errs := make([]error, len(conns))
	var all sync.WaitGroup
	for i, c := range conns {
		all.Go(func() {
			for n := 0; n < 3 && errs[i] == nil; n++ {
				errs[i] = c.exchange(hangs)
			}
		})
	}
	all.Wait()
	for i, err := range errs {
		switch {
		case err == nil:
			working = append(working, conns[i])
		case !mayReset || !errors.Is(err, syscall.ECONNRESET):
			m.T().Errorf("connection to %s, with a backend on %s: %v", conns[i].RemoteAddr(), conns[i].backend, err)
		}
	}
	return working
}

// awaitResets reads from connections without sending anything.
func (m *movingLab) awaitResets(conns heldConns) {
	m.T().Helper()
	deadline := time.Now().Add(hangs)
	for _, c := range conns {
		m.must(c.SetDeadline(deadline))
		if _, err := c.reader.ReadByte(); !errors.Is(err, syscall.ECONNRESET) {
			m.T().Errorf("a client that waits for %s: %v, want a reset", c.RemoteAddr(), err)
		}
	}
}
