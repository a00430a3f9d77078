package mapgen

import (
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"nodenet/daemon/runtime/traefik"
)

// labelObject is a router or middleware in one container's labels.
type labelObject struct {
	*node
	isOwn  bool // the container is Traefik's
	isHTTP bool
}

// labels maps what labels define, and nodenet would lack once Traefik is gone.
func (g *generator) labels() {
	middlewares := g.labelled("middlewares")
	done := map[string]bool{}
	for _, m := range middlewares {
		if done[m.name] || !m.isOwn && m.get("basicauth", "usersfile") == nil {
			continue
		}
		done[m.name] = true
		reason := ""
		if slices.ContainsFunc(middlewares, func(o labelObject) bool {
			return o.name == m.name && !reflect.DeepEqual(o.options(), m.options())
		}) {
			reason = "labels have different definitions of it"
		}
		g.middleware(m.name, m.options(), reason)
	}
	for _, r := range g.labelled("routers") {
		switch {
		case !r.isHTTP:
		case r.text("rule") == "" && g.Mapping.DefaultHost == "" && (r.text("middlewares") != "" || r.get("tls", "options") != nil):
			g.closeAll("router %s has a protection and Traefik's default rule, which may match any request", r.name)
		case r.isOwn && r.text("rule") != "" && g.outlastsTraefik(r):
			g.router(r.name, r.options())
		case r.isOwn: // the router of the dashboard often orders the wildcard
			g.sharedNames(r.text("tls", "certresolver"), r.get("tls"))
		}
	}
}

// outlastsTraefik reports whether a router of Traefik's own container is still needed without it: it names a service
// that is no part of Traefik, or its middlewares keep requests from other routers.
func (g *generator) outlastsTraefik(r labelObject) bool {
	if service := r.text("service"); service != "" && !strings.HasSuffix(service, "@internal") {
		return true
	}
	rule := r.text("rule")
	hasHost := strings.Contains(strings.ToLower(rule), "host(")
	return r.text("middlewares") != "" && (!hasHost || g.sharesHost(rule) != "")
}

var quotedHost = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile("[`\"]([\\w.-]+)[`\"]") })

// sharesHost returns the name of a router of another container than Traefik's that has a host of a rule, or "".
func (g *generator) sharesHost(rule string) string {
	hostsOf := func(rule string) (hosts []string) {
		for _, match := range quotedHost().FindAllStringSubmatch(strings.ToLower(rule), -1) {
			hosts = append(hosts, match[1])
		}
		return hosts
	}
	hosts := hostsOf(rule)
	for _, r := range g.labelled("routers") {
		if !r.isOwn && slices.ContainsFunc(hostsOf(r.text("rule")), func(h string) bool { return slices.Contains(hosts, h) }) {
			return r.name
		}
	}
	return ""
}

// labelled returns the objects of a section, from the containers that Traefik reads.
func (g *generator) labelled(section string) (list []labelObject) {
	for i, labels := range append([]map[string]string{g.Labels}, g.Others...) {
		if !g.reads(labels) {
			continue
		}
		for _, protocol := range []string{"http", "tcp"} {
			for _, n := range parseLabels(labels).each(protocol, section) {
				list = append(list, labelObject{node: n, isOwn: i == 0, isHTTP: protocol == "http"})
			}
		}
	}
	return list
}

func (g *generator) reads(labels map[string]string) bool {
	enabled, err := strconv.ParseBool(parseLabels(labels).text("enable"))
	if err != nil {
		enabled = g.Mapping.ExposedByDefault && parseLabels(labels).get("enable") == nil
	}
	matches, _ := traefik.Matches(g.Mapping.Constraints, labels) // the mapping has only valid ones
	return enabled && matches
}

func parseLabels(labels map[string]string) *node {
	root := new(node)
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		root.reach(strings.Split(label, ".")...).value = strings.TrimSpace(labels[label])
	}
	return root.get("traefik")
}
