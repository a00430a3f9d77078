package doctor

import (
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/internal/state"
	"nodenet/lb/hostfw"
	"nodenet/spec"
)

// hostFacts is the host that is examined.
type hostFacts interface {
	sockets.Host
	// Read returns a file below /proc; empty: it is not there.
	Read(path string) string
	// InputDrops names the chains of other firewalls that would drop packets
	// to the given ports of this host.
	InputDrops([]hostfw.Port) ([]hostfw.InputDrop, error)
	// RuleFiles returns the files that are loaded into nftables at boot, by path.
	RuleFiles() map[string]string
}

// thisHost is the one that the process runs on.
type thisHost struct{ sockets.Host }

func (thisHost) Read(path string) string {
	b, err := os.ReadFile("/proc/" + path)
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}

func (thisHost) InputDrops(p []hostfw.Port) ([]hostfw.InputDrop, error) { return hostfw.InputDrops(p) }

func number(h hostFacts, path string) (int, bool) {
	n, err := strconv.Atoi(h.Read(path))
	return n, err == nil
}

// checkHost makes the checks of the host that need no configuration.
func checkHost(h hostFacts) []api.Check {
	out := []api.Check{checkForwarding(h), checkBridgeNetfilter(h), checkReversePath(h), checkSavedRules(h)}
	return append(out, checkConntrack(h)...)
}

func checkForwarding(h hostFacts) api.Check {
	if v := h.Read("sys/net/ipv4/ip_forward"); v != "1" {
		if h.Read("sys/net/ipv4/conf/default/forwarding") == "1" {
			return ok("ip forwarding", "on for each interface; net.ipv4.ip_forward is left to another program")
		}
		return finding(forwardingOff, "ip forwarding",
			"the daemon sets it while it runs; if it does, something resets it: "+
				"look in /etc/sysctl.d", "net.ipv4.ip_forward = %s", v)
	}
	return ok("ip forwarding", "net.ipv4.ip_forward = 1")
}

// checkBridgeNetfilter reports whether packets within a bridge pass iptables.
func checkBridgeNetfilter(h hostFacts) api.Check {
	const name = "bridge-nf-call-iptables"
	switch h.Read("sys/net/bridge/bridge-nf-call-iptables") {
	case "0":
		return ok(name, "= 0: packets within a bridge pass no other firewall; replies of VIPs work either way")
	case "1":
		return ok(name, "= 1: packets within a bridge pass other firewalls' forward chains too; replies of VIPs work "+
			"either way")
	}
	return ok(name, "br_netfilter not loaded: packets within a bridge pass no other firewall")
}

// checkReversePath looks for packets that the reverse path filter dropped: in
// strict mode (1) those whose way back is by another device, such as with
// two uplinks.
func checkReversePath(h hostFacts) api.Check {
	all, _ := number(h, "sys/net/ipv4/conf/all/rp_filter")
	def, _ := number(h, "sys/net/ipv4/conf/default/rp_filter")
	mode := "not strict"
	if all == 1 {
		mode = "strict"
	}
	c := ok("rp_filter", "%s: net.ipv4.conf.all.rp_filter = %d, default = %d", mode, all, def)
	if dropped := counters(h.Read("net/netstat"), "TcpExt:", 10, "IPReversePathFilter"); dropped > 0 {
		c.Detail += fmt.Sprintf(", %d packets dropped since boot", dropped)
		if all == 1 || def == 1 {
			c.Status, c.Code, c.Fix = hostAdvice.Severity, hostAdvice.Name, "if peers or workloads lose packets: sysctl -w "+
				"net.ipv4.conf.all.rp_filter=2 (loose; the larger of all and the device's own holds)"
		}
	}
	return c
}

// counters sums columns of a table below /proc: those of its lines that begin with
// prefix are the names of the columns, and then values in a base.
func counters(text, prefix string, base int, columns ...string) (sum int) {
	var names []string
	for line := range strings.Lines(text) {
		f := strings.Fields(line)
		switch {
		case !strings.HasPrefix(line, prefix):
		case names == nil:
			names = f
		default:
			for i := range min(len(names), len(f)) {
				if slices.Contains(columns, names[i]) {
					n, _ := strconv.ParseInt(f[i], base, 64)
					sum += int(n)
				}
			}
		}
	}
	return sum
}

