package dns

import (
	"fmt"
	"hash/crc32"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"nodenet/config"
	"nodenet/dns/plugin"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Nodes compare summaries of their server blocks to find out whether failover changes answers. Nodes of different
// releases do too, so the text for a directive must not change.

// Limits of a summary. A checksum stands for the rest.
const (
	summaryLines = 32
	summaryWidth = 100
)

// Summary describes the server blocks for the node's record. The caller must not change it.
func (s *Server) Summary() *state.NodeDNS { return s.summary.Load() }

// SummaryChanged receives after Summary has changed.
func (s *Server) SummaryChanged() <-chan struct{} { return s.resummarized }

// summarize updates Summary. The blocks are those of s.written, in its order.
func (s *Server) summarize(blocks []*block, addrs []netip.Addr) {
	s.summarized = addrs
	sum := new(state.NodeDNS)
	for i, b := range blocks[:min(len(blocks), len(s.written))] {
		sum.TLS = sum.TLS || b.isShared(addrs) && slices.ContainsFunc(b.keys, func(k Key) bool {
			return k.Scheme == "tls" && int(k.Port) == portOf("tls")
		})
		for _, zone := range b.failoverZones(addrs) {
			for _, d := range s.written[i].Directives {
				sum.Filters = sum.Filters || zone == "." && d.Name == "blocklist"
				sum.Forwards = sum.Forwards || zone == "." && d.Name == clusterUpstreams
				if line := summaryLine(zone, d); line != "" {
					sum.Directives = append(sum.Directives, line)
				}
			}
		}
	}
	slices.Sort(sum.Directives)
	if sum.Directives = slices.Compact(sum.Directives); len(sum.Directives) > summaryLines {
		rest := checksum(strings.Join(sum.Directives[summaryLines:], "\n"))
		sum.Directives = append(sum.Directives[:summaryLines], rest)
	}
	if !reflect.DeepEqual(sum, s.summary.Swap(sum)) {
		reconcile.Wake(s.resummarized)
	}
}

// failoverZones returns the zones that the block serves on port 53 of the server's addresses. No other socket takes
// over the clients of another node.
func (b *block) failoverZones(addrs []netip.Addr) (zones []string) {
	shared := b.isShared(addrs)
	for _, k := range b.keys {
		if shared && k.Scheme == "" && k.Port == defaultPort {
			zones = append(zones, k.Zone)
		}
	}
	return zones
}

// isShared reports whether the block listens on one of the server's addresses.
func (b *block) isShared(addrs []netip.Addr) bool {
	return len(b.bind) == 0 || slices.ContainsFunc(b.bind.addrs(nil), func(a netip.Addr) bool {
		return a.IsUnspecified() || slices.Contains(addrs, a)
	})
}

// summaryLine returns the part of a valid directive that decides answers; empty: none does.
func summaryLine(zone string, d config.Directive) string {
	args := slices.Clone(d.Args)
	switch d.Name {
	case "forward", "proxy":
		if args[0] == "." {
			args[0], zone = zone, "."
		}
		if args[0] != "." {
			args[0] = spec.PlainName(args[0])
		}
		for i, to := range args[1:] {
			u, _ := spec.ParseUpstream(to)
			args[1+i] = u.String() // without secrets
		}
		slices.Sort(args[1:])
		d.Name, d.Block = "forward", exceptions(d)
	case "cluster", "kubernetes":
		d.Name, d.Block = "cluster", nil
		args = slices.DeleteFunc(args, func(z string) bool { return plugin.IsReverse(plugin.Canonical(z)) })
	case "file":
		d.Name, d.Block, args = "file|secondary", nil, args[1:]
	case "secondary":
		d.Name, d.Block = "file|secondary", nil
	case "hosts":
		d.Block = slices.DeleteFunc(slices.Clone(d.Block), func(o config.Directive) bool {
			return !strings.ContainsAny(o.Name, ".:") // not an entry
		})
		if len(d.Block) == 0 && (len(args) == 0 || args[0] == "/etc/hosts") { // it differs on every host
			return ""
		}
	case "acl", "auto", corednsCompat, "dns64", "rewrite", "template", "view":
	default:
		return ""
	}
	line := strings.Join(append([]string{d.Name}, args...), " ")
	if zone != "." {
		line = spec.PlainName(zone) + ": " + line
	}
	if len(d.Block) > 0 || len(line) > summaryWidth {
		line = fmt.Sprintf("%.*s %s", summaryWidth, line, checksum(line+textOf(config.Server{Directives: d.Block})))
	}
	return strings.ToValidUTF8(line, "?")
}

func checksum(text string) string { return fmt.Sprintf("{… %08x}", crc32.ChecksumIEEE([]byte(text))) }

// Effective returns the directives that decide a node's answers under the cluster's settings. With anyUpstream, the
// nodes' own default upstreams count as equal while the cluster has none.
func Effective(n *state.NodeDNS, s *state.DNS, anyUpstream bool) []string {
	lines := slices.Clone(n.Directives)
	hasDefault := slices.ContainsFunc(s.Upstreams, func(u spec.DNSUpstream) bool { return u.Domain == "." })
	for i, line := range lines {
		if strings.HasPrefix(line, "forward . ") && anyUpstream && !hasDefault {
			lines[i] = "forward ."
		}
	}
	if n.Forwards {
		lines = slices.DeleteFunc(lines, func(l string) bool { return hasDefault && strings.HasPrefix(l, "forward . ") })
		for _, u := range s.Upstreams {
			lines = append(lines, summaryLine(".", forwardTo(u)))
		}
	}
	if n.Filters && s.Blocks() {
		lines = append(lines, "blocklist")
	}
	return lines
}
