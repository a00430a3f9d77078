package certs

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Accounts, certificates and challenges are stored under the names of caddyserver/certmagic, which release 36ac6160
// reads and writes:
//
//	acme/acme/AUTHORITY/users/default/default.key, .json
//	acme/acme/AUTHORITY/challenge_tokens/HOST.json
//	acme/certificates/AUTHORITY/HOST/HOST.crt, .key, .json
const (
	acmePrefix      = "acme/"
	challengeTokens = "/challenge_tokens/"
)

const letsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

func (c *Certs) directory() string { return cmp.Or(c.Directory, letsEncrypt) }

var (
	spelling  = strings.NewReplacer(" ", "_", "+", "_plus_", "*", "wildcard_", ":", "-", "..", "")
	notInName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`[^\w@.-]`) })
)

// namePart spells a host name or an authority as a part of a value's name.
func namePart(s string) string {
	return notInName().ReplaceAllString(spelling.Replace(strings.ToLower(s)), "")
}

// issuerName stands for the authority in the names of values.
func (c *Certs) issuerName() string {
	u, err := url.Parse(c.directory())
	if err != nil {
		return namePart(c.directory())
	}
	below := strings.Trim(strings.NewReplacer("/", "-", `\`, "-").Replace(u.Path), "-")
	return namePart(strings.TrimSuffix(u.Host+"-"+below, "-"))
}

// accountName and siteName are the names of values without their extensions.
func (c *Certs) accountName() string {
	return acmePrefix + "acme/" + c.issuerName() + "/users/default/default"
}

func (c *Certs) siteName(host string) string {
	return acmePrefix + path.Join("certificates", c.issuerName(), namePart(host), namePart(host))
}

func (c *Certs) challengeName(host string) string {
	return acmePrefix + "acme/" + c.issuerName() + challengeTokens + namePart(host) + ".json"
}

// publicHosts are the host names whose certificate comes from a public authority.
func (c *Certs) publicHosts(v *state.View) []string {
	shared := c.sharedNames(v)
	hosts := slices.Clone(shared)
	for _, r := range v.Ingress {
		switch {
		case r.Certificate != spec.CertificateACME:
		case r.Source == spec.FromLabel:
			hosts = append(hosts, c.servingAmong(shared, r.Host))
		default:
			hosts = append(hosts, r.Host)
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// servingName returns the name whose certificate serves a host name with `certificate acme`.
func (c *Certs) servingName(host string) string {
	if cert, _ := c.publicOf(host); valid(cert, c.Now()) {
		return host
	}
	return c.servingAmong(c.sharedNames(c.Store.Snapshot().View()), host)
}

// servingAmong prefers a shared wildcard, as Traefik does: an order would publish the host name in Certificate
// Transparency logs. A host name that has a valid certificate keeps it.
func (c *Certs) servingAmong(shared []string, host string) string {
	name := sharedFor(shared, host)
	if name == "" {
		return host
	}
	if cert, _ := c.publicOf(host); valid(cert, c.Now()) {
		return host
	}
	return name
}

// public is a certificate of a public authority, with the texts that it was read from.
type public struct {
	*tls.Certificate
	cert, key []byte
}

// readPublic puts the certificates of public authorities together, by the name of their value. Their parts come one
// after the other: until they fit, the former one stays. Each node does this at every change,
// so those that are still the same are not read again.
func readPublic(values map[string][]byte, was map[string]public) map[string]public {
	out := map[string]public{}
	for name, cert := range values {
		base, ok := strings.CutSuffix(name, ".crt")
		if !ok {
			continue
		}
		p, key := was[name], values[base+".key"]
		if !bytes.Equal(p.cert, cert) || !bytes.Equal(p.key, key) {
			if pair, err := tls.X509KeyPair(cert, key); err == nil {
				p = public{&pair, cert, key}
			}
		}
		if p.Certificate != nil {
			out[name] = p
		}
	}
	return out
}

// publicOf returns the certificate for a host name, or nil. It is current if it comes from the authority of
// Directory. That of a former authority serves until then.
func (c *Certs) publicOf(host string) (cert *tls.Certificate, current bool) {
	own := c.siteName(host) + ".crt"
	c.mu.Lock()
	defer c.mu.Unlock()
	if p, ok := c.public[own]; ok {
		return p.Certificate, true
	}
	for name, p := range c.public {
		if path.Base(name) == path.Base(own) && (cert == nil || p.Leaf.NotAfter.After(cert.Leaf.NotAfter)) {
			cert = p.Certificate
		}
	}
	return cert, false
}
