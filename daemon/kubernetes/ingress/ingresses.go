// Package ingress translates the Ingresses of Kubernetes, with the annotations of other controllers, into routes.
package ingress

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Router turns Ingresses into routes. It is not safe for concurrent use.
type Router struct {
	*mirror.Caches
	outbox         *mirror.Outbox
	Served         map[string]bool // the Ingresses of nodenet's classes, as of the last sync
	secretsChecked map[*kubeapi.Secret]checkedSecret
}

// NewRouter returns a router that writes the statuses of Ingresses to an outbox.
func NewRouter(c *mirror.Caches, o *mirror.Outbox) *Router { return &Router{Caches: c, outbox: o} }

// routing collects the routes of all Ingresses.
type routing struct {
	*Router
	sn      *state.Snapshot
	view    *state.View
	own     state.OwnRoutes
	routes  map[string]route            // by key
	from    map[string]*kubeapi.Ingress // by the key of a route
	hosts   map[string]*kubeapi.Ingress // whose certificate a host name has
	users   map[string]hostUser         // by host name
	keys    map[string][]byte           // the result of sync
	checked map[*kubeapi.Secret]checkedSecret
}

// outcome is what a pass makes of an Ingress of nodenet's classes.
type outcome struct {
	*kubeapi.Ingress
	routes []route // including those that give way to others
	extras []extra
	found  *mirror.Problems
}

// Sync adds the routes of all Ingresses to a draft. It returns their certificates and keys, by the name of the copy.
func (w *Router) Sync(d *mirror.Draft) map[string][]byte {
	v := d.Snapshot.View()
	r := routing{Router: w, sn: d.Snapshot, view: v, own: state.OwnRoutesOf(v.Ingress), routes: map[string]route{},
		from: map[string]*kubeapi.Ingress{}, hosts: map[string]*kubeapi.Ingress{}, keys: map[string][]byte{},
		checked: map[*kubeapi.Secret]checkedSecret{}, users: map[string]hostUser{}}
	public, private := mirror.StatusOf(ingressAddrs(d.Snapshot)), mirror.StatusOf(privateIngressAddrs(d.Snapshot))
	served := map[string]bool{}
	var outcomes []*outcome
	oldestFirst := func(a, b *kubeapi.Ingress) int { return mirror.ByAge(&a.Meta, &b.Meta) }
	for _, ing := range slices.SortedFunc(maps.Values(w.Ingresses.Objects), oldestFirst) {
		class := w.ClassOf(ing)
		if class != nil {
			served[ing.Key()] = true
			o := r.routesInForce(ing, class)
			r.add(ing, o.routes, o.found)
			outcomes = append(outcomes, o)
		} else {
			d.Report(kubeapi.Ingresses.Reference(&ing.Meta), nil)
		}
		switch {
		case isPrivate(class):
			w.setIngressStatus(ing, private)
		case class != nil:
			w.setIngressStatus(ing, public)
		case w.Served[ing.Key()]:
			w.setIngressStatus(ing, kubeapi.Status{})
		}
	}
	claims := claimsOf(outcomes)
	for _, o := range outcomes {
		r.adviseOnClosed(o, claims)
		r.reportExtras(o, claims)
		d.Report(kubeapi.Ingresses.Reference(&o.Meta), *o.found)
	}
	w.Served = served
	w.secretsChecked = r.checked
	want := map[string]*spec.IngressRoute{}
	for key, x := range r.routes {
		want[key] = x.IngressRoute
	}
	mirror.SetAll(d, state.KindIngress, want)
	mirror.SetAll[state.IngressRules](d, state.KindIngressRules, nil) // each consent has taken effect
	mirror.ForgetProblems(d, kubeapi.Ingresses.Kind, w.Ingresses.Objects)
	return r.keys
}

// translate returns the routes of an Ingress with some settings.
func (r *routing) translate(ing *kubeapi.Ingress, s *settings) *translation {
	t := &translation{Ingress: ing, settings: s, services: r.Services.Objects, found: new(mirror.Problems)}
	t.certificate = func(secret string) string { return r.certificate(ing, secret, t.found) }
	t.list = t.routes()
	return t
}

// add adds the routes of an Ingress that is younger than all before it.
func (r *routing) add(ing *kubeapi.Ingress, routes []route, found *mirror.Problems) {
	for _, x := range routes {
		key := x.Key()
		if r.replacement(x) != nil {
			continue
		}
		if own := r.own.TakenBy(x.IngressRoute); own != nil {
			found.Add(mirror.Refused, fmt.Sprintf("has no route for %s, because nodenet has the route %s", key, own.Key()),
				"choose another host name, or add the path with `nodectl ingress add`")
			continue
		}
		if old, taken := r.routes[key]; taken && !x.guard && (x.fallback || !old.fallback) {
			if other := r.from[key]; other != ing && !x.fallback {
				found.Add(mirror.Refused, fmt.Sprintf("has no route for %s, because the Ingress %s has it", key, other.Key()),
					"give one of the two another host name or path")
			}
			continue
		}
		if err := r.shareHost(ing, x); err != nil {
			found.Add(mirror.Refused, fmt.Sprintf("has no route for %s, because %v", key, err),
				"give one of the two another host name")
			continue
		}
		r.checkBackend(x.IngressRoute, found)
		r.shareCertificate(ing, x.IngressRoute, found)
		r.routes[key] = x
		r.from[key] = ing
	}
}

