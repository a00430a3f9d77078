package dns

import (
	"cmp"
	"reflect"
	"slices"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/dns/plugin"
	"nodenet/internal/state"
	"nodenet/spec"
)

// clusterUpstreams is the directive by which a block forwards to the cluster's upstreams.
const clusterUpstreams = "cluster_upstreams"

// follow returns the blocks that result from the Nodefile and the cluster's upstreams, and those that ended. A block
// whose upstreams change is replaced, so its cache has no answer of the old ones. Queries in flight finish in the old
// block.
func (s *Server) follow(v *state.View, reloaded bool) (blocks, ended []*block) {
	var upstreams []spec.DNSUpstream
	var rebinding []config.Directive
	if v != nil && v.DNS != nil {
		upstreams = v.DNS.Upstreams
		rebinding = rebindOptions(v.DNS.Option())
	}
	blocks = s.live.Load().blocks
	if !reloaded && reflect.DeepEqual(upstreams, s.followed) && reflect.DeepEqual(rebinding, s.rebinding) {
		return blocks, nil
	}
	servers := slices.Clone(s.written)
	for i := range servers {
		servers[i].Directives = withUpstreams(servers[i].Directives, upstreams)
		servers[i].Directives = withDefaultOptions(servers[i].Directives, rebinding)
	}
	loaded, _, err := parseServers(servers)
	s.note(clusterUpstreams, err, "correct them with `nodectl dns upstream`; the previous ones stay in use")
	s.followed = upstreams
	s.rebinding = rebinding
	if err != nil {
		return blocks, nil
	}
	return s.replace(blocks, loaded)
}

// withUpstreams adds a `forward` for each upstream to a block that has clusterUpstreams. They follow the block's own
// for single domains, and the default upstream replaces `forward .` but for its exceptions.
func withUpstreams(own []config.Directive, upstreams []spec.DNSUpstream) []config.Directive {
	at := slices.IndexFunc(own, func(d config.Directive) bool { return d.Name == clusterUpstreams })
	if at < 0 {
		return own
	}
	end := slices.IndexFunc(own, forwardsAll)
	if end < 0 {
		end = len(own)
	}
	out, rest := slices.Clone(own[:end]), slices.Clone(own[end:])
	for _, u := range slices.SortedStableFunc(slices.Values(upstreams), narrowestFirst) {
		d := forwardTo(u)
		d.Pos = own[at].Pos
		if u.Domain == "." && len(rest) > 0 {
			d.Block = append(d.Block, exceptions(rest[0])...)
			rest = slices.DeleteFunc(rest, forwardsAll)
		}
		out = append(out, d)
		if u.Domain == "." && !slices.ContainsFunc(own, func(d config.Directive) bool { return d.Name == "local" }) {
			out = append(out, config.Directive{Name: "local", Args: []string{"strict"}, Pos: d.Pos})
		}
	}
	return append(out, rest...)
}

// rebindOptions returns the options of `forward` for the cluster's rebinding protection.
func rebindOptions(o spec.DNSOptions) []config.Directive {
	if !o.RebindProtection {
		return nil
	}
	return []config.Directive{{Name: "rebind_protection", Args: o.RebindAllow}}
}

// withDefaultOptions adds options to `forward .` of a block that has clusterUpstreams. One that the block has stays.
func withDefaultOptions(all, options []config.Directive) []config.Directive {
	if len(options) == 0 || !slices.ContainsFunc(all, func(d config.Directive) bool { return d.Name == clusterUpstreams }) {
		return all
	}
	all = slices.Clone(all)
	for i, d := range all {
		if forwardsAll(d) && !slices.ContainsFunc(d.Block, func(o config.Directive) bool { return o.Name == options[0].Name }) {
			all[i].Block = slices.Concat(d.Block, options)
		}
	}
	return all
}

func forwardsAll(d config.Directive) bool {
	return (d.Name == "forward" || d.Name == "proxy") && d.Args[0] == "."
}

func exceptions(forward config.Directive) []config.Directive {
	return slices.DeleteFunc(slices.Clone(forward.Block), func(o config.Directive) bool { return o.Name != "except" })
}

func forwardTo(u spec.DNSUpstream) config.Directive {
	options := spec.Print(&spec.DNSUpstream{Bootstrap: u.Bootstrap}, spec.DNSUpstreamSettings)
	return config.Directive{Name: "forward", Args: append([]string{u.Domain}, u.Servers...), Block: options}
}

// narrowestFirst orders valid upstreams so that the first match is the longest. A /22 has four zones like that of a /24.
func narrowestFirst(a, b spec.DNSUpstream) int {
	x, _ := plugin.ParseZone(a.Domain)
	y, _ := plugin.ParseZone(b.Domain)
	return cmp.Or(wire.CountLabel(y[0])-wire.CountLabel(x[0]), len(x)-len(y))
}
