package ingress

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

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
	c, exists := r.secret(key)
	switch {
	case r.LacksSecrets(): // see keepCertificates
	case !exists:
		found.Add(mirror.Notice, "names the Secret "+key+", which does not exist with the type kubernetes.io/tls", fix)
	case c.err != nil:
		found.Add(mirror.Refused, fmt.Sprintf("%s%s: %v", textInvalidSecret, key, c.err), fix)
	}
	return c.name
}

// LacksSecrets reports whether this node's token may not read Secrets.
func (w *Router) LacksSecrets() bool { return kubeapi.HasCode(w.Secrets.Err, http.StatusForbidden) }

// secret parses a Secret, once for each of its versions.
func (r *routing) secret(key string) (_ checkedSecret, exists bool) {
	secret := r.Secrets.Objects[key]
	if secret == nil || r.LacksSecrets() {
		return checkedSecret{}, false
	}
	c, known := r.checked[secret]
	if !known {
		c, known = r.secretsChecked[secret]
	}
	if !known {
		c = checkSecret(secret)
	}
	r.checked[secret] = c
	return c, true
}

func (c *checkedSecret) covers(host string) bool {
	covers := func(name string) bool { return state.CertificateCovers(name, host) }
	return c.name != "" && slices.ContainsFunc(c.pair.Leaf.DNSNames, covers)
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
	switch {
	case time.Now().After(leaf.NotAfter):
		found.Add(mirror.Refused, fmt.Sprintf("%s%s, whose certificate expired on %s", textExpiredSecret, c.key,
			leaf.NotAfter.UTC().Format(time.DateOnly)), "renew it")
	case host != "" && !c.covers(host):
		found.Add(mirror.Notice, fmt.Sprintf("has the Secret %s, whose certificate is not for %s", c.key, host),
			"issue it with that name as subjectAltName")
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
			r.covered[x.Host] = c.covers(x.Host)
			c.checkFor(x.Host, found)
		}
	}
}

// keysInUse returns the texts of the Secrets that routes have, by the name of the copy.
func (r *routing) keysInUse() map[string][]byte {
	used := map[string]bool{}
	for _, x := range r.routes {
		used[x.Certificate] = true
	}
	keys := map[string][]byte{}
	for _, c := range r.checked {
		if c.name != "" && used[c.name] {
			keys[c.name] = c.text
		}
	}
	return keys
}

// setCertificate gives a host name a certificate, by the first of its routes that terminates TLS.
func setCertificate(routes []*spec.IngressRoute, name string) {
	for _, x := range routes {
		x.Certificate = ""
	}
	routes[0].Certificate = name
}

// terminating returns the routes that terminate TLS, by host name.
func (r *routing) terminating() map[string][]*spec.IngressRoute {
	byHost := map[string][]*spec.IngressRoute{}
	for _, key := range slices.Sorted(maps.Keys(r.routes)) {
		if x := r.routes[key]; !x.PassThrough {
			byHost[x.Host] = append(byHost[x.Host], x.IngressRoute)
		}
	}
	return byHost
}

// FixSecrets is the advice if the writer may not read Secrets.
const FixSecrets = "run `nodectl kubernetes setup` on a control-plane node, or with an administrator's --kubeconfig"

// keepCertificates leaves each host name the certificate that another writer has stored.
func (r *routing) keepCertificates(outcomes []*outcome) {
	stored := map[string]string{}
	for _, x := range r.view.Ingress {
		if x.HasSecret() {
			stored[x.Host] = x.Certificate
		}
	}
	for host, routes := range r.terminating() {
		setCertificate(routes, stored[host])
	}
	const why = ", because no connected node may read Secrets"
	for _, o := range outcomes {
		for _, x := range o.routes {
			switch {
			case !x.namesSecret:
			case stored[x.Host] == "":
				o.found.Add(mirror.Refused, "does not get its certificate"+why, FixSecrets)
			default:
				o.found.Add(mirror.Notice, "will not get a renewed certificate"+why, FixSecrets)
			}
		}
	}
}

const textNoCertificate = "gets a certificate of the cluster's CA for "

