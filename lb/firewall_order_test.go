package lb

import (
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/lb/hostfw"
	"nodenet/lb/nft"
	"nodenet/test/harness/needs"
)

// filteringHost is a node with one machine behind each link. Its firewall is checked when the test says so.
type filteringHost struct {
	*space
	keeper *hostfw.Keeper
	behind map[string]*space
}

var filteredLinks = map[string]string{
	"nn-pods": "10.244.0.",
	"nv-pods": "10.244.1.",
	"nn-lan":  "192.168.1.",
	"nn-wire": "192.168.2.",
	"eth0":    "192.0.2.",
	"eth1":    "198.51.100.",
}

func newFilteringHost(t *testing.T) *filteringHost {
	needs.Program(t, "iptables-nft")
	h := &filteringHost{space: newSpace(t), behind: map[string]*space{}}
	h.sysctl("net/ipv4/ip_forward", "1")
	for link, subnet := range filteredLinks {
		s := newSpace(t)
		h.veth(link, s, "eth0")
		h.up(link, subnet+"1/24")
		s.up("eth0", subnet+"2/24")
		s.route("default", subnet+"1", "", "")
		s.serve(link, "0.0.0.0:80", "0.0.0.0:53")
		h.behind[link] = s
	}
	relayed := newSpace(t) // an outside client of another node
	h.veth("nv-other", relayed, "eth0")
	h.up("nv-other", "203.0.113.1/24")
	relayed.up("eth0", "203.0.113.2/24")
	relayed.route("default", "203.0.113.1", "", "")
	h.behind["nv-other"] = relayed

	h.keeper = hostfw.New(hostfw.Options{Logger: slog.New(slog.DiscardHandler), Wake: func() {},
		Traffic: func() ([]string, []netip.Prefix) { return []string{"nn-pods", "nn-lan", "nn-wire", "nv-pods"}, nil }})
	return h
}

func (h *filteringHost) iptables(script string) {
	h.t.Helper()
	h.tool("sh", "-ec", "ipt() { iptables-nft \"$@\"; }\n"+script)
}

// check runs one pass of the daemon, and fails unless that is enough.
func (h *filteringHost) check() {
	h.t.Helper()
	h.do(func() {
		c, err := nft.Open()
		if err != nil {
			h.t.Error(err)
			return
		}
		defer func() { _ = c.Close() }()
		h.keeper.Check(c, hostfw.Devices{
			Bridges:  []string{"nn-pods"},
			Ranges:   []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16")},
			LANs:     []hostfw.LAN{{Bridge: "nn-lan", Workloads: []netip.Prefix{netip.MustParsePrefix("192.168.1.128/25")}}},
			Segments: []hostfw.LAN{{Bridge: "nn-wire", Workloads: []netip.Prefix{netip.MustParsePrefix("192.168.2.128/25")}}},
		})
		if left, err := h.keeper.Integrate(nil, false, true); err != nil || len(left) > 0 {
			h.t.Errorf("left to do: %q, %v", left, err)
		}
	})
}

func (h *filteringHost) wantPath(from, to string, open bool) {
	h.t.Helper()
	want := "timeout"
	if open {
		want = to + " " + filteredLinks[from] + "2"
	}
	if got := h.behind[from].call("tcp", filteredLinks[to]+"2:80", want); strings.HasPrefix(got, to+" ") != open {
		h.t.Errorf("from %s to %s: %s, want open: %t\n%s", from, to, got, open, h.nft("", "list", "ruleset"))
	}
}

const (
	docker27 = `ipt -P FORWARD DROP; ipt -N DOCKER; ipt -N DOCKER-USER; ipt -A DOCKER-USER -j RETURN
		ipt -A FORWARD -j DOCKER-USER`
	docker28  = `ipt -P FORWARD DROP; ipt -N DOCKER; ipt -N DOCKER-USER; ipt -A FORWARD -j DOCKER-USER`
	ufwChains = `ipt -P FORWARD DROP; ipt -N ufw-user-forward
		for c in before after after-logging reject track; do ipt -N ufw-$c-forward; ipt -A FORWARD -j ufw-$c-forward; done
		ipt -A ufw-before-forward -j ufw-user-forward`
)

