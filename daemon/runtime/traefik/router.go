package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"nodenet/api"
	"nodenet/spec"
	"nodenet/spec/word"
)

// router is a router of Traefik. With an error it still competes for requests, and closes the routes that it wins.
type router struct {
	object
	rule      *rule
	paths     []string // that its middlewares test for
	literal   bool     // its redirects and rewrites are reduced to those paths
	rewrites  bool     // it has such a middleware
	priority  int
	tls       bool
	listeners []listener
	service   *service // nil: there is none of its name
	invalid   []string // the containers that it needs, and that Traefik may ignore
	fragile   bool     // Traefik may ignore it alone

	report   api.TraefikRouter
	responds bool // with more than a redirect to HTTPS, which the ingress sends by itself
	honoured bool // a route does its job
}

// listener is an entrypoint with a scheme. Routers compete for the requests of each.
type listener struct {
	entrypoint string
	tls        bool
}

// addRouter adds a container's definition of a router. Different definitions all compete, since each has its own rule.
func (t *translation) addRouter(id objectID, o options, c *Container, err error) {
	r := &router{object: object{objectID: id, options: o, containers: []*Container{c}, err: err}}
	for _, other := range t.routers {
		if other.objectID == id && maps.Equal(other.options, o) {
			other.containers, other.err = append(other.containers, c), cmp.Or(other.err, err)
			return
		}
	}
	for _, other := range t.routers {
		if other.objectID == id {
			r.err = fmt.Errorf("containers %s and %s define it differently", other.containers[0].Name, c.Name)
			other.err = r.err
		}
	}
	t.routers = append(t.routers, r)
}

var errNoRule = errors.New("it has no rule: add one, or write Traefik's default rule as default_host in traefik_labels")

// prepare reads a router's own options.
func (t *translation) prepare(r *router) {
	hostMatcher := "Host"
	if r.protocol != "http" {
		hostMatcher = "HostSNI"
	}
	r.rule, r.priority = t.parseRule(r.options, hostMatcher), len(r.options["rule"])
	if r.options["rule"] == "" {
		r.rule.err = errNoRule
	}
	optionErr := r.readOptions()
	optionErr = cmp.Or(optionErr, t.turnOffTLS(r))
	r.err = cmp.Or(r.err, r.protocolError(), r.rule.err, optionErr, t.listen(r))
	r.service = t.service(r.protocol, r.options["service"])
	if r.service != nil {
		r.service.rules = append(r.service.rules, slices.Concat(r.rule.hosts, r.rule.paths, r.rule.patterns)...)
	}
}

func (r *router) readOptions() (first error) {
	for _, option := range r.options.sorted() {
		var err error
		switch value := r.options[option]; {
		case slices.Contains([]string{"rule", "rulesyntax", "entrypoints", "middlewares", "service"}, option):
		case option == "priority":
			if n, bad := strconv.Atoi(value); bad != nil {
				err = errors.New("option priority: write a number")
			} else {
				r.priority = cmp.Or(n, r.priority)
			}
		case option == "tls":
			r.tls, err = parseBool(option, cmp.Or(value, "true"))
		case option == "tls.certresolver", option == "tls.options", strings.HasPrefix(option, "tls.domains["),
			option == "tls.passthrough" && r.protocol == "tcp":
			r.tls = true
		case strings.HasPrefix(option, "observability.") && value == "false":
		default:
			err = unsupported(option)
		}
		first = cmp.Or(first, err)
	}
	return first
}

// turnOffTLS applies the label tls as Traefik does: any value but "true" turns it off, even 1, and with it the options
// below it.
func (t *translation) turnOffTLS(r *router) error {
	if value := r.options["tls"]; !r.tls || value == "" || strings.EqualFold(value, "true") {
		return nil
	}
	r.tls = false
	isPlain := func(name string) bool {
		m := t.mapping.Find(spec.TraefikEntrypoint, name)
		return m != nil && m.Settings.AllowHTTP
	}
	switch {
	case r.protocol != "http":
		return errors.New("option tls: write true, or remove it")
	case slices.ContainsFunc(t.entrypointsOf(r), isPlain):
		return t.needsLevel2("plain HTTP by a label tls that is not true")
	}
	return nil
}

func (r *router) protocolError() error {
	passes, _ := strconv.ParseBool(r.options["tls.passthrough"])
	if r.protocol == "http" || r.protocol == "tcp" && passes && len(r.rule.hosts) > 0 && r.rule.match("", "") == no {
		return nil
	}
	return fmt.Errorf("a %s router is only supported for TCP with HostSNI(`NAME`) and tls.passthrough: "+
		"publish the port instead", strings.ToUpper(r.protocol))
}

// listen finds the listeners of a router.
func (t *translation) listen(r *router) (err error) {
	names := t.entrypointsOf(r)
	if len(names) == 0 {
		names = []string{""}
		err = errors.New("no entrypoint is mapped: add e.g. `entrypoint websecure public` to traefik_labels")
	}
	var onPlain []listener // TLS on an entrypoint that has none by default
	for _, name := range names {
		switch m := t.mapping.Find(spec.TraefikEntrypoint, name); {
		case m == nil:
			err = cmp.Or(err, fmt.Errorf("entrypoint %s is not mapped: add `entrypoint %[1]s public` or `private` "+
				"to traefik_labels", word.Shown(name)))
			r.listeners = append(r.listeners, listener{name, r.tls})
		case m.Redirect:
			r.listeners = append(r.listeners, listener{entrypoint: name})
		case m.Settings.AllowHTTP && r.tls:
			onPlain = append(onPlain, listener{name, r.tls})
		default:
			r.listeners = append(r.listeners, listener{name, !m.Settings.AllowHTTP})
		}
	}
	if !slices.ContainsFunc(r.listeners, func(l listener) bool { return l.tls }) {
		r.listeners = append(r.listeners, onPlain...)
	}
	return err
}

