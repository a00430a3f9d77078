package names

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"strings"
	"time"

	mdns "github.com/miekg/dns"

	"nodenet/api"
	"nodenet/dns"
	"nodenet/dns/precedence"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Query asks the node's own DNS server.
func (c *Names) Query(ctx context.Context, q api.DNSQuery) (*api.DNSAnswer, error) {
	a := &api.DNSAnswer{Server: c.Config.ServiceRange.DNS.String()}
	err := c.ask(ctx, q, func(_ string, r *mdns.Msg, took spec.Duration, _ *dns.Trace) {
		a.Took += took
		a.Rcode, a.Flags = mdns.RcodeToString[r.Rcode], nil
		a.Answer, a.Authority, a.Additional = rrText(r.Answer), rrText(r.Ns), rrText(r.Extra)
		for _, f := range []struct {
			set  bool
			name string
		}{{r.Response, "qr"}, {r.Authoritative, "aa"}, {r.Truncated, "tc"}, {r.RecursionDesired, "rd"},
			{r.RecursionAvailable, "ra"}} {
			if f.set {
				a.Flags = append(a.Flags, f.name)
			}
		}
	})
	return a, err
}

// ask sends a query through the chain that a packet from the client would take. It
// tries the names that the client's resolver would try, until one has records, and
// calls each with the answers.
func (c *Names) ask(ctx context.Context, q api.DNSQuery,
	each func(name string, r *mdns.Msg, took spec.Duration, trace *dns.Trace)) error {
	if _, ok := mdns.IsDomainName(mdns.Fqdn(q.Name)); !ok || q.Name == "" {
		return api.Invalid("dns query: %q is not a domain name", q.Name)
	}
	typ, ok := mdns.StringToType[questionType(q)]
	if !ok {
		return api.Invalid("dns query: %q is not a record type", q.Type)
	}
	from := q.From
	if !from.IsValid() {
		from = c.Advertise()
	}
	for _, name := range c.searchNames(q) {
		trace, start := new(dns.Trace), time.Now()
		r, err := c.DNS.Query(ctx, new(mdns.Msg).SetQuestion(name, typ), netip.AddrPortFrom(from, 0), q.TCP, trace)
		if err != nil {
			return fmt.Errorf("dns query %s: %w", name, err)
		}
		each(name, r, spec.Duration(time.Since(start).Round(time.Microsecond)), trace)
		if r.Rcode == mdns.RcodeSuccess && len(r.Answer) > 0 ||
			name == mdns.Fqdn(q.Name) && r.Rcode != mdns.RcodeNameError { // a later NXDOMAIN would hide this response
			break
		}
	}
	return nil
}

func questionType(q api.DNSQuery) string { return strings.ToUpper(cmp.Or(q.Type, "A")) }

// searchNames lists the names that a client's resolver would try in turn: with
// fewer dots than ndots its search list comes first (resolv.conf(5)). Without a client,
// and for a name with a final dot, that is the name alone.
func (c *Names) searchNames(q api.DNSQuery) []string {
	full := mdns.Fqdn(q.Name)
	if strings.HasSuffix(q.Name, ".") || !q.From.IsValid() {
		return []string{full}
	}
	search, ndots := c.searchList(q.From)
	var names []string
	for _, s := range search {
		if name := full + mdns.Fqdn(s); len(name) < 255 {
			names = append(names, name)
		}
	}
	if strings.Count(q.Name, ".") >= ndots {
		return append([]string{full}, names...)
	}
	return append(names, full)
}

// searchList returns what a client has in its resolv.conf. DHCP has no option for ndots.
func (c *Names) searchList(client netip.Addr) (search []string, ndots int) {
	v := c.Store.Snapshot().View()
	at := v.EndpointsAt(client)
	if len(at) == 0 {
		return nil, 1
	}
	e := at[0]
	if e.Kind == state.EndpointDocker { // Docker writes its resolv.conf
		return precedence.ClientOf(v, e).Search, 0
	}
	search = dns.WorkloadConfig(dns.ClusterZone(c.Config.Servers), e.Namespace, netip.Addr{}).Search
	if !e.Lease && !e.Leases() {
		return search, workloadNdots
	}
	if z := v.LeaseZone(e.Network); z != nil && z.Domain != "" {
		search = []string{z.Domain}
	}
	return search, 1
}

// workloadNdots is the option ndots in a workload's resolv.conf.
const workloadNdots = 5

func rrText(rrs []mdns.RR) []string {
	out := []string{}
	for _, rr := range rrs {
		if rr.Header().Rrtype != mdns.TypeOPT {
			out = append(out, rr.String())
		}
	}
	return out
}
