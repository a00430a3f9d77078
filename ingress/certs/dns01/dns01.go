// Package dns01 writes the TXT records by which a public authority checks a host name (RFC 8555 section 8.4): by
// Cloudflare's API, by updates to a name server, or by a program of the operator. Credentials are read from their files
// for each use, and appear in no error.
package dns01

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"github.com/miekg/dns"

	"nodenet/config"
	"nodenet/internal/base/program"
)

// Domain writes the records for the names of one `acme_dns` block. It is safe for concurrent use.
type Domain struct {
	config.ACMEDNS
	Transport http.RoundTripper // to the provider's API; nil: the default one
	Spread    time.Duration     // that a record needs after Await has seen it, to reach all sites of an anycast provider

	output    string        // file for what the program prints
	resolver  *net.Resolver // finds name servers
	port      string        // of name servers that are named without one
	every     time.Duration // pause between questions to them
	usualWait time.Duration // for them, without `wait` and unless the record is spreading
}

// Domains are those of a node.
type Domains []*Domain

// New returns the domains of a Nodefile.
func New(blocks []config.ACMEDNS, stateDir string) (all Domains) {
	for _, b := range blocks {
		d := &Domain{ACMEDNS: b, output: filepath.Join(stateDir, "acme-dns-"+b.Domain+".log"),
			resolver: net.DefaultResolver, port: "53", every: time.Second, usualWait: config.DefaultACMEWait}
		if b.Cloudflare != "" {
			d.Spread = cloudflareSpread
		}
		all = append(all, d)
	}
	return all
}

// Covers reports whether a host name, perhaps a wildcard, is a domain or below it.
func Covers(domain, host string) bool { return host == domain || strings.HasSuffix(host, "."+domain) }

// For returns the longest domain that covers a host name, or nil.
func (all Domains) For(host string) (best *Domain) {
	for _, d := range all {
		if Covers(d.Domain, host) && (best == nil || len(d.Domain) > len(best.Domain)) {
			best = d
		}
	}
	return best
}

// Names lists the domains.
func (all Domains) Names() (names []string) {
	for _, d := range all {
		names = append(names, d.Domain)
	}
	return names
}

// Faults are the files that the next order could not use, which may be weeks away.
func (all Domains) Faults() (faults []string) {
	for _, d := range all {
		if err := d.CheckFiles(); err != nil {
			faults = append(faults, err.Error())
		}
	}
	return faults
}

// CheckFiles returns what is wrong with the token, the key or the program, or nil.
func (d *Domain) CheckFiles() (err error) {
	switch {
	case d.Cloudflare != "":
		_, err = readToken(d.Cloudflare)
	case d.Program != "":
		err = program.Check(d.Program)
	default:
		_, err = readKey(d.Key)
	}
	if err != nil {
		return fmt.Errorf("acme_dns %s: %w", d.Domain, err)
	}
	return nil
}

// Setup is a text that changes with the settings. It is empty for a nil Domain.
func (d *Domain) Setup() string {
	if d == nil {
		return ""
	}
	return fmt.Sprint(d.ACMEDNS)
}

// Patience is how long Await waits at most. It is zero for a nil Domain.
func (d *Domain) Patience() time.Duration {
	if d == nil {
		return 0
	}
	return cmp.Or(time.Duration(d.Wait), lagWait) + d.Spread
}

// ChallengeName is the full name that the CA queries for a host name.
func ChallengeName(host string) string {
	return "_acme-challenge." + strings.TrimPrefix(host, "*.") + "."
}

// RecordName is the full name of the record for a host name. A CNAME there is only followed by `alias`: in a zone
// with a wildcard CNAME, every name seems to have one.
func (d *Domain) RecordName(host string) string {
	return dns.Fqdn(cmp.Or(d.Alias, ChallengeName(host)))
}

// Add adds a value to the record for a host name. Other values stay: a name and its wildcard share the record.
func (d *Domain) Add(ctx context.Context, host, value string) error {
	return d.change(ctx, present, d.RecordName(host), value)
}

// Remove removes a value from the record for a host name.
func (d *Domain) Remove(ctx context.Context, host, value string) error {
	return d.change(ctx, cleanup, d.RecordName(host), value)
}

// action is what happens to a value, and the program's first argument.
type action string

const (
	present action = "present"
	cleanup action = "cleanup"
)

func (d *Domain) change(ctx context.Context, do action, name, value string) error {
	if d.Cloudflare != "" {
		return d.callCloudflare(ctx, do, name, value)
	}
	if d.Program != "" {
		return d.run(ctx, do, name, value)
	}
	if err := d.update(ctx, do, name, value); err != nil {
		return fmt.Errorf("update %s at %s: %w", strings.TrimSuffix(name, "."), d.Server, err)
	}
	return nil
}