// connTable is the connection tracking table.
type connTable struct {
	entries, limit int
	lost           int // packets that were dropped, and entries that had to make room
}

func readConntrack(h hostFacts) (t connTable, found bool) {
	entries, ok1 := number(h, "sys/net/netfilter/nf_conntrack_count")
	limit, ok2 := number(h, "sys/net/netfilter/nf_conntrack_max")
	return connTable{entries, limit, counters(h.Read("net/stat/nf_conntrack"), "", 16, "drop", "early_drop")},
		ok1 && ok2 && limit > 0
}

// fix doubles the room. The table has more entries than its limit when somebody has lowered that.
func (t connTable) fix() string {
	return fmt.Sprintf("sysctl -w net.netfilter.nf_conntrack_max=%d # and in /etc/sysctl.d", 2*max(t.limit, t.entries))
}

func (t connTable) full() api.Check {
	return finding(conntrackFull, "conntrack",
		t.fix(), "the connection table is full, %d of %d entries: new connections are dropped",
		t.entries, t.limit)
}

// checkConntrack checks the room in the connection tracking table, the packets that
// were dropped for lack of it, and the settings for known flows.
func checkConntrack(h hostFacts) []api.Check {
	t, found := readConntrack(h)
	if !found {
		return nil
	}
	c := ok("conntrack", "%d of %d entries", t.entries, t.limit)
	if t.entries > t.limit*8/10 || t.lost > 0 {
		c.Status, c.Code, c.Fix = hostAdvice.Severity, hostAdvice.Name, t.fix()
	}
	if t.entries >= t.limit {
		c = t.full()
	} else if t.lost > 0 {
		c.Detail += fmt.Sprintf(", %d packets dropped since boot because it was full", t.lost)
	}
	out := []api.Check{c}
	if v, found := number(h, "sys/net/netfilter/nf_conntrack_tcp_loose"); found && v == 0 {
		out = append(out, finding(hostAdvice, "conntrack loose", "sysctl -w net.netfilter.nf_conntrack_tcp_loose=1",
			"net.netfilter.nf_conntrack_tcp_loose = 0: connections that are no longer in the table are not picked up "+
				"again, and hang"))
	}
	if v, found := number(h, "sys/net/netfilter/nf_conntrack_tcp_be_liberal"); found {
		c := ok("conntrack window", "net.netfilter.nf_conntrack_tcp_be_liberal = %d", v)
		if v == 0 {
			c.Detail += ": segments outside of the window are not translated; if a VIP's clients see resets under " +
				"loss, 1 helps"
		}
		out = append(out, c)
	}
	return out
}

// site is the configuration of this node that the host must fit.
type site struct {
	nodePorts spec.PortRange
	ports     []hostfw.Port // on which others reach this node
	dns       []netip.Addr  // of the node's own server
}

func (x *exam) site() site {
	s := site{nodePorts: x.Config.ServiceRange.NodePorts, dns: x.Resolvers(x.view), ports: []hostfw.Port{
		{Proto: "udp", Number: 53}, {Proto: "tcp", Number: 53},
	}}
	s.ports = append(s.ports, peerPorts(x.view, &x.Config.Cluster)...)
	if slices.ContainsFunc(x.view.Networks, func(nw state.NetworkView) bool { return nw.DHCP }) {
		s.ports = append(s.ports, hostfw.Port{Proto: "udp", Number: 67})
	}
	for _, port := range x.servers(x.view).Web {
		s.ports = append(s.ports, hostfw.Port{Proto: "tcp", Number: port})
	}
	return s
}

// peerPorts are those that other nodes reach from outside. What comes inside WireGuard needs no open port.
func peerPorts(v *state.View, c *config.Cluster) (ports []hostfw.Port) {
	if v.Encryption.Phase != state.PhaseOn {
		ports = []hostfw.Port{{Proto: "tcp", Number: c.GossipPort}, {Proto: "udp", Number: c.GossipPort}}
	}
	ports = append(ports, hostfw.Port{Proto: "tcp", Number: c.SyncPort})
	if v.Encryption.Phase != state.PhaseOff {
		ports = append(ports, hostfw.Port{Proto: "udp", Number: c.SyncPort})
	}
	for _, nw := range v.Networks {
		p := hostfw.Port{Proto: "udp", Number: nw.TunnelPort()}
		if nw.Encapsulates() && nw.Phase != state.PhaseOn && !slices.Contains(ports, p) {
			ports = append(ports, p)
		}
	}
	return ports
}

