package config

import (
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"nodenet/spec"
	"nodenet/spec/word"
)

var nodeSettings = []spec.Setting[Node]{
	spec.One("name", "NAME", "name in DNS and in every list", func(n *Node) *string { return &n.Name }, nodeName),
	spec.One("advertise", "ADDR", "address that other nodes reach this one at",
		func(n *Node) *netip.Addr { return &n.Advertise }, word.HostAddr),
	spec.One("underlay", "ADDR", "address that workloads' packets travel between",
		func(n *Node) *netip.Addr { return &n.Underlay }, word.HostAddr),
	{Name: "endpoint", Args: "HOST[:PORT]...", Help: "public address or DNS name of this node's sync port",
		Repeat: true,
		Set: func(n *Node, args []string) error {
			for _, s := range args {
				if err := n.AddEndpoint(s); err != nil {
					return err
				}
			}
			return nil
		},
		Lines: func(n *Node) (lines []Directive) {
			for _, e := range n.Endpoints {
				text := e.String()
				if e.Port() == 0 {
					text = e.Addr().String()
				}
				lines = append(lines, Directive{Args: []string{text}})
			}
			for _, name := range n.EndpointNames {
				lines = append(lines, Directive{Args: []string{name}})
			}
			return lines
		}},
	spec.Flag("userspace_wireguard", "encrypt in a process of its own, even if the kernel has WireGuard",
		func(n *Node) *bool { return &n.UserspaceWireGuard }),
	spec.One("zone", "NAME", "rack, room or site", func(n *Node) *string { return &n.Zone },
		word.Label("zone name", 63)),
	spec.One("marks", "MASK", "bits of packet marks that nodenet may use",
		func(n *Node) *word.Marks { return &n.Marks }, word.ParseMarks),
	{Name: "ingress", Args: "off | HTTP-PORT HTTPS-PORT", Help: "ports of the ingress (default: 80 443)",
		Set: func(n *Node, args []string) (err error) {
			switch {
			case len(args) == 1 && args[0] == "off":
				n.Ingress = IngressPorts{Off: true}
				return nil
			case len(args) != 2 || args[0] == args[1]:
				return fmt.Errorf("%s: write off, or a port for HTTP and another one for HTTPS", strings.Join(args, " "))
			}
			n.Ingress = IngressPorts{}
			if n.Ingress.HTTP, err = word.Port(args[0]); err == nil {
				n.Ingress.HTTPS, err = word.Port(args[1])
			}
			return err
		},
		Lines: func(n *Node) []Directive {
			switch p := n.Ingress; {
			case p.Off:
				return []Directive{{Args: []string{"off"}}}
			case p == (IngressPorts{}), p == (IngressPorts{HTTP: DefaultHTTP, HTTPS: DefaultHTTPS}):
				return nil
			default:
				return []Directive{{Args: []string{spec.Text(p.HTTP), spec.Text(p.HTTPS)}}}
			}
		}},
	spec.Prefixes("balancer", "upstream load balancers that send the client's address by the PROXY protocol",
		func(n *Node) *[]netip.Prefix { return &n.Balancers }),
	spec.Prefixes("trusted_proxy", "upstream proxies whose X-Forwarded-For and X-Forwarded-Proto are trusted",
		func(n *Node) *[]netip.Prefix { return &n.TrustedProxies }),
	spec.Each("ingress_address", "ADDR...", "floating IP of the ingress on the LAN, held by one of the nodes that name it",
		func(n *Node) *[]netip.Addr { return &n.IngressAddresses }, sharedAddress),
	spec.One("ingress_drain", "DURATION", "how long a restart of the ingress may wait for running requests (default: 10s)",
		func(n *Node) *spec.Duration { return &n.IngressDrain }, spec.Between(time.Second, 24*time.Hour, time.Second)),
	spec.One("arp_rate", "PACKETS", "ARP and neighbour discovery packets a second for floating IPs, on each interface (default: 9)",
		func(n *Node) *int { return &n.ARPRate }, word.IntIn(9, 10000)),
	spec.Flag("slow_path", "every packet passes the bridge, all rules and VXLAN, those of established connections too",
		func(n *Node) *bool { return &n.SlowPath }),
	spec.Flag("fast_tunnel", "eBPF programs on the underlay interface cache its connections, and skip the VXLAN interface",
		func(n *Node) *bool { return &n.FastTunnel }),
	spec.One("state_dir", "PATH", "directory of identity and saved state", func(n *Node) *string { return &n.StateDir },
		word.AbsPath),
	spec.One("socket", "PATH", "control socket", func(n *Node) *string { return &n.Socket }, word.AbsPath),
}

