package explain

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	mdns "github.com/miekg/dns"

	"nodenet/api"
	"nodenet/dns/plugin/packed"
	"nodenet/spec"
)

// resolved is the answer for a name.
type resolved struct {
	name  string // the full name that has the addresses
	addrs []netip.Addr
	rcode string
	by    string // the client's setting that gave the addresses; empty: the cluster's DNS did
	// noIPv6 is why the IPv6 addresses of a name with IPv4 ones are not known; empty: they are.
	noIPv6 string
}

func (r *resolved) add(rr mdns.RR) {
	if len(r.addrs) == 0 { // the first name of an answer may be a guess from the search list, with a CNAME
		r.name = strings.TrimSuffix(rr.Header().Name, ".")
	}
	var a netip.Addr
	switch rr := rr.(type) {
	case *mdns.A:
		a, _ = netip.AddrFromSlice(rr.A)
	case *mdns.AAAA:
		a, _ = netip.AddrFromSlice(rr.AAAA)
	}
	if a.IsValid() && !slices.Contains(r.addrs, a.Unmap()) {
		r.addrs = append(r.addrs, a.Unmap())
	}
}

// setRcode notes the response code of the A query, and then that of the AAAA query.
func (r *resolved) setRcode(rcode string) {
	if len(r.addrs) == 0 {
		r.rcode = rcode
	} else if isServerFailure(rcode) {
		r.noIPv6 = rcode
	}
}

func isServerFailure(rcode string) bool { return rcode == "SERVFAIL" || rcode == "REFUSED" }

// resolve asks this node's DNS server as a client would, for both IP versions. No packet has to reach the server.
func (x *Explainer) resolve(ctx context.Context, name string, from netip.Addr) (r resolved, _ error) {
	for _, typ := range []string{"A", "AAAA"} {
		answer, err := x.Query(ctx, api.DNSQuery{Name: name, Type: typ, From: from})
		if err != nil {
			return r, err
		}
		r.setRcode(answer.Rcode)
		for _, text := range answer.Answer {
			if rr, err := mdns.NewRR(text); err == nil && rr != nil {
				r.add(rr)
			}
		}
	}
	return r, nil
}

// pastable returns a name for a suggested command. One from the query log may have any character.
func pastable(name string) string {
	if name = spec.PlainName(name); !packed.IsPlain(name) || strings.HasPrefix(name, "-") {
		return "NAME"
	}
	return name
}

func traceFix(name string) string {
	return "`nodectl dns trace " + pastable(name) + "` shows each step"
}

// blockedName explains a name that resolves to 0.0.0.0 or ::.
func (x *Explainer) blockedName(ctx context.Context, t *api.Trail, a netip.Addr) error {
	trace, err := x.TraceDNS(ctx, api.DNSQuery{Name: t.Target})
	if err != nil {
		return err
	}
	step := warn("name", traceFix(t.Target),
		"%s resolves to %s: an upstream or a local file blocks it", t.Target, a)
	for _, try := range trace.Tries {
		for _, s := range try.Steps {
			if s.Decision == "blocked" {
				step = fail("name", "`nodectl dns allow "+pastable(s.Name)+"` exempts it",
					"%s is blocked by %s", t.Target, s.Origin)
			}
		}
	}
	t.Addr, t.Summary, t.Steps = a, "a blocked name", append(t.Steps, step)
	return nil
}
