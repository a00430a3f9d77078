package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"nodenet/spec"
)

// InMapping is reported as the container of a router that the mapping defines. No container can have this name.
const InMapping = "(mapping)"

// HasMiddlewareType reports whether a type of middleware, in lower case, has a translation.
func HasMiddlewareType(kind string) bool {
	_, known := middlewareTypes()[kind]
	return known || kind == "chain"
}

func optionsOf(m *spec.TraefikMapping) options {
	o := options{}
	for _, option := range m.Options {
		o[option.Name] = option.Value
	}
	return o
}

// closedBy returns the error for the reason after a directive `closed`, or nil if there is none.
func closedBy(reason string) error {
	if reason == "" {
		return nil
	}
	return errors.New("closed in traefik_labels: " + reason)
}

// addMappedRouters adds the routers of the mapping. Each replaces one of its name in labels.
func (t *translation) addMappedRouters() {
	home := &Container{Name: InMapping}
	for i := range t.mapping.Mappings {
		m := &t.mapping.Mappings[i]
		if m.Kind != spec.TraefikRouter {
			continue
		}
		id := objectID{"http", routers, strings.TrimSuffix(m.Name, "@docker")}
		t.routers = slices.DeleteFunc(t.routers, func(r *router) bool { return r.objectID == id })
		t.addRouter(id, optionsOf(m), home, closedBy(m.Closed))
	}
}

// carried applies what a mapping has beside the settings of a route.
func (q *request) carried(m *spec.TraefikMapping) error {
	switch {
	case m.Kind == spec.TraefikTransport && !q.route.BackendTLS: // Traefik's protections there are about TLS
		return nil
	case m.Kind == spec.TraefikTLSOptions && m.Name == "default": // enter has decided
		return nil
	case m.Closed != "":
		return closedBy(m.Closed)
	case m.Kind == spec.TraefikEntrypoint:
		return q.enter(m)
	case len(m.Options) == 0 || q.answered():
		return nil
	}
	return q.middleware(&object{objectID: objectID{q.router.protocol, middlewares, m.Name}, options: optionsOf(m)})
}

// enter applies what holds for all routers of an entrypoint. Its TLS options and middlewares are for HTTP routers only.
func (q *request) enter(entrypoint *spec.TraefikMapping) error {
	if err := closedBy(q.mapping.Closed); err != nil {
		return err
	}
	if q.mapping.LocalNames != spec.TraefikPublic && q.isLocal() {
		if err := q.set("private"); err != nil {
			return err
		}
	}
	if q.router.protocol != "http" {
		return nil
	}
	if m := q.mapping.Find(spec.TraefikTLSOptions, "default"); m != nil && m.Closed != "" && q.usesDefaultTLS(entrypoint) {
		return fmt.Errorf("tls_options default: %w", closedBy(m.Closed))
	}
	if err := q.inheritTLS(entrypoint); err != nil {
		return err
	}
	return q.chain(list(entrypoint.Option("middlewares")))
}

// inheritTLS applies an entrypoint's TLS options. In Traefik, any TLS option of a router replaces all of them.
func (q *request) inheritTLS(entrypoint *spec.TraefikMapping) error {
	if q.router.tls || len(entrypoint.Options) == 0 {
		return nil
	}
	own := q.router
	defer func() { q.router = own }()
	heir := *own
	heir.options = optionsOf(entrypoint)
	q.router = &heir
	return q.terminateTLS()
}

// usesDefaultTLS reports whether Traefik's handshake has the TLS options `default`. It picks them by the server name,
// and falls back to them unless all routers that name the host agree on others.
func (q *request) usesDefaultTLS(entrypoint *spec.TraefikMapping) bool {
	nameOf := func(r *router) string {
		if r.tls {
			return cmp.Or(r.options["tls.options"], "default")
		}
		return cmp.Or(entrypoint.Option("tls.options"), "default")
	}
	name := nameOf(q.router)
	disagrees := func(r *router) bool {
		return r.protocol == "http" && slices.Contains(r.rule.hosts, q.host) && nameOf(r) != name &&
			slices.ContainsFunc(r.listeners, func(l listener) bool { return l.tls })
	}
	return q.tls &&
		(name == "default" || !slices.Contains(q.router.rule.hosts, q.host) || slices.ContainsFunc(q.routers, disagrees))
}
