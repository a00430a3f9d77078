package certs

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"nodenet/internal/state"
	"nodenet/spec"
)

// A node may want certificates apart from any route, as Traefik's tls.domains does. It stores their names under
// namesPrefix and its ID. They serve all host names that they cover, unless those have their own certificate.
const namesPrefix = "names/"

// offerNames stores this node's names. The chosen node also drops those of nodes that have left the cluster.
func (c *Certs) offerNames(ctx context.Context, v *state.View, values map[string][]byte) error {
	key, change := namesPrefix+string(c.Self), map[string][]byte{}
	if own := c.ownNames(v, values[key]); !slices.Equal(own, values[key]) {
		change[key] = own
	}
	for name := range values {
		id, ok := strings.CutPrefix(name, namesPrefix)
		if ok && name != key && c.Store.Snapshot().Gone().Node(state.NodeID(id)) && c.chosen() {
			change[name] = nil
		}
	}
	if len(change) == 0 {
		return nil
	}
	return c.vault.write(ctx, change)
}

// ownNames returns the value that replaces a stored one; nil: there are no names. The container that declares a
// wildcard is often Traefik itself, which ends while others use the certificate.
func (c *Certs) ownNames(v *state.View, stored []byte) []byte {
	if c.Wanted == nil {
		return nil
	}
	own := c.Wanted()
	labelled := slices.Clone(own.Labelled)
	for _, name := range decode[state.CertificateNames](stored).Labelled {
		if own.KeepLabelled && c.inUse(v, name) {
			labelled = append(labelled, name)
		}
	}
	if len(own.Mapped)+len(labelled) == 0 {
		return nil
	}
	slices.Sort(labelled)
	return encode(state.CertificateNames{Mapped: own.Mapped, Labelled: slices.Compact(labelled)})
}

// inUse reports whether a route, or a former one, may be served with the certificate for a name.
func (c *Certs) inUse(v *state.View, name string) bool {
	covers := func(r *spec.IngressRoute) bool { return r.Host == "" || state.CertificateCovers(name, r.Host) }
	return slices.ContainsFunc(v.Ingress, covers) ||
		slices.ContainsFunc(c.formerList(), func(f former) bool { return covers(f.Route) })
}

// Names returns the names that the nodes want, sorted. Some may have an Obstacle.
func (c *Certs) Names() (names []string) {
	for key, text := range c.vault.read() {
		if strings.HasPrefix(key, namesPrefix) {
			one := decode[state.CertificateNames](text)
			names = slices.Concat(names, one.Mapped, one.Labelled)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Obstacle returns why one of Names cannot get a certificate, and what to do; empty: it can. A wildcard that loses
// its acme_dns keeps its certificate until that expires, and the renewal reports the cause.
func (c *Certs) Obstacle(name string) string {
	sn, values := c.Store.Snapshot(), c.vault.read()
	domain, wildcard := strings.CutPrefix(name, "*.")
	if !wildcard || len(orderersOf(sn.View(), values).able(name)) > 0 {
		return ""
	}
	// At a start the stored certificate is not parsed yet.
	if cert, _ := c.publicOf(name); valid(cert, c.Now()) || cert == nil && values[c.siteName(name)+".crt"] != nil {
		return ""
	}
	return fmt.Sprintf("a wildcard needs DNS-01, write `acme_dns %s { … }` in the cluster block of a node", domain)
}

// HasCertificate reports whether a route's setting gives a host name its certificate.
func (c *Certs) HasCertificate(host string) bool {
	return slices.ContainsFunc(c.Store.Snapshot().View().Ingress, func(r *spec.IngressRoute) bool {
		return r.Certificate != "" && state.CertificateCovers(r.Host, host)
	})
}

// sharedNames are those of Names that are ordered and served.
func (c *Certs) sharedNames(v *state.View) []string {
	names := slices.DeleteFunc(c.Names(), func(name string) bool { return c.Obstacle(name) != "" })
	if len(names) == 0 {
		return nil
	}
	all := orderersOf(v, c.vault.read())
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		if strings.HasPrefix(name, "*.") {
			return false
		}
		// Without a route, a name may well resolve to another server, where HTTP-01 would fail for ever.
		return slices.Contains(names, wildcardOf(name)) || len(all.able(name)) == 0 && !c.inUse(v, name)
	})
}

func wildcardOf(host string) string {
	_, parent, _ := strings.Cut(host, ".")
	return "*." + parent
}

// sharedFor returns the one of some shared names that serves a host name; empty: none does.
func sharedFor(names []string, host string) string {
	for _, name := range []string{host, wildcardOf(host)} {
		if slices.Contains(names, name) {
			return name
		}
	}
	return ""
}

// nameRoutes has each shared name in the form of a former route without a path. The ingress takes
// certificates from those, and no requests.
type nameRoutes struct {
	mu     sync.Mutex
	byName map[string]*spec.IngressRoute
}

// of returns the same pointer for a name as in the last call.
func (n *nameRoutes) of(names []string) (routes []*spec.IngressRoute) {
	n.mu.Lock()
	defer n.mu.Unlock()
	was := n.byName
	n.byName = map[string]*spec.IngressRoute{}
	for _, name := range names {
		r := was[name]
		if r == nil {
			r = &spec.IngressRoute{Host: name, Certificate: spec.CertificateACME}
		}
		n.byName[name] = r
		routes = append(routes, r)
	}
	return routes
}
