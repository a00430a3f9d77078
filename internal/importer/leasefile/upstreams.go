package leasefile

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/spec"
)

// A domain without an upstream has its queries forwarded to the default one, and that is the host's resolver unless
// the cluster has one. So a domain that loses all its servers in the import is passed on without any, and the daemon
// refuses the import until the operator has chosen some.

// allDomains is the domain of the default upstream.
const allDomains = "."

// lostUpstream is a choice of servers for a domain that cannot be imported as it is written.
type lostUpstream struct {
	source, domain, reason string
	isDefault              bool // dnsmasq's "#": the domain has the default servers
}

// server reads "[/DOMAIN.../][SERVER]".
func (r *reader) server(source, value string) error {
	domains, server := cutDomains(value)
	if domains == nil {
		domains = []string{allDomains}
	}
	for _, d := range domains {
		r.upstream(source, strings.Replace(d, "#", allDomains, 1), server)
	}
	return nil
}

// revServer reads "PREFIX[,SERVER]".
func (r *reader) revServer(source, value string) error {
	list := fields(value)
	r.upstream(source, list[0], field(list, 1))
	return nil
}

// resolvFile reads the path of a file with the default servers.
func (r *reader) resolvFile(source, path string) error {
	if path != "/etc/resolv.conf" {
		r.loseUpstream(source, allDomains, path, "the import reads no resolv-file")
	}
	return nil
}

// noResolv notes that the old server did not use the host's resolvers.
func (r *reader) noResolv(source, _ string) error {
	r.lost = append(r.lost, lostUpstream{source: source, domain: allDomains,
		reason: "no-resolv excludes the host's resolvers, and the files name no other"})
	return nil
}

// strictOrder notes that all servers of a domain but one are only fallbacks.
func (r *reader) strictOrder(_, _ string) error {
	r.ordered = true
	return nil
}

// upstream adds ADDRESS[#PORT] to the servers of a domain or a prefix.
func (r *reader) upstream(source, domain, server string) {
	if domain == "" {
		r.skip(source, api.ImportUpstream, server, "nodenet does not forward names without a domain")
		return
	}
	if host, port, ok := strings.Cut(server, "#"); ok && host != "" && !strings.Contains(server, "@") {
		server = net.JoinHostPort(host, port)
	}
	if p, err := netip.ParsePrefix(domain); err == nil {
		domain = p.Masked().String()
	}
	domain = cmp.Or(spec.PlainName(domain), allDomains)
	switch u, err := spec.ParseUpstream(server); {
	case server == "":
		r.skip(source, api.ImportUpstream, domain, localAdvice(domain))
	case server == "#":
		r.understood++
		r.lost = append(r.lost, lostUpstream{source: source, domain: domain, isDefault: true,
			reason: "it has the default servers, and the files name none"})
	case strings.Contains(server, "@"):
		r.loseUpstream(source, domain, server, "nodenet chooses no source address or interface")
	case err != nil || u.File != "":
		r.loseUpstream(source, domain, server, "not the address of a server")
	default:
		r.addServer(source, domain, server)
	}
}

// localAdvice says what becomes of a domain that the old server never forwarded.
func localAdvice(domain string) string {
	if spec.LocalUseDomain(domain) != "" {
		return "a local-use domain is not forwarded to public servers"
	}
	return "its unknown names are forwarded: use `nodectl network add --dhcp-local-domain` for a LAN's domain, " +
		"and `nodectl dns block NAME` for another"
}

func (r *reader) addServer(source, domain, server string) {
	if r.upstreams[domain] == nil {
		r.upstreams[domain] = &spec.DNSUpstream{Domain: domain}
		r.add(api.ForeignSetting{Source: source, Upstream: r.upstreams[domain]})
	}
	r.understood++
	if known := r.upstreams[domain]; !slices.Contains(known.Servers, server) {
		known.Servers = append(known.Servers, server)
	}
}

func (r *reader) loseUpstream(source, domain, server, reason string) {
	r.skip(source, api.ImportUpstream, domain+" "+server, reason)
	r.lost = append(r.lost, lostUpstream{source: source, domain: domain, reason: server + ": " + reason})
}

// completeUpstreams applies what depends on all files.
func (r *reader) completeUpstreams() {
	for _, l := range r.lost {
		if all := r.upstreams[allDomains]; l.isDefault && all != nil {
			for _, server := range all.Servers {
				r.addServer(l.source, l.domain, server)
			}
		}
		if r.upstreams[l.domain] == nil {
			r.upstreams[l.domain] = &spec.DNSUpstream{Domain: l.domain}
			r.add(api.ForeignSetting{Source: l.source, Upstream: r.upstreams[l.domain], Note: l.reason})
		}
	}
	for i, s := range r.Settings {
		switch {
		case s.Upstream == nil:
		case r.ordered && len(s.Upstream.Servers) > 1:
			r.Settings[i].Note = "strict-order: nodenet would share the queries among " + strings.Join(s.Upstream.Servers, ", ")
			s.Upstream.Servers = nil
		case slices.ContainsFunc(s.Upstream.Servers, onLoopback):
			r.Settings[i].Note = "each node queries its own loopback address: run that resolver on every node"
		}
	}
}

func onLoopback(server string) bool {
	u, err := spec.ParseUpstream(server)
	return err == nil && u.Addr.IsLoopback()
}
