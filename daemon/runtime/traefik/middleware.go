package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"nodenet/spec"
	"nodenet/spec/word"
)

// middlewareType is a row of middlewareTypes.
type middlewareType struct {
	options []string // that it honours, or that have no counterpart and protect nothing; nil: apply checks them
	apply   func(*request, options) error
}

// middlewareTypes has the middlewares that nodenet has settings for. chain is handled apart.
func middlewareTypes() map[string]middlewareType {
	allowlist := middlewareType{[]string{"sourcerange"}, (*request).allowlist}
	return map[string]middlewareType{
		"addprefix": {[]string{"prefix"}, (*request).addPrefix},
		"basicauth": {[]string{"users", "realm", "removeheader"}, (*request).basicAuth},
		"buffering": {[]string{"maxrequestbodybytes", "memrequestbodybytes", "memresponsebodybytes"},
			(*request).limitBody},
		"compress": {[]string{"", "excludedcontenttypes", "minresponsebodybytes"}, (*request).compress},
		"forwardauth": {[]string{"address", "authresponseheaders", "trustforwardheader", "maxresponsebodysize"},
			(*request).forwardAuth},
		"contenttype":      {[]string{"autodetect"}, (*request).contentType},
		"headers":          {nil, (*request).headers},
		"ipallowlist":      allowlist,
		"ipwhitelist":      allowlist,
		"ratelimit":        {[]string{"average", "period", "burst"}, (*request).rateLimit},
		"redirectregex":    {[]string{"regex", "replacement", "permanent"}, (*request).redirectRegex},
		"redirectscheme":   {[]string{"scheme", "port", "permanent"}, (*request).redirectScheme},
		"replacepath":      {[]string{"path"}, (*request).replacePath},
		"replacepathregex": {[]string{"regex", "replacement"}, (*request).replacePathRegex},
		"retry": {[]string{"attempts", "initialinterval"},
			func(*request, options) error { return nil }}, // always on
		"stripprefix":      {[]string{"prefixes", "forceslash"}, (*request).stripPrefix},
		"stripprefixregex": {[]string{"regex"}, (*request).stripPrefixRegex},
	}
}

// maxMiddlewares bounds those of one router, and so ends a chain that contains itself.
const maxMiddlewares = 64

var errTooMany = fmt.Errorf("its chains have more than %d middlewares, or contain themselves", maxMiddlewares)

// chain applies middlewares until one responds. The operator's mapping of a name comes before its labels.
func (q *request) chain(names []string) error {
	for _, name := range names {
		if q.answered() {
			break
		}
		if q.depth++; q.depth > maxMiddlewares {
			return errTooMany
		}
		var err error
		switch m, obj := q.mapping.Find(spec.TraefikMiddleware, name), q.find(q.router.protocol, middlewares, name); {
		case m != nil:
			err = q.mapped(m)
		case obj != nil:
			err = q.middleware(obj)
		case strings.Contains(strings.TrimSuffix(name, "@docker"), "@"):
			return errors.New(notMapped(spec.TraefikMiddleware, name))
		default:
			return fmt.Errorf("no running container defines middleware %s: start it, or add `middleware %[1]s { SETTINGS }` "+
				"to traefik_labels", word.Shown(name))
		}
		if err == errTooMany {
			return err
		} else if err != nil {
			return fmt.Errorf("middleware %s: %w", word.Shown(name), err)
		}
	}
	return nil
}

// typed returns the type of a middleware, and its options without it.
func typed(obj *object) (kind string, o options, err error) {
	o = options{}
	for _, option := range obj.options.sorted() {
		first, rest, _ := strings.Cut(option, ".")
		if kind != "" && first != kind {
			return "", nil, errors.New("it has more than one type")
		}
		kind, o[rest] = first, obj.options[option]
	}
	return kind, o, obj.err
}

func (q *request) middleware(obj *object) error {
	if !slices.ContainsFunc(obj.containers, func(c *Container) bool { return slices.Contains(q.router.containers, c) }) {
		q.router.report.Needs = append(q.router.report.Needs, obj.containerNames()...)
	}
	row, o, err := q.typeOf(obj)
	if err != nil {
		return err
	}
	return row.apply(q, o)
}

// typeOf returns the row of a middleware, and its options, which the row has.
func (t *translation) typeOf(obj *object) (*middlewareType, options, error) {
	kind, o, err := typed(obj)
	if err != nil {
		return nil, nil, err
	}
	row, known := t.types[kind]
	if kind == "chain" {
		row = middlewareType{[]string{"middlewares"},
			func(q *request, o options) error { return q.chain(list(o["middlewares"])) }}
	} else if !known {
		return nil, nil, unsupported(obj.options.sorted()[0])
	}
	for _, option := range o.sorted() {
		if row.options != nil && !slices.Contains(row.options, option) {
			return nil, nil, unsupported(strings.TrimSuffix(kind+"."+option, "."))
		}
	}
	return &row, o, nil
}

// flag returns a boolean option, which is false by default.
func (o options) flag(name string) (bool, error) { return parseBool(name, cmp.Or(o[name], "false")) }

