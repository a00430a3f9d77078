package lab

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"nodenet/config"
	"nodenet/spec"
)

// The IP plan. Node i has the address 192.168.1.(10+i).
var (
	lanPrefix     = netip.MustParsePrefix("192.168.1.0/24")
	routerAddr    = netip.MustParseAddr("192.168.1.1")
	outsidePrefix = netip.MustParsePrefix("203.0.113.0/24")
	outsideRouter = netip.MustParseAddr("203.0.113.1")
	outsideAddr   = netip.MustParseAddr("203.0.113.10")
	anywhere      = netip.MustParsePrefix("0.0.0.0/0")
)

// maxNodes is what one machine bears; the IP plan would allow 244.
const maxNodes = 200

// maxSiteNodes leaves room in a site's public prefix for renumbering.
const maxSiteNodes = 64

// Namespaces of the lab that are no nodes and no workloads.
const (
	nsLAN     = "lan"
	nsRouter  = "rtr"
	nsOutside = "out"
)

// netnsDir is where ip-netns(8) looks for named namespaces, netnsEtcDir for
// files to mount over those of /etc in them.
const (
	netnsDir    = "/run/netns"
	netnsEtcDir = "/etc/netns"
)

var nameForm = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,18}[a-z0-9])?$`)
})

// checkPlan reports a lab that the names and the addresses do not allow.
func checkPlan(name string, nodes int) error {
	if !nameForm().MatchString(name) {
		return fmt.Errorf("lab name %q: want 1 to 20 lower-case letters, digits and inner hyphens", name)
	}
	if nodes < 1 || nodes > maxNodes {
		return fmt.Errorf("%d nodes: want 1 to %d", nodes, maxNodes)
	}
	return nil
}

// neighbourLimit is the size of the ARP table, which all network namespaces share.
const neighbourLimit = "/proc/sys/net/ipv4/neigh/default/gc_thresh3"

// checkNeighbours reports a lab whose nodes would overflow that table, and then lose packets at random. The lab changes
// no setting of the machine itself.
func checkNeighbours(nodes int, file string) error {
	text, _ := os.ReadFile(file) // only the machine's own namespace has it
	limit, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if need := nodes * nodes; err == nil && limit < need {
		return fmt.Errorf("%d nodes need %d ARP entries, and this machine allows %d: run `sysctl -w "+
			"net.ipv4.neigh.default.gc_thresh2=%d net.ipv4.neigh.default.gc_thresh3=%d`", nodes, need, limit, 2*need, 4*need)
	}
	return nil
}

// nodeAddr returns the LAN address of node i, counted from 1.
func nodeAddr(i int) netip.Addr {
	b := lanPrefix.Addr().As4()
	b[3] = byte(10 + i)
	return netip.AddrFrom4(b)
}

func nodeName(i int) string { return fmt.Sprintf("node%d", i) }

// netnsPath returns where a namespace of the lab is pinned.
func netnsPath(lab, name string) string { return filepath.Join(netnsDir, lab+"-"+name) }

// reserved reports whether a workload must not be called that: Exec and the
// namespaces' names could not tell it from a part of the lab.
func reserved(name string) bool {
	switch name {
	case nsLAN, nsRouter, nsOutside, "router", "outside":
		return true
	}
	rest, ok := strings.CutPrefix(name, "node")
	return ok && rest != "" && strings.Trim(rest, "0123456789") == ""
}

var servicesLine = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?m)^[ \t]*services[ \t]+([0-9.]+/[0-9]+)`)
})

// serviceRange returns the range that the outside reaches by way of node1.
func serviceRange(nodefile string) netip.Prefix {
	if m := servicesLine().FindStringSubmatch(nodefile); m != nil {
		if p, err := netip.ParsePrefix(m[1]); err == nil {
			return p.Masked()
		}
	}
	return netip.MustParsePrefix(config.DefaultServices)
}

// nodefile returns the text of node i's Nodefile.
func nodefile(o *Options, i int) string {
	var b strings.Builder
	fmt.Fprintf(&b, "node {\n    name %s\n", nodeName(i))
	if i == 1 && len(o.Sites) > 0 && o.Sites[0].Kind == SiteElastic {
		// No member could tell the first node its public address.
		fmt.Fprintf(&b, "    endpoint %s\n", o.Sites[0].Public(1))
	}
	fmt.Fprintf(&b, "}\ncluster %s {\n", o.Name)
	if o.Join == JoinSecret && o.Nodes > 1 {
		b.WriteString("    join")
		// A few seeds are enough: the rest is learned from them.
		for j := 1; j <= min(o.Nodes, 3); j++ {
			fmt.Fprintf(&b, " %s", nodeAddr(j))
		}
		b.WriteString("\n")
	}
	if o.Cluster != "" {
		b.WriteString("    " + o.Cluster + "\n")
	}
	b.WriteString("}\n")
	if o.Nodefile != "" {
		b.WriteString(strings.TrimRight(o.Nodefile, "\n") + "\n")
		return b.String()
	}
	fmt.Fprintf(&b, `network %s %s {
    block %d
    overlay %s
    masquerade
}
services %s {
    dns 10.96.0.10
    nodeports 30000-32767
}
`, config.DefaultNetwork, config.DefaultPrefix, spec.DefaultBlock, o.Overlay, config.DefaultServices)
	return b.String()
}
