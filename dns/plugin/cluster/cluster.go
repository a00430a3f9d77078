// Package cluster answers from the cluster's tables.
//
//	state.View ──► sources ──► changes of names ──► zone, immutable
//	                                                 │        │
//	                  receive loop: Respond, packed ─┘        └─ chain: Serve
package cluster

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/dns/plugin"
	"nodenet/internal/state"
	"nodenet/spec"
)

// DefaultTTL of cluster names, in seconds: backends come and go.
const DefaultTTL = 5

// Cluster is one directive.
type Cluster struct {
	opt      zoneOptions
	fall     plugin.Fall
	anyOrder bool // addresses that are near do not come first
	env      plugin.Env

	zone atomic.Pointer[zone]       // nil: no data yet
	view atomic.Pointer[state.View] // that zone is of; for traces
}

// Parse reads `cluster [ZONE...] { … }`.
func Parse(p *plugin.Setup, d config.Directive) plugin.Plugin {
	c := &Cluster{opt: zoneOptions{ttl: DefaultTTL}}
	zones := func(args []string) error {
		zs, err := p.ZonesOf(args)
		if len(args) == 0 && slices.Contains(zs, ".") {
			zs = plugin.Zones{wire.Fqdn(config.DefaultZone), "in-addr.arpa.", "ip6.arpa."}
		}
		for _, z := range zs {
			if plugin.IsReverse(z) {
				c.opt.reverse = append(c.opt.reverse, z)
			} else {
				c.opt.forward = append(c.opt.forward, z)
			}
		}
		return err
	}
	options := []plugin.Option{
		plugin.Value("pods disabled|insecure|verified", &c.opt.pods, plugin.Choice(map[string]podMode{
			"disabled": podsDisabled, "insecure": podsInsecure, "verified": podsVerified,
		})),
		plugin.Number("ttl SECONDS", &c.opt.ttl, 0, 3600),
		plugin.Fallthrough(&c.fall),
		plugin.Value("nearest on|off", &c.anyOrder, plugin.Choice(map[string]bool{"on": false, "off": true})),
		plugin.Flag("noendpoints", &c.opt.noEndpoints),
		plugin.Value("ignore empty_service", &c.opt.ignoreEmpty, plugin.Choice(map[string]bool{"empty_service": true})),
		plugin.Flag("zonal", &c.opt.zonal),
		plugin.List("namespaces NAME...", &c.opt.namespaces,
			func(s string) (string, error) { return strings.ToLower(s), nil }),
		plugin.Ignored("upstream", "names outside the zone are resolved by this server"),
		plugin.Ignored("endpoint_pod_names", "endpoints always have their names"),
	}
	for _, name := range []string{"apiserver_qps", "apiserver_burst", "apiserver_max_inflight", "startup_timeout"} {
		options = append(options, plugin.Ignored(name, "there is no API server here"))
	}
	for _, name := range []string{"labels", "namespace_labels"} {
		options = append(options, plugin.Refused(name, " is not supported: write `namespaces NAME...` to hide names"))
	}
	for _, name := range []string{"endpoint", "tls", "kubeconfig", "multicluster"} {
		options = append(options, plugin.Refused(name, " is not supported, there is no API server here: remove it"))
	}
	p.Read(d, plugin.Args("cluster [ZONE...]", zones), options...)
	if c.opt.zonal && c.opt.noEndpoints {
		p.Errorf(d.Pos, "%s: zonal names are those of backends, which noendpoints hides: remove one of the two", d.Name)
	}
	return c
}

// Attach implements plugin.Attacher.
func (c *Cluster) Attach(e plugin.Env) { c.env, c.opt.others = e, c.othersIn(e.Plugins) }

// Derive makes the zone of a view the one to answer from: by what differs from
// the view that it was derived from, or, with scratch or when that does not do,
// all of it. ns are the addresses of the name server.
func (c *Cluster) Derive(v *state.View, ns []netip.Addr, scratch bool) {
	old, z := c.view.Swap(v), c.zone.Load()
	opt := c.opt
	opt.ns, opt.nsOnly = ns, withoutHostAddrs(v, ns)
	if z != nil && !scratch && slices.Equal(z.opt.ns, ns) && slices.Equal(z.opt.nsOnly, opt.nsOnly) {
		if old == v {
			return
		}
		if z = z.change(old, v); z != nil {
			c.zone.Store(z)
			return
		}
	}
	c.zone.Store(buildZone(v, opt))
}