func (q *request) basicAuth(o options) error {
	remove, err := o.flag("removeheader")
	users, errUsers := q.lastPasswords(list(o["users"]))
	if err = cmp.Or(err, errUsers, q.set("user", users...)); err != nil || !remove {
		return err
	}
	return q.set("request_header", "Authorization")
}

// lastPasswords keeps the last entry of each user, as Traefik does. The ingress would take the first.
func (t *translation) lastPasswords(entries []string) (users []string, err error) {
	for _, entry := range entries {
		name, _, _ := strings.Cut(entry, ":")
		i := slices.IndexFunc(users, func(u string) bool { return strings.HasPrefix(u, name+":") })
		if i < 0 {
			users = append(users, entry)
		} else if users[i] != entry {
			users[i] = entry
			err = t.needsLevel2("a user with two passwords")
		}
	}
	return users, err
}

func (q *request) allowlist(o options) error {
	ranges := list(o["sourcerange"])
	for i, text := range ranges {
		if p, err := netip.ParsePrefix(text); err == nil {
			ranges[i] = p.Masked().String() // Traefik takes 192.0.2.7/24 for the subnet
		}
	}
	return q.set("client", ranges...)
}

func (q *request) compress(o options) error {
	for _, excluded := range list(o["excludedcontenttypes"]) {
		if excluded != "text/event-stream" && excluded != "application/grpc" { // the ingress skips these too
			return unsupported("compress.excludedcontenttypes")
		}
	}
	if o[""] == "false" {
		return nil
	}
	return q.set("compress")
}

func (q *request) limitBody(o options) error {
	bytes, err := strconv.ParseUint(cmp.Or(o["maxrequestbodybytes"], "0"), 10, 62)
	if err != nil {
		return errors.New("option maxrequestbodybytes: write a number")
	}
	if bytes == 0 {
		return nil
	}
	return q.set("max_upload", fmt.Sprint((bytes+1<<20-1)>>20))
}

// rateLimit keeps the average rate. At level 1 the burst is the requests of one period, so it takes the shortest one
// that gives a whole number.
func (q *request) rateLimit(o options) error {
	period := cmp.Or(o["period"], "1s")
	if _, err := strconv.Atoi(period); err == nil {
		period += "s"
	}
	per, err := time.ParseDuration(period)
	average, bad := strconv.ParseUint(cmp.Or(o["average"], "0"), 10, 32)
	if err != nil || bad != nil || per <= 0 {
		return errors.New("write a number as average, and a duration as period")
	}
	if average == 0 { // no limit
		return nil
	}
	for _, unit := range []string{"s", "m", "h"} {
		length, _ := time.ParseDuration("1" + unit)
		if n := float64(average) * float64(length) / float64(per); n == math.Trunc(n) || unit == "h" {
			return q.limitRate(fmt.Sprintf("%d/%s", int64(n), unit), o)
		}
	}
	return nil
}

// forwardAuth finds the service behind an address. Like nodenet's own labels, it may only name a path that is open
// anyway: the ingress would otherwise let the labels of an image read from any service.
func (q *request) forwardAuth(o options) error {
	u, err := url.Parse(o["address"])
	if err != nil || u.Scheme != "http" || u.User != nil {
		return errors.New("forwardauth needs an address such as http://CONTAINER:PORT/PATH")
	}
	if q.rewritten() {
		return errors.New("forwardauth is not supported after a middleware that changes the path")
	}
	var auth *service
	for _, r := range q.routers {
		if s := r.service; s != nil && fmt.Sprint(s.port) == cmp.Or(u.Port(), "80") && s.isCalled(u.Hostname()) &&
			q.opens(r, cmp.Or(u.Path, "/")) {
			auth = cmp.Or(auth, s)
		}
	}
	if auth == nil {
		return fmt.Errorf("forwardauth: no router without authentication serves this path of %s: map the middleware in "+
			"traefik_labels, with forward_auth", word.Shown(u.Host))
	}
	name, _ := auth.fullName()
	if err := q.set("forward_auth", name+u.RequestURI()); err != nil || o["authresponseheaders"] == "" {
		return err
	}
	return q.set("auth_header", list(o["authresponseheaders"])...)
}

func (s *service) isCalled(name string) bool {
	return slices.ContainsFunc(s.containers, func(c *Container) bool {
		return slices.ContainsFunc(append([]string{c.Name}, c.Aliases...),
			func(n string) bool { return strings.EqualFold(n, name) })
	})
}

// opens reports whether a router serves a path unchanged to all clients of the request's route.
func (q *request) opens(r *router, path string) bool {
	if q.probing { // that router has forwardauth itself
		return false
	}
	q.probing = true
	defer func() { q.probing = false }()
	for _, host := range append([]string{""}, r.rule.hosts...) {
		for _, l := range r.listeners {
			if len(r.rule.patterns) > 0 || r.rule.match(host, path) != yes {
				continue
			}
			o, _ := q.outcome(r, l, host, path)
			if o != nil && !o.answered() && o.path == path && o.route.Regexps() == 0 && !o.route.Protected() && (!o.route.Private || q.route.Private) {
				return true
			}
		}
	}
	return false
}
