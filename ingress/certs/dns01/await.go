package dns01

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"nodenet/internal/base/backoff"
	"nodenet/spec/word"
)

// Await returns once all name servers have a value, because the authority may ask any of them. After Patience its
// error names those that do not.
func (d *Domain) Await(ctx context.Context, host, value string) error {
	ctx, cancel := context.WithTimeout(ctx, d.Patience())
	defer cancel()
	name, waiting := d.recordName(host), slices.Clone(d.Check)
	for {
		if len(waiting) == 0 {
			waiting = d.nameServers(ctx, name)
		}
		if len(waiting) > 0 {
			waiting = slices.DeleteFunc(waiting, func(server string) bool { return d.has(ctx, server, name, value) })
			if len(waiting) == 0 {
				return nil
			}
		}
		if !backoff.Sleep(ctx, d.every) {
			break
		}
	}
	if len(waiting) == 0 {
		return fmt.Errorf("no name servers were found for %s: name them with `check`", name)
	}
	return fmt.Errorf("after %s the record was not seen at %s", word.Short(d.Patience()), word.List(waiting, 5))
}

// nameServers returns those of the zone that a name is in; none: they are not known.
func (d *Domain) nameServers(ctx context.Context, name string) (servers []string) {
	if d.Server != "" { // it knows the public ones, even if this host's resolver has an internal zone
		zone, err := d.zoneOf(ctx, name)
		if err != nil {
			return nil
		}
		answer, err := d.exchange(ctx, new(dns.Msg).SetQuestion(zone, dns.TypeNS))
		if err != nil {
			return nil
		}
		for _, rr := range answer.Answer {
			if ns, ok := rr.(*dns.NS); ok {
				servers = append(servers, ns.Ns)
			}
		}
		return servers
	}
	labels := dns.Split(name)
	for _, i := range labels[:len(labels)-1] { // without the top-level domain
		found, _ := d.resolver.LookupNS(ctx, name[i:]) // most names have none
		for _, ns := range found {
			servers = append(servers, ns.Host)
		}
		if len(servers) > 0 {
			break
		}
	}
	return servers
}

// has reports whether a name server answers with a value.
func (d *Domain) has(ctx context.Context, server, name, value string) bool {
	// With TCP, the dialer tries all addresses of the server.
	for _, network := range []string{"udp", "tcp"} {
		client := dns.Client{Net: network, Timeout: answerWait / 4,
			Dialer: &net.Dialer{Timeout: answerWait / 4, Resolver: d.resolver}}
		answer, _, err := client.ExchangeContext(ctx, new(dns.Msg).SetQuestion(name, dns.TypeTXT), d.withPort(server))
		if err == nil && !answer.Truncated {
			return slices.ContainsFunc(answer.Answer, func(rr dns.RR) bool {
				txt, ok := rr.(*dns.TXT)
				return ok && strings.Join(txt.Txt, "") == value
			})
		}
	}
	return false
}
