package certs

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Each node looks at the certificates by itself, so that a fault shows even if the node that orders reports none.
const (
	// A certificate is a fault when a sixth of its life is left, but not before its last two weeks.
	warnAt     = 6
	warnBefore = 14 * 24 * time.Hour
	// authorityWarning leaves time to install the next authority on all clients.
	authorityWarning = 90 * 24 * time.Hour
	// overdue is how long a certificate may wait for its order.
	overdue = 10 * time.Minute
)

var (
	notValid   = health.Failure("certificate-invalid")
	notRenewed = health.Warning("certificate-renewal")
)

// valid reports whether there is a certificate that has not expired.
func valid(cert *tls.Certificate, now time.Time) bool {
	return cert != nil && !now.After(cert.Leaf.NotAfter)
}

// ending says when a certificate expires, if that is soon or past.
func ending(cert *x509.Certificate, now time.Time) string {
	at := cert.NotAfter.UTC().Format("2006-01-02 15:04 UTC")
	switch left := cert.NotAfter.Sub(now); {
	case left < 0:
		return "expired on " + at
	case left < min(lifeOf(cert)/warnAt, warnBefore):
		return "expires on " + at
	}
	return ""
}

// authorityFaults reports the end of the cluster's own authority.
func (c *Certs) authorityFaults() []api.Problem {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.authority == nil || c.authority.cert.NotAfter.Sub(c.Now()) > authorityWarning {
		return nil
	}
	code := notRenewed
	if c.Now().After(c.authority.cert.NotAfter) {
		code = notValid
	}
	return []api.Problem{code.Problem("CA", "the cluster's CA is valid until "+
		c.authority.cert.NotAfter.UTC().Format(time.DateOnly)+
		": create a new one with `nodectl ingress ca --new`, and install it on the clients", "")}
}

// publicFaults returns why certificates of a public authority are missing, or not renewed.
func (c *Certs) publicFaults(v *state.View, values map[string][]byte) (faults []api.Problem) {
	hosts, was := c.publicHosts(v), c.dueSince
	if c.dueSince = map[string]time.Time{}; len(hosts) == 0 {
		return nil
	}
	all, now := orderersOf(v, values), c.Now()
	for _, host := range hosts {
		end, code := "", notValid
		if cert, _ := c.publicOf(host); cert != nil {
			if end = ending(cert.Leaf, now); valid(cert, now) {
				code = notRenewed
			}
		}
		h := c.historyOf(values, host)
		if !c.due(host, &h) {
			if end != "" {
				faults = append(faults, code.Problem(host,
					fmt.Sprintf("certificate for %s: %s, although it is new: check the clocks", host, end), ""))
			}
			continue
		}
		if c.dueSince[host] = was[host]; was[host].IsZero() || now.Before(h.backoffEnd()) {
			c.dueSince[host] = now
		}
		var fault string
		switch orderer := v.NodeByID(all.of(host)); {
		case orderer == nil:
			fault = fmt.Sprintf("certificate for %s: %s", host, all.whyNone(host))
		case h.Failure.Count > 0:
			fault = h.fault(host)
		case values[failedPrefix+host] != nil:
			fault = string(values[failedPrefix+host])
		case now.Before(h.backoffEnd()):
			fault = fmt.Sprintf("certificate for %s: the CA's limit of failed validations is reached: next try at %s UTC",
				host, h.next().UTC().Format(time.DateTime))
		case end == "" && now.Sub(c.dueSince[host]) < overdue:
			continue
		case now.Before(h.cached):
			fault = fmt.Sprintf("certificate for %s: the CA may have its TXT record cached from an earlier order: next try "+
				"at %s UTC; a lower TTL shortens this wait", host, h.cached.UTC().Format(time.DateTime))
		default:
			fault = fmt.Sprintf("certificate for %s: %s has not ordered it yet: see the log there", host, orderer.Name)
		}
		if end != "" {
			fault += "; the present one " + end
		}
		faults = append(faults, code.Problem(host, fault, ""))
	}
	return faults
}

// whyNone says why no node orders for a host name.
func (o orderers) whyNone(host string) string {
	var names []string
	for _, id := range o.able(host) {
		names = append(names, o.v.NodeByID(id).Name)
	}
	if len(names) > 0 {
		return fmt.Sprintf("no node with `acme_dns` for it is up: start %s, or write the block on another node",
			word.List(names, 3))
	}
	return fmt.Sprintf("`certificate %s` for a wildcard needs a DNS record: write `acme_dns %s { … }` in the cluster "+
		"block of a node", spec.CertificateACME, strings.TrimPrefix(host, "*."))
}

// FaultOf returns what is wrong with the certificate that a route names; empty: nothing, or there is no such route.
func (c *Certs) FaultOf(route string) string {
	for _, r := range c.Store.Snapshot().View().Ingress {
		if r.Key() == route {
			return c.faultOfServing(r)
		}
	}
	return c.faultOf(&spec.IngressRoute{Host: route, Certificate: spec.CertificateACME}) // see nameRoutes
}

// faultOfServing includes the fault of a shared wildcard that serves the route.
func (c *Certs) faultOfServing(r *spec.IngressRoute) string {
	if fault := c.faultOf(r); fault != "" || r.Certificate != spec.CertificateACME {
		return fault
	}
	return c.faultOf(&spec.IngressRoute{Host: c.servingName(r.Host), Certificate: spec.CertificateACME})
}

func (c *Certs) faultOf(r *spec.IngressRoute) string {
	if err := CheckFiles(r, c.Now()); err != nil {
		return err.Error()
	}
	for _, fault := range c.Status().Problems {
		if r.Certificate == spec.CertificateACME && fault.Subject == r.Host {
			return fault.Text
		}
	}
	return ""
}