var clusterSettings = []spec.Setting[Cluster]{
	spec.Each("join", "HOST[:PORT]...", "nodes to join", func(c *Cluster) *[]string { return &c.Join },
		word.HostPort).WithTypos(word.HostTypo),
	spec.One("secret", "FILE", "file with the cluster's secret", func(c *Cluster) *string { return &c.Secret },
		keyFile),
	spec.One("gossip_port", "PORT", "TCP and UDP port of gossip", func(c *Cluster) *uint16 { return &c.GossipPort },
		word.Port),
	spec.One("sync_port", "PORT", "TCP port of replication, and UDP port of encryption", func(c *Cluster) *uint16 { return &c.SyncPort },
		word.Port),
	spec.One("acme", "URL", "directory URL of the CA for `certificate acme` (default: Let's Encrypt)",
		func(c *Cluster) *string { return &c.ACME }, directory),
	acmeEAB,
	acmeDNS,
}

// maxIngressAddresses is what a node's record has room for.
const maxIngressAddresses = 16

// sharedAddress parses an address that moves between servers.
func sharedAddress(s string) (netip.Addr, error) {
	a, err := word.Addr(s)
	if err == nil && (!a.IsGlobalUnicast() || !word.IsPlain(a)) {
		err = fmt.Errorf("%s: no host of a LAN can have it, write a free address of the nodes' LAN", s)
	}
	return a, err
}

// directory parses the URL of an ACME directory.
func directory(s string) (string, error) {
	if u, err := url.Parse(s); err != nil || u.Scheme != "https" || u.Host == "" {
		return "", fmt.Errorf("%s: not the URL of a directory, write https://HOST/PATH", s)
	}
	return s, nil
}

var rangeSettings = []spec.Setting[spec.ServiceRange]{
	spec.One("dns", "ADDR", "address of the resolver", func(r *spec.ServiceRange) *netip.Addr { return &r.DNS },
		word.Addr4),
	spec.One("nodeports", "FIRST-LAST", "ports that services take on every node",
		func(r *spec.ServiceRange) *spec.PortRange { return &r.NodePorts },
		func(s string) (r spec.PortRange, err error) {
			r.First, r.Last, err = word.PortRange(s)
			return r, err
		}),
}

// nodeName takes the first label of a host name, so that {$HOSTNAME} fits
// where hosts have long names: in DNS the node is <name>.node.<zone>.
func nodeName(s string) (string, error) {
	d, err := word.Domain(s)
	if err != nil {
		return "", fmt.Errorf("%s: not a host name, write letters, digits and inner hyphens", s)
	}
	first, _, _ := strings.Cut(d, ".")
	return first, nil
}

// settings reads the lines of a block into t. An error becomes a fault
// at its line.
func settings[T any](p *parser, title string, t *T, body []Directive, known []spec.Setting[T]) {
	for _, d := range body {
		i := slices.IndexFunc(known, func(s spec.Setting[T]) bool { return s.Name == d.Name })
		if i < 0 {
			switch {
			case slices.Contains(reserved, d.Name):
				p.faults.add(d.Pos, title, "%s begins a block of its own, add the missing } before it", d.Name)
			case len(known) == 0:
				p.faults.add(d.Pos, title, "unknown directive %s, this block has none", d.Name)
			default:
				p.faults.add(d.Pos, title, "unknown directive %s%s", d.Name, word.Meant(d.Name, names(known)))
			}
			continue
		}
		s := known[i]
		place := title + " " + s.Name
		least, most := s.Arity()
		switch {
		case !s.Repeat && !p.once(d.Pos, title, place, s.Name+" is already at %s, keep one"):
			continue
		case len(d.Args) < least || most >= 0 && len(d.Args) > most:
			p.bad[place] = true
			p.faults.add(d.Pos, title, "%s with %s, write `%s`", s.Name, word.Count(len(d.Args), "argument"), s.Usage())
			continue
		case len(d.Block) > 0 && s.Block == nil:
			p.faults.add(d.Pos, title, "%s has no block of its own, write `%s`", s.Name, s.Usage())
			continue
		}
		if err := s.Set(t, d.Args); err != nil {
			p.bad[place] = true
			p.faults.add(d.Pos, title, "%s %v", s.Name, err)
		} else {
			if s.Repeat {
				p.lines[place] = append(p.lines[place], d.Pos)
			}
			if err := s.Typo(d.Args); err != nil {
				p.notices.add(d.Pos, title, "%s %v", s.Name, err)
			}
		}
		if s.Block != nil {
			settings(p, place, t, d.Block, s.Block)
		}
	}
}

func names[T any](known []spec.Setting[T]) []string {
	var ns []string
	for _, s := range known {
		ns = append(ns, s.Name)
	}
	return ns
}

// where is the place of a directive's nth line; of its block, when the value is
// a default.
func (p *parser) where(title, directive string, nth int) Pos {
	if at := p.lines[title+" "+directive]; nth < len(at) {
		return at[nth]
	}
	if at := p.lines[title]; len(at) > 0 {
		return at[0]
	}
	return Pos{File: p.cfg.File}
}

// place reports faults of a whole block at its lines. Faults that follow from a line
// that could not be read are left out.
func (p *parser) place(title string, all []spec.Fault) {
	for _, f := range all {
		if p.bad[title+" external"] || p.bad[title+" port"] && (f.Setting == "" || f.Setting == "check") {
			continue
		}
		p.faults.add(p.where(title, f.Setting, f.Nth), title, "%s", f.Text)
	}
}
