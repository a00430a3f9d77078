package certs

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

// A route from labels ends with its container, which is often back soon: after a crash, an update or a reboot. In the
// meantime its host name keeps its certificate. So the chosen node stores each such route under formerPrefix and its
// key, while it still exists.
const formerPrefix = "route/"

const (
	// formerLife is how long a host name keeps its certificate without its route.
	formerLife = 7 * 24 * time.Hour
	// formerListen is how long the ports stay open for it when there is no other route.
	formerListen = time.Hour
)

// former is a route that labels declare, or have declared.
type former struct {
	Route *spec.IngressRoute `json:"route"`          // only its host name, path and certificate
	Ended time.Time          `json:"ended,omitzero"` // zero: not yet
	Idle  bool               `json:"idle,omitempty"` // it no longer keeps the ports open
}

// formerCache keeps formerList from decoding the same values at every change of the tables.
type formerCache struct {
	mu    sync.Mutex
	texts map[string]string
	list  []former
}

// FormerRoutes returns the routes whose host names keep their certificates while their containers are down, and
// whether the ports stay open for them. As long as none changes, they are the same pointers in the same order.
// The names that nodes want apart from routes come first, without a path.
func (c *Certs) FormerRoutes() (routes []*spec.IngressRoute, listen bool) {
	routes = c.named.of(c.sharedNames(c.Store.Snapshot().View()))
	for _, f := range c.formerList() {
		routes, listen = append(routes, f.Route), listen || !f.Idle
	}
	return routes, listen
}

func (c *Certs) formerList() []former {
	f := &c.former
	f.mu.Lock()
	defer f.mu.Unlock()
	texts := map[string]string{}
	for name, text := range c.vault.read() {
		if strings.HasPrefix(name, formerPrefix) {
			texts[name] = string(text)
		}
	}
	if maps.Equal(texts, f.texts) {
		return f.list
	}
	f.texts, f.list = texts, nil
	for _, name := range slices.Sorted(maps.Keys(texts)) {
		if one := decode[former]([]byte(texts[name])); one.Route != nil && one.Route.Host != "" {
			f.list = append(f.list, one)
		}
	}
	return f.list
}

// remember brings the stored routes up to date.
func (c *Certs) remember(ctx context.Context, v *state.View, values map[string][]byte) error {
	want, now := map[string][]byte{}, c.Now()
	for _, f := range c.formerList() {
		if f.Ended.IsZero() {
			f.Ended = now
		}
		f.Idle = now.Sub(f.Ended) >= formerListen
		keep := now.Sub(f.Ended) < formerLife
		if cert, _ := c.publicOf(f.Route.Host); cert != nil && f.Route.Certificate == spec.CertificateACME {
			keep = keep && now.Before(cert.Leaf.NotAfter) // nobody renews it
		}
		if want[formerPrefix+f.Route.Key()] = nil; keep {
			want[formerPrefix+f.Route.Key()] = encode(f)
		}
	}
	for _, r := range v.Ingress {
		if want[formerPrefix+r.Key()] = nil; r.Source == spec.FromLabel && r.Host != "" && !r.PassThrough {
			want[formerPrefix+r.Key()] = encode(former{Route: &spec.IngressRoute{Host: r.Host, Path: r.Path,
				Exact: r.Exact, Source: r.Source, Certificate: r.Certificate, CertificateKey: r.CertificateKey}})
		}
	}
	maps.DeleteFunc(want, func(name string, text []byte) bool { return slices.Equal(text, values[name]) })
	if len(want) == 0 {
		return nil
	}
	return c.vault.write(ctx, want)
}