// The operator's rules admit the client behind eth1 alone, whether they are loaded before ours or after.
func TestOperatorsDropsComeFirst(t *testing.T) {
	for name, c := range map[string]struct{ firewall, chains, rules string }{
		"inserted": {hostfw.Docker, docker27, `ipt -I DOCKER-USER -p tcp --dport 80 ! -s 198.51.100.2 -j DROP`},
		"an allow list": {hostfw.Docker, docker28,
			`ipt -A DOCKER-USER -s 198.51.100.2 -j RETURN; ipt -A DOCKER-USER -j DROP`},
		"in FORWARD": {hostfw.Docker, docker28, `ipt -A FORWARD ! -s 198.51.100.2 -j DROP`},
		"before a final reject": {hostfw.Docker, docker28 + "; ipt -A FORWARD -j REJECT",
			`ipt -A DOCKER-USER ! -s 198.51.100.2 -j DROP`},
		"before a chain that logs and drops": {hostfw.Docker,
			docker28 + "; ipt -N LAST; ipt -A LAST; ipt -A LAST -j DROP; ipt -A FORWARD -j LAST",
			`ipt -A DOCKER-USER ! -s 198.51.100.2 -j DROP`},
		"with saved rules of an earlier release": {hostfw.Docker,
			docker28 + "; ipt -A DOCKER-USER -o nn-+ -m comment --comment nodenet -j ACCEPT",
			`ipt -A DOCKER-USER ! -s 198.51.100.2 -j DROP`},
		"ufw route deny": {hostfw.UFW, ufwChains + "; ipt -A ufw-reject-forward -j REJECT",
			`ipt -A ufw-user-forward ! -s 198.51.100.2 -j DROP`},
	} {
		for _, first := range []string{"theirs", "ours"} {
			t.Run(name+"/"+first, func(t *testing.T) {
				h := newFilteringHost(t)
				h.iptables(c.chains)
				h.keeper.SetFirewalls([]string{c.firewall})
				if first == "ours" {
					h.check()
				}
				h.iptables(c.rules)
				h.check()

				h.wantPath("eth1", "nn-pods", true)
				h.wantPath("eth1", "nv-pods", true)
				for _, outside := range []string{"eth0", "nv-other", "nn-lan", "nn-wire"} {
					h.wantPath(outside, "nn-pods", false)
				}
				if name == "inserted" && first == "ours" {
					return // that rule precedes all of ours
				}
				h.wantPath("nn-pods", "eth0", true)
				h.wantPath("nn-pods", "nv-pods", true)
				h.wantPath("nv-pods", "nn-pods", true)
			})
		}
	}
}

// firewalldZones has the zones public and drop, and a policy. The client on eth0 is banned.
const firewalldZones = `table inet firewalld {
	chain filter_FWD_policy_x_deny { ip saddr 203.0.113.2 drop; }
	chain filter_FWD_policy_x { jump filter_FWD_policy_x_deny; }
	chain filter_FWD_public_deny { ip saddr 192.168.1.2 drop; }
	chain filter_FWD_public { jump filter_FWD_policy_x; jump filter_FWD_public_deny; %s }
	chain filter_FWD_drop_deny { }
	chain filter_FWD_drop { jump filter_FWD_drop_deny; %s }
	chain zones { %s }
	chain filter_FORWARD { type filter hook forward priority 10; ct state established,related accept; jump zones; reject; }
}`

func TestFirewalldDropsComeFirst(t *testing.T) {
	for name, rules := range map[string]string{
		"version 1": fmt.Sprintf(firewalldZones, "reject;", "drop;", "ip saddr 192.0.2.2 goto filter_FWD_drop; goto filter_FWD_public;"),
		"version 2": fmt.Sprintf(firewalldZones, "", "",
			"ip saddr 192.0.2.2 jump filter_FWD_drop; ip saddr 192.0.2.2 drop; jump filter_FWD_public; reject;"),
		"a ban by a set": fmt.Sprintf(firewalldZones, "reject;", "drop;",
			"ip saddr { 192.0.2.2, 192.0.2.9 } goto filter_FWD_drop; goto filter_FWD_public;"),
		"drop is the default zone": fmt.Sprintf(firewalldZones, "reject;", "drop;",
			"ip saddr { 192.0.2.2, 192.168.1.2, 203.0.113.2 } drop; goto filter_FWD_drop;"),
	} {
		t.Run(name, func(t *testing.T) {
			h := newFilteringHost(t)
			h.nft(rules, "-f", "-")
			h.keeper.SetFirewalls([]string{hostfw.Firewalld})
			h.check()

			h.wantPath("eth1", "nn-pods", true)
			h.wantPath("eth1", "nv-pods", true)
			h.wantPath("nn-pods", "eth0", true)
			h.wantPath("nv-pods", "nn-pods", true)
			h.wantPath("eth1", "eth0", false)
			for _, outside := range []string{"eth0", "nv-other", "nn-lan"} {
				h.wantPath(outside, "nn-pods", false)
			}
		})
	}
}

func TestDockerThatComesLater(t *testing.T) {
	h := newFilteringHost(t)
	h.keeper.AwaitDocker(true)
	h.check()
	if on := h.keeper.Integrated(); len(on) > 0 {
		t.Errorf("integrated without Docker: %q", on)
	}
	h.iptables(docker28)
	h.check()
	h.wantPath("nn-pods", "nv-pods", true)
	h.wantPath("nv-other", "nn-pods", true)
	h.wantPath("eth0", "eth1", false)

	h.do(func() {
		_, err := h.keeper.Integrate([]string{hostfw.Docker}, true, false)
		h.must("remove", err)
	})
	h.check()
	if slices.Contains(h.keeper.Integrated(), hostfw.Docker) {
		t.Error("integrated again after the removal")
	}
	h.wantPath("nn-pods", "nv-pods", false)
}
