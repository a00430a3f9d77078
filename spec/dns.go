package spec

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"time"

	"nodenet/spec/word"
)

// DNSSettings are the DNS objects of the whole cluster.
type DNSSettings struct {
	Upstreams  []DNSUpstream `json:"upstreams,omitempty"`
	Groups     []ClientGroup `json:"groups,omitempty"`
	Blocklists []Blocklist   `json:"blocklists,omitempty"`
	Rules      []DNSRule     `json:"rules,omitempty"`
	QueryLogs  []QueryLog    `json:"queryLogs,omitempty"` // one, or none if the log is off
	Options    []DNSOptions  `json:"options,omitempty"`   // one, or none for the defaults
}

// DNSObject is a pointer to an element of DNSSettings.
type DNSObject[T any] interface {
	*T
	Key() string
	// Complete fills in defaults and normalizes valid values. It changes no list in place.
	Complete()
	Validate() error
}

// DNSUpstream names the servers to which the queries for a domain are forwarded.
type DNSUpstream struct {
	// Domain is a name in the form of Name.Name, a prefix for its reverse zones, or "." for all other queries.
	Domain    string       `json:"domain" cbor:"1,keyasint"`
	Servers   []string     `json:"servers" cbor:"2,keyasint"` // see ParseUpstream
	Bootstrap []netip.Addr `json:"bootstrap,omitempty" cbor:"3,keyasint,omitempty"`
}

// maxServers is the limit of the directive `forward`.
const maxServers = 15

// DNSUpstreamSettings are the directives of a dns_upstream block.
var DNSUpstreamSettings = []Setting[DNSUpstream]{
	Each("server", "SERVER...", "an address, a host name, tls://HOST or https://HOST/PATH",
		func(u *DNSUpstream) *[]string { return &u.Servers }, parseServer).
		WithTypos(func(string) error { return nil }). // a URI template has braces
		WithSecret(Secret[DNSUpstream]{Text: HideUpstream, Value: func(u *DNSUpstream, mask Mask) {
			u.Servers = slices.Clone(u.Servers)
			for i, s := range u.Servers {
				u.Servers[i] = HideUpstream(s, mask)
			}
		}}),
	Each("bootstrap", "ADDRESS...", "plain DNS servers that resolve the host names of the upstreams",
		func(u *DNSUpstream) *[]netip.Addr { return &u.Bootstrap }, word.Addr),
}

func parseServer(s string) (string, error) {
	u, err := ParseUpstream(s)
	if err == nil && (u.Addr.IsUnspecified() || u.Addr.IsMulticast()) {
		err = fmt.Errorf("%s: no server can have this address", u)
	}
	return s, err
}

// Key returns the record key.
func (u *DNSUpstream) Key() string { return u.Domain }

// Complete implements DNSObject.
func (u *DNSUpstream) Complete() { u.Domain = normal(cmp.Or(u.Domain, "."), parseForwarded) }

func parseForwarded(s string) (string, error) {
	if _, err := netip.ParseAddr(s); err == nil || strings.Contains(s, "/") {
		p, err := word.AnyPrefix(s)
		return p.String(), err
	}
	if s == "." {
		return s, nil
	}
	return parseSubtree(s)
}

// Validate returns what is wrong with a complete upstream, or nil.
func (u *DNSUpstream) Validate() error {
	if _, err := parseForwarded(u.Domain); err != nil {
		return fmt.Errorf("domain %w", err)
	}
	if len(u.Servers) == 0 || len(u.Servers) > maxServers || len(u.Bootstrap) > maxServers {
		return fmt.Errorf("write 1 to %d servers, and at most as many bootstrap addresses", maxServers)
	}
	err := validateDNS(u, DNSUpstreamSettings)
	named := func(s string) bool { server, _ := ParseUpstream(s); return server.Host != "" }
	if err == nil && len(u.Bootstrap) > 0 && !slices.ContainsFunc(u.Servers, named) {
		return errors.New("bootstrap: no server has a host name to resolve, remove it")
	}
	return err
}

// QueryLog turns on the query log of all nodes.
type QueryLog struct {
	Keep Duration `json:"keep" cbor:"1,keyasint"` // Complete makes zero a day
}

const aDay = Duration(24 * time.Hour)

// QueryLogSettings are the directives of a dns_log block.
var QueryLogSettings = []Setting[QueryLog]{
	One("keep", "DURATION", "how long queries stay in the log (default 24h)",
		func(l *QueryLog) *Duration { return &l.Keep }, upToDays(7)),
}

// Key returns the record key.
func (*QueryLog) Key() string { return "on" }

// Complete implements DNSObject.
func (l *QueryLog) Complete() { l.Keep = cmp.Or(l.Keep, aDay) }

// Validate returns what is wrong with a complete setting, or nil.
func (l *QueryLog) Validate() error { return validateDNS(l, QueryLogSettings) }

// validateDNS checks an object's settings, and that it is complete: readers compare its words byte by byte.
func validateDNS[T any, P DNSObject[T]](x P, settings []Setting[T]) error {
	var f faults
	checkSettings(x, settings, &f)
	complete := P(new(*x))
	complete.Complete()
	if len(f) == 0 && (complete.Key() != x.Key() || !reflect.DeepEqual(Print(x, settings), Print(complete, settings))) {
		return errors.New("not in normal form: a default is missing, a list is unsorted or a name has capitals")
	}
	return f.join()
}

// normal returns what parse makes of a word. It keeps an invalid one for the error of Validate.
func normal(s string, parse func(string) (string, error)) string {
	if parsed, err := parse(s); err == nil {
		return parsed
	}
	return s
}

// normalSet returns normal words, sorted and each once.
func normalSet(words []string, parse func(string) (string, error)) (set []string) {
	for _, w := range words {
		set = append(set, normal(w, parse))
	}
	slices.Sort(set)
	return slices.Compact(set)
}

// parseSubtree parses a domain that includes its subdomains, so a wildcard before it adds nothing. Names in use have
// underscores and hyphens where host names may not.
func parseSubtree(s string) (string, error) {
	name := PlainName(strings.TrimPrefix(s, "*."))
	valid := len(name) <= 253 && strings.Trim(name, "0123456789.") != ""
	for label := range strings.SplitSeq(name, ".") {
		valid = valid && word.IsLabel(strings.ReplaceAll(strings.ReplaceAll(label, "_", "x"), "-", "x"))
	}
	if !valid {
		return "", fmt.Errorf("%q: not a domain name, write one like example.com, which includes its subdomains", s)
	}
	return name, nil
}