func (t *translation) entrypointsOf(r *router) []string {
	if names := list(r.options["entrypoints"]); len(names) > 0 {
		return names
	}
	return t.defaultEntrypoints()
}

func (t *translation) defaultEntrypoints() (names []string) {
	if len(t.mapping.DefaultEntrypoints) > 0 {
		return t.mapping.DefaultEntrypoints
	}
	for _, m := range t.mapping.Mappings {
		if m.Kind == spec.TraefikEntrypoint {
			names = append(names, m.Name)
		}
	}
	return names
}

var errUnattached = errors.New("its container is on no network of nodenet")

// outcome runs a request through a router, and returns what the route for it must do. The result has no path yet.
func (t *translation) outcome(r *router, l listener, host, path string) (*request, error) {
	q := &request{translation: t, router: r, tls: l.tls, host: host, path: path, asked: path}
	entrypoint := t.mapping.Find(spec.TraefikEntrypoint, l.entrypoint)
	if r.err != nil || entrypoint == nil {
		return nil, r.err
	}
	if err := q.mapped(entrypoint); err != nil {
		return nil, fmt.Errorf("entrypoint %s: %w", l.entrypoint, err)
	}
	q.route.AllowHTTP = !l.tls
	if err := q.terminateTLS(); err != nil {
		return nil, err
	}
	if err := q.chain(list(r.options["middlewares"])); err != nil {
		return nil, err
	}
	var err error
	switch name := r.options["service"]; {
	case q.upgraded:
		return q, nil
	case q.onlyRedirects() && q.route.Authenticated():
		return nil, errors.New("a redirect after forwardauth is not supported")
	case q.onlyRedirects():
		q.route = q.route.ForRedirect()
		q.homes, err = t.reachable(r.containers, nil)
	case name == "":
		return nil, errors.New("it names no service, and its container has several")
	case strings.HasSuffix(name, "@internal"):
		return nil, fmt.Errorf("service %s is a part of Traefik", word.Shown(name))
	case r.service == nil && strings.HasSuffix(name, "@file"):
		return nil, fmt.Errorf("service %s is in Traefik's files: declare a service and an ingress route instead", word.Shown(name))
	case r.service == nil:
		return nil, fmt.Errorf("no running container defines service %s", word.Shown(name))
	default:
		if err := r.service.configure(q); err != nil {
			return nil, fmt.Errorf("service %s: %w", word.Shown(name), err)
		}
		q.homes, err = t.reachable(r.service.containers, r.service)
	}
	if err != nil {
		return nil, err
	}
	return q, nil
}

func attached(containers []*Container) []*Container {
	return slices.DeleteFunc(slices.Clone(containers), func(c *Container) bool { return len(c.Networks) == 0 })
}

// terminateTLS applies the router's options for TLS.
func (q *request) terminateTLS() error {
	o := q.router.options
	if q.router.protocol == "tcp" {
		q.route.PassThrough, q.route.Certificate, q.route.CertificateKey = true, "", ""
		return nil
	}
	if !q.tls {
		return nil
	}
	tlsOptions, err := q.findTLSOptions(q.router.tlsOptions())
	if err != nil {
		return err
	}
	if err := q.mapped(tlsOptions); err != nil {
		return fmt.Errorf("tls.options %s: %w", q.router.tlsOptions(), err)
	}
	name := o["tls.certresolver"]
	if m := q.mapping.Find(spec.TraefikCertResolver, name); m != nil {
		q.route.Certificate, q.route.CertificateKey = "", ""
		if err := q.mapped(m); err != nil {
			return fmt.Errorf("certresolver %s: %w", name, err)
		}
	} else if name != "" && isPublicName(q.host) {
		q.route.Certificate, q.route.CertificateKey = spec.CertificateACME, ""
	}
	if !isOneName(q.host) && q.route.Certificate == spec.CertificateACME {
		q.route.Certificate = ""
	}
	return nil
}

// defaultOptions are the TLS options of a router that names none.
const defaultOptions = "default"

func (r *router) tlsOptions() string { return cmp.Or(r.options["tls.options"], defaultOptions) }

// findTLSOptions returns their mapping. Only the default ones need none.
func (t *translation) findTLSOptions(name string) (*spec.TraefikMapping, error) {
	m := t.mapping.Find(spec.TraefikTLSOptions, name)
	if m == nil && name != defaultOptions {
		return nil, fmt.Errorf("tls.options %s may require client certificates, which nodenet cannot check: if it does not, "+
			"add `tls_options %[1]s` to traefik_labels", word.Shown(name))
	}
	return m, nil
}

// isPublicName reports whether a public CA may issue a certificate for a host. The last label of an address is a number.
func isPublicName(host string) bool {
	_, err := strconv.Atoi(host[strings.LastIndexByte(host, '.')+1:])
	return host != "" && err != nil && !(&spec.IngressRoute{Host: host}).LocalUse()
}