// addDefaultCertificates serves the host names for which no Ingress has a certificate. Both controllers have a default
// one, and Traefik also takes any that another Ingress has loaded.
func (r *routing) addDefaultCertificates(outcomes []*outcome) {
	setting, isSet := r.DefaultCertificates()
	defaults := r.usable(setting)
	loaded := r.usable(secretsOfTraefik(outcomes))
	r.uncertified = nil
	for host, routes := range r.terminating() {
		_, parent, _ := strings.Cut(host, ".")
		if host == "" || r.covered[host] || r.hosts[host] == nil && r.covered["*."+parent] {
			continue
		}
		candidates := defaults
		if user, ok := r.users[host]; ok && dialectOf(r.ClassOf(user.ing)) == ofTraefik {
			candidates = slices.Concat(loaded, defaults)
		}
		i := slices.IndexFunc(candidates, func(c checkedSecret) bool { return c.covers(host) })
		if i < 0 {
			r.uncertified = append(r.uncertified, host)
			continue
		}
		setCertificate(routes, candidates[i].name)
		if o := slices.IndexFunc(outcomes, func(o *outcome) bool { return o.Ingress == r.users[host].ing }); o >= 0 {
			candidates[i].checkFor(host, outcomes[o].found)
		}
	}
	slices.Sort(r.uncertified)
	if isSet && len(setting) == 0 { // the operator accepts the cluster's CA
		return
	}
	for _, o := range outcomes {
		for _, x := range o.routes {
			_, isUncertified := slices.BinarySearch(r.uncertified, x.Host)
			if isUncertified && x.wantsTLS && !x.namesSecret && o.settings.dialect != native {
				o.found.Add(mirror.Notice, textNoCertificate+x.Host+", and not the default one of its old controller",
					SetDefaultCertificate("NAMESPACE/SECRET")+`; the value "" accepts the cluster's CA`)
			}
		}
	}
}

// DefaultCertificates returns the keys of the Secrets in that setting, and whether it exists.
func (w *Router) DefaultCertificates() (keys []string, isSet bool) {
	settings := w.Settings.Objects[kubeapi.SystemNamespace+"/"+mirror.ObjectName]
	if settings == nil {
		return nil, false
	}
	text, isSet := settings.Data[mirror.SettingCertificate]
	return mirror.ListOf(text), isSet
}

// CheckDefaultCertificates reports the Secrets in that setting that cannot be used.
func (w *Router) CheckDefaultCertificates(found *mirror.Problems) {
	keys, _ := w.DefaultCertificates()
	r := routing{Router: w, checked: map[*kubeapi.Secret]checkedSecret{}}
	for _, key := range keys {
		if c, _ := r.secret(key); c.name == "" && w.Secrets.Ready {
			found.Add(mirror.Refused, mirror.SettingCertificate+": "+word.Shown(key)+" is no valid Secret of the type kubernetes.io/tls",
				"write NAMESPACE/SECRET")
		}
	}
}

// SetDefaultCertificate returns the advice that gives the setting a value.
func SetDefaultCertificate(value string) string {
	return "run " + mirror.PatchSettings(mirror.SettingCertificate, value)
}

// HostsLacking returns the host names that had no certificate in the last pass, and that a Secret is valid for.
func (w *Router) HostsLacking(secret string) []string {
	r := routing{Router: w, checked: map[*kubeapi.Secret]checkedSecret{}}
	c, _ := r.secret(secret)
	return slices.DeleteFunc(slices.Clone(w.uncertified), func(host string) bool { return !c.covers(host) })
}

// usable returns the valid ones of some Secrets, with the expired ones last.
func (r *routing) usable(keys []string) []checkedSecret {
	var current, expired []checkedSecret
	for _, key := range keys {
		switch c, _ := r.secret(key); {
		case c.name == "":
		case time.Now().After(c.pair.Leaf.NotAfter):
			expired = append(expired, c)
		default:
			current = append(current, c)
		}
	}
	return append(current, expired...)
}

func secretsOfTraefik(outcomes []*outcome) (keys []string) {
	for _, o := range outcomes {
		for _, tls := range o.Spec.TLS {
			if o.settings.dialect == ofTraefik {
				keys = append(keys, o.Namespace+"/"+tls.SecretName)
			}
		}
	}
	return keys
}
