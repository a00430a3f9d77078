package config

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"nodenet/spec"
	"nodenet/spec/word"
)

// defaults fills in what is missing in the Nodefile.
func (p *parser) defaults() {
	c := &p.cfg
	if len(p.lines["node name"]) == 0 {
		host, _, _ := strings.Cut(p.env.Hostname, ".")
		c.Node.Name = word.AsLabel(host)
	}
	c.Node.Marks = cmp.Or(c.Node.Marks, DefaultMarks)
	if !c.Node.Ingress.Off {
		c.Node.Ingress.HTTP = cmp.Or(c.Node.Ingress.HTTP, DefaultHTTP)
		c.Node.Ingress.HTTPS = cmp.Or(c.Node.Ingress.HTTPS, DefaultHTTPS)
	}
	c.Node.IngressDrain = cmp.Or(c.Node.IngressDrain, DefaultDrain)
	c.Node.StateDir = cmp.Or(c.Node.StateDir, DefaultStateDir)
	c.Node.Socket = cmp.Or(c.Node.Socket, DefaultSocket)
	c.Cluster.Name = cmp.Or(c.Cluster.Name, DefaultCluster)
	c.Cluster.SecretWritten = c.Cluster.Secret != ""
	c.Cluster.Secret = cmp.Or(c.Cluster.Secret, filepath.Join(c.Node.StateDir, "cluster.secret"))
	if p.env.Ports != nil {
		c.Cluster.Chosen = p.env.Ports(c.Node.StateDir)
	}
	c.Cluster.GossipPort = cmp.Or(c.Cluster.GossipPort, c.Cluster.Chosen.Gossip, DefaultGossipPort)
	c.Cluster.SyncPort = cmp.Or(c.Cluster.SyncPort, c.Cluster.Chosen.Sync, DefaultSyncPort)
	p.defaultNetworks()
	p.defaultServices()
	if len(c.Servers) == 0 {
		c.Servers = []Server{defaultServer()}
	}
	for i := range c.Servers {
		completePackaged(&c.Servers[i])
	}
}

// defaultNetworks adds the default network where there is none, and gives a
// number and a port to tunnels without one.
func (p *parser) defaultNetworks() {
	c := &p.cfg
	if len(c.Networks) == 0 {
		c.Networks = []spec.Network{{Name: DefaultNetwork, Prefix: cmp.Or(c.Cluster.ChosenRanges.Pods, DefaultRanges().Pods),
			Masquerade: true}}
		c.Networks[0].Complete()
	}
	var nth uint32
	for i := range c.Networks {
		n := &c.Networks[i]
		if !n.Encapsulates() {
			continue
		}
		if nth++; n.TunnelID == 0 {
			n.TunnelID = nth
		}
		if len(p.lines["network "+n.Name+" port"]) == 0 {
			n.Port = 0 // Complete has filled in the standard one
			c.Cluster.Chosen.Apply(n)
			n.Port = n.TunnelPort()
		}
	}
}

func (p *parser) defaultServices() {
	s, chosen := &p.cfg.ServiceRange, p.cfg.Cluster.ChosenRanges
	if len(p.lines["services"]) == 0 {
		s.Prefix = cmp.Or(chosen.Services, DefaultRanges().Services)
	}
	if len(p.lines["services dns"]) == 0 && s.Prefix.IsValid() {
		s.DNS = cmp.Or(chosen.DNS, DefaultResolver(s.Prefix))
	}
	if len(p.lines["services nodeports"]) == 0 {
		s.NodePorts = spec.PortRange{First: 30000, Last: 32767}
	}
}

// defaultServer answers the cluster's names and forwards all others. Its health,
// ready and metrics listeners are for this host alone.
func defaultServer() Server {
	d := func(name string, args ...string) Directive { return Directive{Name: name, Args: args} }
	with := func(d Directive, body ...Directive) Directive { d.Block = body; return d }
	return Server{Keys: []string{".:53"}, Directives: []Directive{
		d("errors"),
		d("health", "127.0.0.1:9154"),
		d("ready", "127.0.0.1:9155"),
		with(d("cluster", DefaultZone, "in-addr.arpa", "ip6.arpa"),
			d("pods", "insecure"),
			d("fallthrough", "in-addr.arpa", "ip6.arpa")),
		with(d("hosts", "/etc/hosts"),
			d("fallthrough")),
		d("prometheus", "127.0.0.1:9153"),
		d("cluster_upstreams"),
		d("forward", ".", "/etc/resolv.conf"),
		d("blocklist"),
		with(d("cache"),
			d("success", "9984", "86400"),
			d("denial", "9984", "300"),
			d("prefetch", "2", "1h"),
			d("serve_stale", "24h", "verify", "1800ms")),
		d("loop"),
		d("reload"),
		d("loadbalance"),
	}}
}

// DefaultCache returns the directive `cache` of the default block.
func DefaultCache() Directive {
	all := defaultServer().Directives
	return all[slices.IndexFunc(all, func(d Directive) bool { return d.Name == "cache" })]
}

// completePackaged lets the block that release 0.4.0 packaged follow the cluster's settings, as its manual promises.
// Without this, each edited copy of that Nodefile would stop blocking names.
func completePackaged(s *Server) {
	const upstreams, blocking = "cluster_upstreams", "blocklist"
	for _, d := range defaultServer().Directives {
		has := slices.ContainsFunc(s.Directives, func(own Directive) bool { return own.Name == d.Name })
		if packaged := d.Name != upstreams && d.Name != blocking; has != packaged {
			return
		}
	}
	for i, d := range s.Directives {
		if d.Name == "forward" && slices.Equal(d.Args, []string{".", "/etc/resolv.conf"}) && len(d.Block) == 0 {
			s.Directives = slices.Replace(slices.Clone(s.Directives), i, i+1,
				Directive{Name: upstreams, Pos: d.Pos}, d, Directive{Name: blocking, Pos: d.Pos})
			return
		}
	}
}
