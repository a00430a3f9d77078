package dns01

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"time"

	"github.com/miekg/dns"
)

// tsigKey signs messages to a name server (RFC 8945).
type tsigKey struct{ algorithm, name, secret string }

var (
	// plainKey is ALGORITHM:NAME:SECRET, which Knot's `keymgr -t` prints as a comment.
	plainKey = regexp.MustCompile(`(?im)^[#\s]*(hmac-[\w-]+):([^:\s]+):(\S+)\s*$`)
	// The others are the parts of what BIND's tsig-keygen prints.
	bindName      = regexp.MustCompile(`(?m)^\s*key\s+"?([^"\s{]+)`)
	bindAlgorithm = regexp.MustCompile(`\balgorithm\s+"?([\w-]+)`)
	bindSecret    = regexp.MustCompile(`\bsecret\s+"([^"]+)"`)

	algorithms = []string{dns.HmacSHA1, dns.HmacSHA224, dns.HmacSHA256, dns.HmacSHA384, dns.HmacSHA512}
)

// readKey reads a key file. Its errors quote nothing of the content.
func readKey(file string) (k tsigKey, _ error) {
	st, err := os.Stat(file)
	switch {
	case err != nil:
		return k, fmt.Errorf("key: %w", err)
	case !st.Mode().IsRegular():
		return k, fmt.Errorf("key %s is not a file", file)
	case st.Mode()&0o007 != 0:
		return k, fmt.Errorf("key %s is open to all users: run `chmod 600` on it", file)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return k, fmt.Errorf("key: %w", err)
	}
	part := func(re *regexp.Regexp, n int) string {
		if m := re.FindSubmatch(text); m != nil {
			return string(m[n])
		}
		return ""
	}
	if k = (tsigKey{part(plainKey, 1), part(plainKey, 2), part(plainKey, 3)}); k.secret == "" {
		k = tsigKey{part(bindAlgorithm, 1), part(bindName, 1), part(bindSecret, 1)}
	}
	_, isName := dns.IsDomainName(k.name)
	if secret, err := base64.StdEncoding.DecodeString(k.secret); err != nil || len(secret) == 0 || !isName {
		return tsigKey{}, fmt.Errorf("key %s has no TSIG key: write the output of `tsig-keygen NAME` or "+
			"`keymgr -t NAME` there, or a line hmac-sha256:NAME:SECRET", file)
	}
	k.algorithm, k.name = dns.CanonicalName(k.algorithm), dns.CanonicalName(k.name)
	if !slices.Contains(algorithms, k.algorithm) {
		return tsigKey{}, fmt.Errorf("key %s has an algorithm that is not supported: make one with hmac-sha256", file)
	}
	return k, nil
}

const (
	// answerWait is how long a name server has for an answer.
	answerWait = 10 * time.Second
	// recordTTL is short, so that no cache has the last order's value at the next.
	recordTTL = 30
	// fudge is the seconds by which the clocks may differ (RFC 8945 section 10).
	fudge = 300
)

// withPort returns host:port.
func (d *Domain) withPort(server string) string {
	if _, _, err := net.SplitHostPort(server); err == nil {
		return server
	}
	return net.JoinHostPort(server, d.port)
}

// exchange sends a signed message to the server. Questions are signed too, because a server with several views
// chooses one by the key.
func (d *Domain) exchange(ctx context.Context, m *dns.Msg) (*dns.Msg, error) {
	key, err := readKey(d.Key)
	if err != nil {
		return nil, err
	}
	client := dns.Client{Net: "tcp", Timeout: answerWait, TsigSecret: map[string]string{key.name: key.secret},
		Dialer: &net.Dialer{Timeout: answerWait, Resolver: d.resolver}}
	m.SetTsig(key.name, key.algorithm, fudge, time.Now().Unix())
	answer, _, err := client.ExchangeContext(ctx, m, d.withPort(d.Server))
	if answer != nil && answer.IsTsig() != nil {
		switch code := int(answer.IsTsig().Error); code {
		case dns.RcodeBadTime:
			return nil, errors.New("the server answers BADTIME: set its clock and this node's")
		case dns.RcodeBadKey, dns.RcodeBadSig:
			return nil, fmt.Errorf("the server answers %s: it needs the key of %s, and a rule that allows its updates",
				dns.RcodeToString[code], d.Key)
		}
	}
	if answer != nil && answer.Rcode == dns.RcodeYXRrset {
		return nil, errors.New("the name is a CNAME: write its target as `alias` in the acme_dns block")
	}
	if answer != nil && answer.Rcode != dns.RcodeSuccess && answer.Rcode != dns.RcodeNameError {
		return nil, fmt.Errorf("the server answers %s: it must be the zone's primary, and allow this key to update "+
			"TXT records", dns.RcodeToString[answer.Rcode])
	}
	return answer, err
}

// zoneOf asks the server for the zone that a name is in.
func (d *Domain) zoneOf(ctx context.Context, name string) (string, error) {
	for _, i := range dns.Split(name) {
		answer, err := d.exchange(ctx, new(dns.Msg).SetQuestion(name[i:], dns.TypeSOA))
		if err != nil {
			return "", err
		}
		// After a CNAME, the answer may be about another zone.
		if len(answer.Answer) > 0 && answer.Answer[0].Header().Rrtype != dns.TypeSOA {
			continue
		}
		for _, rr := range slices.Concat(answer.Answer, answer.Ns) {
			if soa, ok := rr.(*dns.SOA); ok && dns.IsSubDomain(soa.Hdr.Name, name) {
				return soa.Hdr.Name, nil
			}
		}
	}
	return "", errors.New("the server has no zone for this name")
}

// update adds or removes one value (RFC 2136 sections 2.5.1 and 2.5.4).
func (d *Domain) update(ctx context.Context, do action, name, value string) error {
	zone, err := d.zoneOf(ctx, name)
	if err != nil {
		return err
	}
	m := new(dns.Msg).SetUpdate(zone)
	record := []dns.RR{&dns.TXT{Txt: []string{value},
		Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeTXT, Class: dns.ClassINET, Ttl: recordTTL}}}
	if do == present {
		// Beside a CNAME, the server would ignore the record and report success (section 3.4.2.2).
		m.RRsetNotUsed([]dns.RR{&dns.CNAME{Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeCNAME}}})
		m.Insert(record)
	} else {
		m.Remove(record)
	}
	_, err = d.exchange(ctx, m)
	return err
}
