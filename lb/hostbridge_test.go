package lb

import (
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/test/harness/needs"
)

// TestHostOnBridge: the node's address is on a bridge, and client and backend are both behind its network card.
func TestHostOnBridge(t *testing.T) {
	v := testView()
	tp := newTopology(t, v)
	if _, err := os.Stat("/proc/sys/net/bridge/bridge-nf-call-iptables"); err != nil {
		needs.Kernel(t, "br_netfilter")
	}
	toBridge := func() {
		tp.node.tool("sh", "-ec", `ip link add vmbr0 address 02:00:00:00:00:77 type bridge; ip link set vmbr0 up
			ip address flush dev eth0; ip link set eth0 master vmbr0
			ip address add 192.0.2.11/24 dev vmbr0; ip address add 2001:db8::11/64 dev vmbr0 nodad
			ip route replace 10.244.1.0/24 via 192.0.2.1; ip route replace fd00:10:244::100/120 via 2001:db8::1`)
		tp.outer.tool("ip", "neigh", "flush", "all")
		tp.outer.forgetNeighbours()
	}
	toBridge()
	l := testLocal()
	l.HostBridges = []string{"vmbr0"}
	tp.lb.Set(v, l)
	hooked := func() bool { return strings.Contains(tp.node.nft("", "list", "ruleset"), "chain from-vmbr0") }
	eventually(t, "the bridge has its rules", hooked)

	check := func(when string) {
		t.Helper()
		for to, want := range map[string][]string{
			"192.0.2.11:30090":     {"w1 192.0.2.1", "far 192.0.2.11"},
			"[2001:db8::11]:30090": {"w1 2001:db8::1", "far 2001:db8::11"},
			"10.96.0.24:80":        {"far 192.0.2.11"},
			"192.0.2.11:30081":     {"refused"},
		} {
			if calls(t, tp.outer, "tcp", to, want...); t.Failed() {
				t.Fatal(when)
			}
		}
		calls(t, tp.w1, "udp", "192.0.2.1:7001", "internet 192.0.2.11")
	}
	for _, nf := range []string{"0", "1"} {
		tp.node.sysctl("net/bridge/bridge-nf-call-iptables", nf)
		tp.node.sysctl("net/bridge/bridge-nf-call-ip6tables", nf)
		check("bridge-nf-call-iptables=" + nf)
	}

	handles := tp.node.nft("", "-a", "list", "table", "inet", "nodenet-bridges")
	tp.node.nft("add table inet other; delete table bridge nodenet-bridges", "-f", "-")
	eventually(t, "the tables are back", func() bool {
		return strings.Contains(tp.node.nft("", "list", "tables"), "bridge nodenet-bridges")
	})
	if handles == tp.node.nft("", "-a", "list", "table", "inet", "nodenet-bridges") {
		t.Error("the tables were not replaced together")
	}

	tp.node.tool("ip", "link", "del", "vmbr0")
	toBridge()
	tp.lb.LinkChanged("vmbr0")
	eventually(t, "the new bridge has its rules", hooked)
	tp.halt()
	check("on a new bridge, without the daemon")

	var err error
	tp.node.do(func() { _, err = Cleanup(t.Context()) })
	if left := tp.node.nft("", "list", "tables"); err != nil || strings.Contains(left, "nodenet") {
		t.Errorf("cleanup: %v, left:\n%s", err, left)
	}
}

func TestWithout(t *testing.T) {
	got := without(pfx("192.168.1.0/24"), []netip.Prefix{pfx("192.168.1.0/25"), pfx("192.168.1.252/31"), pfx("192.168.1.255/32")})
	var text []string
	for _, p := range got {
		text = append(text, strings.TrimPrefix(p.String(), "192.168.1."))
	}
	if d := cmp.Diff([]string{"128/26", "192/27", "224/28", "240/29", "248/30", "254/32"}, text); d != "" {
		t.Errorf("(-want +got):\n%s", d)
	}
}
