package policy

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"nodenet/internal/access"
	"nodenet/internal/base/hostaddr"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/scenario"
)

var (
	hostSeed  = flag.Uint64("host.seed", 1, "seed of TestRandomHosts")
	hostCount = flag.Int("host.count", 6, "how many hosts TestRandomHosts compares")
)

// randomHost is node1 with its settings, which change at random.
type randomHost struct {
	s      *scenario.Scenario
	r      *rand.Rand
	trust  state.Trust
	router bool
}

func (h *randomHost) run(format string, arg fmt.Stringer) {
	command := fmt.Sprintf(format, arg)
	h.s.T().Log(command)
	h.s.Run("node1", command)
}

// change gives a visitor's link another rule or another public address, or else changes the whole host.
func (h *randomHost) change() {
	i := h.r.IntN(len(visitors))
	client := visitors[i].addrs("50")[h.r.IntN(2)]
	prefix := netip.PrefixFrom(client, map[bool]int{true: 24, false: 64}[client.Is4()]).Masked()
	switch choice := h.r.IntN(10); {
	case choice < 6:
		h.toggleRule(state.TrustRule{Prefix: prefix, Deny: choice < 2})
	case choice < 8:
		h.run("ip address replace %s dev "+visitors[i].link, netip.AddrFrom4([4]byte{203, 0, 113, byte(80 + i)}))
	case choice == 8:
		h.trust.Closed = !h.trust.Closed
		h.s.T().Log("closed:", h.trust.Closed)
		h.s.Run("node1", map[bool]string{true: "nodectl trust close", false: "nodectl trust open"}[h.trust.Closed])
	default:
		h.router = true
		h.s.T().Log(becomeRouter)
		h.s.Run("node1", becomeRouter)
	}
}

// toggleRule adds a rule, or removes the one that its prefix has.
func (h *randomHost) toggleRule(rule state.TrustRule) {
	if i := slices.IndexFunc(h.trust.Rules, func(r state.TrustRule) bool { return r.Prefix == rule.Prefix }); i >= 0 {
		h.trust.Rules = slices.Delete(h.trust.Rules, i, i+1)
		h.run("nodectl trust rm %s", rule.Prefix)
		return
	}
	h.trust.Rules = append(h.trust.Rules, rule)
	h.run(map[bool]string{true: "nodectl trust deny %s", false: "nodectl trust add %s"}[rule.Deny], rule.Prefix)
}

// judge asks package access about the host as it is now.
func (h *randomHost) judge() judge {
	host := access.Host{Node: "node1", Docker: access.Docker{Bridges: []string{"docker0"}}}
	if err := h.s.Existing(nodeNetns(h.s, 1)).Do(func() (err error) {
		host.Addrs, err = hostaddr.ListNamed()
		return err
	}); err != nil {
		h.s.T().Fatal(err)
	}
	self := state.NodeView{ID: "self", Self: true, Node: state.Node{Name: "node1", Advertise: netip.MustParseAddr("192.168.1.11")}}
	view := state.View{Self: self.ID, Nodes: []state.NodeView{self}, Trust: h.trust}
	for i, name := range []string{"pods", "vault"} {
		view.Networks = append(view.Networks, state.NetworkView{Network: spec.Network{Name: name, Internal: i == 1,
			Prefix:  netip.MustParsePrefix(fmt.Sprintf("10.%d.0.0/16", 244+i)),
			Prefix6: netip.MustParsePrefix(fmt.Sprintf("fd00:10:%d::/112", 244+i))}})
	}
	clients := access.Derive(state.NewView(view, nil, nil), host)
	settings := clients.Settings
	settings.Router = h.router
	return func(v visitor, to netip.Addr, kind access.Target) access.Verdict {
		client := v.addrs("50")[0]
		if to.Is6() {
			client = v.addrs("50")[1]
		}
		return access.Decide(clients.Kind(client), kind, settings)
	}
}

// TestRandomHosts: with seeded random addresses and settings, the kernel, DNS and the ingress do what package access says.
func TestRandomHosts(t *testing.T) {
	p := closedLab(t)
	h := &randomHost{s: p.s, r: rand.New(rand.NewPCG(*hostSeed, 0)), trust: state.Trust{Closed: true, Chosen: true,
		Rules: []state.TrustRule{{Prefix: netip.MustParsePrefix("192.168.3.0/24")}, {Prefix: netip.MustParsePrefix("fd03::/64")},
			{Prefix: netip.MustParsePrefix("192.168.4.0/24"), Deny: true}}}}
	for n := range *hostCount {
		for range 3 {
			h.change()
		}
		want := h.judge()
		p.s.Eventually(fmt.Sprint("host ", n), soon, func() error { return p.compare(visitors, p.allCells, want) })
	}
}