// checkSite makes the checks of the host against the configuration.
func checkSite(h hostFacts, s site) []api.Check {
	return []api.Check{checkPortRange(h, s.nodePorts), checkInput(h, s), checkResolvers(h, s.dns)}
}

// checkPortRange warns of node ports that the host's own clients may take as
// their local port.
func checkPortRange(h hostFacts, np spec.PortRange) api.Check {
	const name = "node ports"
	var lo, hi int
	if n, _ := fmt.Sscan(h.Read("sys/net/ipv4/ip_local_port_range"), &lo, &hi); n != 2 || lo > int(np.Last) ||
		int(np.First) > hi {
		return ok(name, "%s", np)
	}
	detail := fmt.Sprintf("%s overlap the host's own client ports %d-%d", np, lo, hi)
	reserved := h.Read("sys/net/ipv4/ip_local_reserved_ports")
	if covers(reserved, max(lo, int(np.First)), min(hi, int(np.Last))) {
		return ok(name, "%s, which are reserved", detail)
	}
	with := strings.TrimPrefix(reserved+","+np.String(), ",")
	return finding(hostAdvice, name,
		"sysctl -w net.ipv4.ip_local_reserved_ports="+with+", and in /etc/sysctl.d", "%s", detail)
}

// covers reports whether a list like 8080,9000-9010 has every port from lo to
// hi. The kernel keeps it sorted and merged.
func covers(list string, lo, hi int) bool {
	for r := range strings.SplitSeq(list, ",") {
		a, b, ranged := strings.Cut(r, "-")
		if !ranged {
			b = a
		}
		first, err1 := strconv.Atoi(a)
		last, err2 := strconv.Atoi(b)
		if err1 == nil && err2 == nil && first <= lo && hi <= last {
			return true
		}
	}
	return false
}

// checkInput warns of other firewalls that never name a port of ours.
func checkInput(h hostFacts, s site) api.Check {
	const name = "input rules"
	drops, err := h.InputDrops(s.ports)
	if err != nil {
		return skip(name, "%v", err)
	}
	if !slices.ContainsFunc(s.dns, netip.Addr.Is6) { // neither the underlay nor workloads have IPv6
		drops = slices.DeleteFunc(drops, func(d hostfw.InputDrop) bool { return d.Family == "ip6" })
	}
	if len(drops) == 0 {
		return ok(name, "no other firewall drops unknown packets, or each has rules for our ports")
	}
	d := drops[0]
	var ports []string
	for _, p := range d.Ports {
		ports = append(ports, p.String())
	}
	only6 := ""
	if d.Family == "ip6" {
		only6 = " (only IPv6 is hit)"
	}
	names := strings.Join(ports, " ")
	return finding(firewallAdvice, name,
		"unless a rule without a port lets them in: accept "+names+" in that firewall, from the other "+
			"nodes, from workloads (53, 67) and from web clients",
		"chain %s drops unknown packets and names none of %s%s", d.ForeignChain, names, only6)
}

// checkResolvers looks for other servers on port 53. One that listens on all
// addresses keeps ours from its own.
func checkResolvers(h hostFacts, ours []netip.Addr) api.Check {
	const name = "other resolvers"
	sockets, err := h.Bound()
	if err != nil {
		return skip(name, "%v", err)
	}
	var harmless []string
	own := h.Own()
	for _, s := range sockets {
		if s.At.Port() != 53 || s.Proto == "sctp" || own[s.Inode] {
			continue
		}
		owner := fmt.Sprintf("%s at %s/%s", cmp.Or(h.Owners(s.Inode)[s.Inode], "a process"), s.At, s.Proto)
		if s.At.Addr().IsUnspecified() || slices.Contains(ours, s.At.Addr()) {
			return finding(dnsTestFailed, name,
				"bind it to addresses of its own (dnsmasq: bind-interfaces and listen-address), or give "+
					"our server block others with `bind`", "%s conflicts with the node's own name server", owner)
		}
		if !slices.Contains(harmless, owner) {
			harmless = append(harmless, owner)
		}
	}
	if len(harmless) > 0 {
		return ok(name, "no conflict: %s", strings.Join(harmless, ", "))
	}
	return ok(name, "no conflict on port 53")
}