// shareCertificate leaves a host name the certificate of its oldest Ingress that has one.
func (r *routing) shareCertificate(ing *kubeapi.Ingress, x *spec.IngressRoute, found *mirror.Problems) {
	if x.Certificate == "" {
		return
	}
	if first := r.hosts[x.Host]; first != nil && first != ing {
		x.Certificate = ""
		return
	}
	r.hosts[x.Host] = ing
	for _, c := range r.checked {
		if c.name == x.Certificate {
			r.keys[c.name] = c.text
			c.checkFor(x.Host, found)
		}
	}
}

func (r *routing) checkBackend(x *spec.IngressRoute, found *mirror.Problems) {
	if x.Service == state.ClosedService {
		return
	}
	key := spec.KeyOf(x.Service)
	if r.Services.Objects[key] == nil {
		found.Add(mirror.Notice, "routes to the Service "+key+", which does not exist", "create it")
	} else if s := r.view.Service(key); s != nil && s.Source == spec.FromKubernetes {
		if _, ok := s.TargetOf(x); !ok || s.External != "" {
			found.Add(mirror.Notice, "routes to "+x.To()+", which is no TCP port of a Service with endpoints", "correct the backend")
		}
		r.checkPolicies(x, s, found)
	}
}

// checkedSecret is a TLS Secret that has been parsed.
type checkedSecret struct {
	key  string // of the Secret
	name string // of its copy; empty: it is invalid
	text []byte
	pair tls.Certificate
	err  error
}

// The beginnings of the failures that leave the routes of an Ingress open.
const (
	textInvalidSecret = "cannot use the Secret "
	textExpiredSecret = "has the Secret "
)

// maxSecret is the most that a sealed value holds, in bytes.
const maxSecret = 60 << 10

// certificate returns the name of the copy of a Secret; empty: it cannot be used.
func (r *routing) certificate(ing *kubeapi.Ingress, name string, found *mirror.Problems) string {
	key := ing.Namespace + "/" + name
	fix := "create it with `kubectl create secret tls`"
	if isCertified(ing) {
		fix = "wait for cert-manager, or see `kubectl describe challenges -A`"
	}
	fix += "; until then, the cluster's CA signs a certificate"
	secret := r.Secrets.Objects[key]
	if secret == nil {
		found.Add(mirror.Notice, "names the Secret "+key+", which does not exist with the type kubernetes.io/tls", fix)
		return ""
	}
	c, known := r.checked[secret]
	if !known {
		c, known = r.secretsChecked[secret]
	}
	if !known {
		c = checkSecret(secret)
	}
	r.checked[secret] = c
	if c.err != nil {
		found.Add(mirror.Refused, fmt.Sprintf("%s%s: %v", textInvalidSecret, key, c.err), fix)
	}
	return c.name
}

func checkSecret(secret *kubeapi.Secret) checkedSecret {
	c := checkedSecret{key: secret.Key(), text: slices.Concat(secret.Data["tls.crt"], []byte("\n"), secret.Data["tls.key"])}
	c.pair, c.err = tls.X509KeyPair(c.text, c.text)
	if len(c.text) > maxSecret {
		c.err = fmt.Errorf("it has more than %d bytes", maxSecret)
	}
	if c.err == nil {
		sum := sha256.Sum256(c.text)
		c.name = fmt.Sprintf("%s%s/%x", spec.SecretPrefix, c.key, sum[:8])
	}
	return c
}

// checkFor reports why clients of a host name would not accept the certificate.
func (c *checkedSecret) checkFor(host string, found *mirror.Problems) {
	leaf := c.pair.Leaf
	covers := func(name string) bool { return state.CertificateCovers(name, host) }
	switch {
	case time.Now().After(leaf.NotAfter):
		found.Add(mirror.Refused, fmt.Sprintf("%s%s, whose certificate expired on %s", textExpiredSecret, c.key,
			leaf.NotAfter.UTC().Format(time.DateOnly)), "renew it")
	case host != "" && !slices.ContainsFunc(leaf.DNSNames, covers):
		found.Add(mirror.Notice, fmt.Sprintf("has the Secret %s, whose certificate is not for %s", c.key, host),
			"issue it with that name as subjectAltName")
	}
}

// ClosesRoute reports whether a problem of an Ingress keeps clients out that its controller has served.
func ClosesRoute(problem state.ObjectProblem) bool {
	begins := func(text string) bool { return strings.HasPrefix(problem.Text, text) }
	if problem.Code == mirror.Refused.Name {
		return !begins(textInvalidSecret) && !begins(textExpiredSecret)
	}
	return begins(textOnlyTrusted)
}
