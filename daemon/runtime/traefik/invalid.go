package traefik

import (
	"slices"
	"strconv"
	"strings"
)

// Traefik ignores a container with a label that it cannot decode, and a router with a value that it cannot use. The
// requests then go to a router of lower priority, whose protection must hold. See doubts.

// validity is what Traefik may make of a container's labels.
type validity int

const (
	valid       validity = iota
	undecodable          // it may ignore the container
	unusable             // it may ignore the container, or single routers
)

// The options with a type, by the last part of their names, that no translation has to parse.
var (
	booleanOptions = []string{"permanent", "forceslash", "trustforwardheader", "removeheader", "secure", "httponly"}
	numberOptions  = []string{"attempts", "burst", "average", "maxage", "minresponsebodybytes", "maxrequestbodybytes",
		"memrequestbodybytes", "memresponsebodybytes", "maxresponsebodysize"}
	listOptions = []string{"entrypoints", "middlewares", "users", "sourcerange", "prefixes", "authresponseheaders",
		"excludedcontenttypes"}
)

// validityOf takes an option that nodenet lacks for one that Traefik lacks too.
func (t *translation) validityOf(c *Container) (worst validity) {
	for label, value := range c.Labels {
		worst = max(worst, labelValidity(label, value))
	}
	objects, err := objectsOf(c)
	hasPort := len(c.Ports) > 0
	for id, o := range objects {
		obj := &object{objectID: id, options: o}
		if err != nil || !t.knowsOptions(obj) {
			return max(worst, undecodable)
		}
		hasPort = hasPort || o["loadbalancer.server.port"] != ""
	}
	if !hasPort { // Traefik wants one even for a container that only defines middlewares
		return max(worst, undecodable)
	}
	return worst
}

func labelValidity(label, value string) validity {
	key := strings.ToLower(label)
	has := func(prefix string) bool { return strings.HasPrefix(key, "traefik."+prefix) }
	if !slices.ContainsFunc([]string{"http", "tcp", "udp", "enable", "docker."}, has) {
		return valid
	}
	option := key[strings.LastIndexByte(key, '.')+1:]
	_, notBoolean := strconv.ParseBool(value)
	_, notNumber := strconv.ParseInt(value, 10, 64)
	switch isList := slices.Contains(listOptions, option); {
	case isList && value != "" && len(list(value)) != strings.Count(value, ",")+1:
		return unusable
	case !isList && option != "rule" && !strings.Contains(key, ".headers.custom") && strings.TrimSpace(value) != value:
		return unusable
	case !strings.HasPrefix(label, "traefik."),
		slices.Contains(booleanOptions, option) && notBoolean != nil,
		slices.Contains(numberOptions, option) && notNumber != nil:
		return undecodable
	case has("http."), has("tcp."), has("udp."), key == "traefik.enable",
		has("docker.") && slices.Contains([]string{"network", "lbswarm", "allownonrunning"}, option):
		return valid
	}
	return undecodable
}

func (t *translation) knowsOptions(obj *object) bool {
	switch obj.section {
	case routers:
		return (&router{object: *obj}).readOptions() == nil
	case services:
		return (&service{object: obj, check: options{}}).readOptions() == nil
	}
	kind, o, err := t.typeOf(obj)
	if err == nil && kind.options == nil { // it checks them itself
		err = kind.apply(&request{translation: t, router: &router{rule: new(rule)}, path: "/", asked: "/"}, o)
	}
	return err == nil
}

// noteInvalid finds the containers with invalid labels on which a checked router depends.
func (t *translation) noteInvalid(r *router) {
	names := slices.Concat(r.containerNames(), r.report.Needs)
	if r.service != nil {
		names = append(names, r.service.containerNames()...)
	}
	r.fragile = r.rule.rejected
	for _, name := range unique(names) {
		if t.validity[name] != valid || r.rule.rejected && slices.Contains(r.containerNames(), name) {
			r.invalid = append(r.invalid, name)
		}
		r.fragile = r.fragile || t.validity[name] == unusable
	}
}

func (r *router) isIgnorable() bool { return len(r.invalid) > 0 }
