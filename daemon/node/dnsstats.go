package node

import (
	"cmp"
	"context"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/daemon/controller/leases"
	"nodenet/daemon/controller/traffic"
	"nodenet/daemon/statedir"
	"nodenet/dns/stats"
	"nodenet/spec"
)

func (n *Node) newDNSRecorder() *stats.Recorder {
	return &stats.Recorder{Queue: n.dns.Stats(), Dir: filepath.Join(n.dir, statedir.DNSStatsDir),
		Log: n.Log.With("part", "dns stats"),
		Names: func() func(netip.Addr) string {
			sn := n.Store.Snapshot()
			own := traffic.ClientNames(sn.View(), leases.Reserved(sn), n.dns.Status().Listening)
			return func(a netip.Addr) string {
				name := own(a)
				if name == "" {
					name, _, _ = strings.Cut(n.dns.RouterName(a), ".")
				}
				return name
			}
		}}
}

// dnsStats adds the groups of the clients, as this node knows them.
func (n *Node) dnsStats(ctx context.Context, q url.Values) (*api.DNSStats, error) {
	s, err := n.traffic.DNSStats(ctx, q)
	if err != nil {
		return nil, err
	}
	for i := range s.Clients {
		c := &s.Clients[i]
		for _, a := range c.Addrs {
			c.Groups = append(c.Groups, n.dns.Blocklists().GroupsOf(a)...)
		}
		slices.Sort(c.Groups)
		c.Groups = slices.Compact(c.Groups)
	}
	return s, nil
}

// dnsLog is dnsStats for the query log.
func (n *Node) dnsLog(ctx context.Context, f api.DNSLogFilter) (*api.DNSLog, error) {
	log, err := n.traffic.DNSLog(ctx, f)
	if err != nil {
		return nil, err
	}
	seen := map[netip.Addr]bool{}
	for i := range log.Entries {
		client := log.Entries[i].Client
		if seen[client] {
			continue
		}
		seen[client] = true
		if groups := n.dns.Blocklists().GroupsOf(client); len(groups) > 0 {
			log.Members = append(log.Members, api.GroupMember{Client: client, Groups: groups})
		}
	}
	return log, nil
}

func (n *Node) setQueryLog(in *input) {
	var keep time.Duration
	if l := in.view.DNS.QueryLog(); l != nil {
		keep = time.Duration(l.Keep)
	}
	n.dns.Stats().SetLog(keep)
}

func (n *Node) upstreamHealth() (out []api.DNSUpstreamHealth) {
	for _, u := range n.dns.Status().Upstreams {
		h := api.DNSUpstreamHealth{Server: cmp.Or(u.Name, u.Addr.String()), Nodes: 1,
			RTT: spec.Duration(u.RTT)}
		if !u.Healthy {
			h.Down, h.RTT = []string{n.Config.Node.Name}, 0
		}
		out = append(out, h)
	}
	return out
}
