package forward

import (
	"context"
	"crypto/x509"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
)

// With a wrong clock no certificate is valid, and without DNS no NTP client can set the clock. Two things break that
// circle, and neither accepts a certificate that fails a check:
//
//   - connect verifies by a later time that the node knows to have passed, see plugin.Env.LatestTime.
//   - While certificates still fail by their dates, the names of time servers are resolved by plain DNS. NTP itself
//     is as open to forgery as that.

// isOutOfDate reports whether a certificate has failed as expired or not yet valid.
func isOutOfDate(err error) bool {
	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	return ok && invalid.Reason == x509.Expired
}

// timeZones have the default servers of distributions and routers.
var timeZones = plugin.Zones{"ntp.org.", "ntp.ubuntu.com.", "ntp-bootstrap.ubuntu.com.", "time.cloudflare.com.",
	"time.google.com."}

// timeFiles name the host's own time servers.
var timeFiles = []string{
	"/etc/systemd/timesyncd.conf", "/etc/systemd/timesyncd.conf.d/*.conf", "/etc/chrony.conf", "/etc/chrony/chrony.conf",
	"/etc/chrony/conf.d/*.conf", "/etc/chrony/sources.d/*.sources", "/etc/ntp.conf", "/etc/ntpsec/ntp.conf",
}

// timeServers returns the fully qualified names in the settings of timesyncd, chrony and ntpd.
func timeServers(globs []string) (names []string) {
	for _, glob := range globs {
		files, _ := filepath.Glob(glob) // the patterns are valid
		for _, file := range files {
			text, _ := os.ReadFile(file) // an unreadable one names none
			for line := range strings.Lines(strings.ToLower(string(text))) {
				words := strings.Fields(strings.Replace(line, "=", " ", 1))
				switch {
				case len(words) < 2:
				case words[0] == "ntp", words[0] == "fallbackntp":
					names = append(names, words[1:]...)
				case words[0] == "server", words[0] == "pool":
					names = append(names, words[1])
				}
			}
		}
	}
	for i := range names {
		names[i] = wire.Fqdn(names[i])
	}
	return names
}

// timeServerAddrs resolves the name of a time server after all upstreams have failed. Nil: the failure stands.
func (f *Forward) timeServerAddrs(ctx context.Context, q *plugin.Query, failed []*upstream) *wire.Msg {
	var servers []netip.AddrPort
	outOfDate := false
	for _, u := range failed {
		if !u.outOfDate.Load() {
			continue
		}
		outOfDate = true
		if at := netip.AddrPortFrom(u.addr.Addr(), f.host.port); !f.isOwn(at) {
			servers = append(servers, at) // public resolvers serve both
		}
	}
	if !outOfDate || q.Type != wire.TypeA && q.Type != wire.TypeAAAA {
		return nil
	}
	if timeZones.Match(q.Name) == "" && !slices.Contains(f.timeServers(), q.Name) {
		return nil
	}
	// One lookup at a time: a router among the bootstrap servers may send it back.
	key := queryKey{name: q.Name, qtype: q.Type}
	if _, running := f.timeLookups.LoadOrStore(key, true); running {
		return nil
	}
	defer f.timeLookups.Delete(key)
	name := strings.TrimSuffix(q.Name, ".")
	found := f.lookupAny(ctx, append(servers, f.bootstrapFor(&host{name: name})...), name, q.Type)
	if found.err != nil {
		return nil
	}
	q.Own = true // not for the cache
	q.Explain(wire.ExtendedErrorCodeOther, "resolved without TLS, because the clock may be wrong")
	m := new(wire.Msg)
	for _, a := range found.addrs {
		m.Answer = append(m.Answer, plugin.Address(q.Name, a, timeServerTTL))
	}
	return m
}

const timeServerTTL = 30 // seconds
