package certs

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"nodenet/api"
	"nodenet/config/usertext/pemfile"
	"nodenet/internal/base/filestamp"
	"nodenet/internal/state"
	"nodenet/spec"
)

// pair is a certificate that was read from files.
type pair struct {
	cert    *tls.Certificate   // nil: none could be read yet
	stamps  [2]filestamp.Stamp // of the files that cert is from
	err     error              // of the last attempt
	skipped error              // damaged blocks, without which cert is used
}

func filesOf(r *spec.IngressRoute) [2]string { return [2]string{r.Certificate, r.CertificateKey} }

// read returns the pair as the files have it now. A new one that cannot be read leaves the old one in use.
func (p pair) read(files [2]string) pair {
	var stamps [2]filestamp.Stamp
	for i, f := range files {
		info, err := os.Stat(f)
		if p.err = err; err != nil {
			return p
		}
		stamps[i] = filestamp.From(info)
	}
	if p.cert != nil && stamps == p.stamps {
		return p
	}
	cert, err := pemfile.LoadPair(files[0], files[1])
	if p.err = err; err == nil {
		p = pair{cert: &cert.Certificate, stamps: stamps, skipped: cert.Skipped}
	}
	return p
}

// fault returns why clients of a host name would not accept the pair, or nil.
func (p pair) fault(host string, now time.Time) error {
	switch {
	case errors.Is(p.err, fs.ErrNotExist):
		return fmt.Errorf("%w: this node needs both files, in PEM", p.err)
	case p.err != nil:
		return p.err
	case now.After(p.cert.Leaf.NotAfter):
		return fmt.Errorf("expired on %s: replace the files", p.cert.Leaf.NotAfter.UTC().Format(time.DateOnly))
	case host == "" || p.cert.Leaf.VerifyHostname(host) == nil:
		return p.skipped
	case len(p.cert.Leaf.DNSNames) == 0:
		return fmt.Errorf("has no DNS name as subjectAltName, and clients ignore its common name %q: issue it again "+
			"with subjectAltName=DNS:%s", p.cert.Leaf.Subject.CommonName, host)
	}
	return fmt.Errorf("is for %v, not for %s: name other files in the route", p.cert.Leaf.DNSNames, host)
}

// CheckFiles returns the fault that the status would show for the certificate files of a route, or nil.
func CheckFiles(r *spec.IngressRoute, now time.Time) error {
	if r.CertificateKey == "" {
		return nil
	}
	if err := (pair{}).read(filesOf(r)).fault(r.Host, now); err != nil {
		return fmt.Errorf("certificate %s: %w", r.Certificate, err)
	}
	return nil
}

// file returns the certificate from a route's files, or nil if they have none.
func (c *Certs) file(r *spec.IngressRoute) *tls.Certificate {
	c.mu.Lock()
	p, known := c.files[filesOf(r)]
	c.mu.Unlock()
	if !known { // the client is faster than update
		p = p.read(filesOf(r))
	}
	return p.cert
}

// updateFiles reads the files of all routes if they have changed, and returns their faults.
func (c *Certs) updateFiles(v *state.View) (faults []api.Problem) {
	now := map[[2]string]pair{}
	for _, r := range v.Ingress {
		if r.CertificateKey == "" || c.HTTPS == 0 {
			continue
		}
		p, known := now[filesOf(r)]
		if !known {
			p = c.files[filesOf(r)].read(filesOf(r)) // only update writes c.files
			now[filesOf(r)] = p
		}
		if err := p.fault(r.Host, c.Now()); err != nil {
			code := notValid
			if errors.Is(err, p.skipped) || p.err != nil && valid(p.cert, c.Now()) {
				code = notRenewed
			}
			faults = append(faults, code.Problem(r.Host, fmt.Sprintf("certificate %s: %v", r.Certificate, err), ""))
		} else if end := ending(p.cert.Leaf, c.Now()); end != "" {
			faults = append(faults, notRenewed.Problem(r.Host,
				fmt.Sprintf("certificate %s: %s: replace the files", r.Certificate, end), ""))
		}
	}
	for _, f := range c.formerList() {
		if _, known := now[filesOf(f.Route)]; !known && f.Route.CertificateKey != "" && c.HTTPS != 0 {
			now[filesOf(f.Route)] = c.files[filesOf(f.Route)].read(filesOf(f.Route))
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.files = now
	return faults
}