// withoutHostAddrs leaves out the addresses of this node's host, which have a name of their own elsewhere.
func withoutHostAddrs(v *state.View, addrs []netip.Addr) []netip.Addr {
	self := v.NodeByID(v.Self)
	if self == nil {
		return addrs
	}
	host := self.HostAddrs()
	return slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return slices.Contains(host, a) })
}

// Zone returns the zone that workloads search, or "", and the TTL of its names.
func (c *Cluster) Zone() (zone string, ttl uint32) {
	if len(c.opt.forward) == 0 || c.opt.forward[0] == "." {
		return "", 0
	}
	return c.opt.forward[0], c.opt.ttl
}

// Serves reports whether a zone is one of the directive's forward zones.
func (c *Cluster) Serves(zone string) bool { return slices.Contains(c.opt.forward, zone) }

// Allocates reports whether only the cluster assigns an address. A LAN also has other machines.
func (c *Cluster) Allocates(a netip.Addr) bool {
	v := c.view.Load()
	if v == nil {
		return false
	}
	if self := v.NodeByID(v.Self); self != nil && (self.ServiceRange.Contains(a) || self.ServiceRange6.Contains(a)) {
		return true
	}
	return spec.Within(a, v.KubernetesRanges) || slices.ContainsFunc(v.Networks, func(n state.NetworkView) bool {
		return !n.Segment() && spec.Within(a, n.Ranges())
	})
}

// Nearest reports whether addresses that are near come first.
func (c *Cluster) Nearest() bool { return !c.anyOrder }

// Search implements plugin.Searcher: the path of the client's namespace.
func (c *Cluster) Search(client netip.Addr) []string {
	clients := c.env.Clients()
	if clients == nil || len(c.opt.forward) == 0 {
		return nil
	}
	ns, search := clients.Namespace(client)
	if ns == "" || !search {
		return nil
	}
	path := plugin.SearchPath(ns, c.opt.forward[0])
	return path[:]
}

// Serve implements plugin.Plugin.
func (c *Cluster) Serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	if q.Class != wire.ClassINET {
		return next(ctx, q)
	}
	z := c.zone.Load()
	if z == nil {
		if c.opt.forward.Match(q.Name) == "" && c.opt.reverse.Match(q.Name) == "" {
			return next(ctx, q)
		}
		q.Own, q.Source = true, "cluster"
		q.Explain(wire.ExtendedErrorCodeNotReady, "no cluster data yet")
		return plugin.Refusal(wire.RcodeServerFailure), nil
	}
	if q.Guest != "" && !z.shows(q.Guest, q.Name) || q.NoCluster && c.isOfCluster(z, q.Name) {
		return c.hide(ctx, q, z, next)
	}
	a, ok := z.lookup(q.Name, q.Type)
	if !ok || a.Rcode == wire.RcodeNameError && len(a.Answer) == 0 && c.fall.Passes(q.Name) && z.lanAt(a.origin) == nil {
		return next(ctx, q)
	}
	if target := z.hyphenated(z.lanAt(a.origin), q.Name); a.Rcode == wire.RcodeNameError && target != "" {
		header := wire.RR_Header{Name: q.Name, Rrtype: wire.TypeCNAME, Class: wire.ClassINET, Ttl: c.opt.ttl}
		a.Msg = wire.Msg{MsgHdr: wire.MsgHdr{Authoritative: true}, Answer: []wire.RR{&wire.CNAME{Hdr: header, Target: target}}}
		a.chase = target
	}
	if a.yields {
		if m, err := next(ctx, q); err != nil || stands(m, &a) {
			return m, err
		}
	}
	if q.Guest != "" {
		z.confine(q.Guest, &a)
	}
	q.Own, q.Source = true, "cluster"
	c.record(q, z, &a)
	if a.Rcode == wire.RcodeServerFailure {
		q.Explain(wire.ExtendedErrorCodeOther, "CNAME chain is circular or too long")
	}
	if a.chase != "" {
		return &a.Msg, c.chase(ctx, q, &a.Msg, a.chase)
	}
	return &a.Msg, nil
}

// chase completes an answer whose CNAME leads out of the zone.
func (c *Cluster) chase(ctx context.Context, q *plugin.Query, m *wire.Msg, target string) error {
	if q.Depth >= plugin.MaxDepth {
		m.Rcode = wire.RcodeServerFailure
		q.Explain(wire.ExtendedErrorCodeOther, "CNAME chain too long")
		return nil
	}
	return q.Follow(ctx, m, target)
}

// Holds implements plugin.Holder.
func (c *Cluster) Holds(name string) bool {
	z := c.zone.Load()
	if z == nil {
		return c.opt.forward.Match(name) != ""
	}
	return z.holds(name)
}
