package traefik

import (
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/spec"
)

// difference is an entry of the list in the guide. explains must hold for no more than the entry says.
type difference struct {
	name     string
	explains func(*trial) bool
}

var differences []difference

func init() { // some entries judge a related request, which refers to the list
	differences = []difference{
		{"HTTP redirects to HTTPS", (*trial).redirectsToHTTPS},
		{"Client certificates", (*trial).wantsCertificate},
		{"Order of checks", (*trial).checksInOtherOrder},
		{"403 in place of 404", (*trial).closesGap},
		{"Local names", (*trial).isLocalName},
		{"Health checks", (*trial).failsHealthCheck},
		{"Spelling of paths", (*trial).hasOddPath},
		{"Spelling of hosts", (*trial).hasOddHost},
		{"Routers without `tls`", (*trial).lacksTLSLabel},
		{"One route for all entrypoints", (*trial).usesOtherEntrypoint},
		{"TLS on a plain entrypoint", (*trial).hasTLSOnPlainEntrypoint},
		{"Equal priorities", (*trial).isTie},
		{"Final slash", (*trial).lacksFinalSlash},
		{"Invalid labels", (*trial).usesIgnoredRouter},
	}
}

// outsideGenerator are the entries about what the generated backends, clients and clusters do not have.
var outsideGenerator = []string{"Own responses", "Stripped prefixes", "Proxies in front", "Services on several nodes"}

func TestDifferencesAreDocumented(t *testing.T) {
	guide, err := os.ReadFile("../../../docs/guides/traefik.md")
	must(t, err)
	_, section, _ := strings.Cut(string(guide), "\n## Differences\n")
	section, _, _ = strings.Cut(section, "\n## ")
	var documented []string
	for _, entry := range regexp.MustCompile(`(?m)^- (?:\*\*(.+?)\.\*\*)?`).FindAllStringSubmatch(section, -1) {
		documented = append(documented, entry[1])
	}
	known := slices.Clone(outsideGenerator)
	for _, d := range differences {
		known = append(known, d.name)
	}
	slices.Sort(known)
	slices.Sort(documented)
	if diff := cmp.Diff(known, documented); diff != "" {
		t.Errorf("differences (-test +guide)\n%s", diff)
	}
}

func notFound(r response) bool { return r.is(http.StatusNotFound) }

// upgrades reports whether a response sends the request to HTTPS.
func (x *trial) upgrades(r response) bool {
	return x.scheme == "http" && r.location == "https://"+x.host+x.target
}

// route returns the open route for the request, or nil.
func (x *trial) route() *spec.IngressRoute {
	if routes := x.ourRouter().Routes; len(routes) > 0 {
		return &routes[0]
	}
	return nil
}

// privileged returns the request with each combination of client and user.
func (x *trial) privileged() (all []request) {
	for _, from := range clients {
		for _, login := range []string{"anna:sesame", "bert:sesame"} {
			q := x.request
			q.from = netip.MustParseAddr(from)
			q.login = login
			all = append(all, q)
		}
	}
	return all
}

// The ingress redirects for each route without plain HTTP, before any check, and never without a route.
func (x *trial) redirectsToHTTPS() bool {
	if x.scheme != "http" {
		return false
	}
	if x.upgrades(x.ours) && x.wants(notFound) {
		return true
	}
	if !x.upgrades(x.ours) && !notFound(x.ours) {
		return false
	}
	for e, r := range x.theirs {
		upgraded := func(q request) bool { return x.upgrades(x.askTraefik(e, q)) }
		if x.upgrades(r) || r.rejected() && (slices.ContainsFunc(x.privileged(), upgraded) || x.hasUpgrade(r)) ||
			x.upgrades(x.ours) && r.location != "" && x.hasUpgrade(r) {
			return true
		}
	}
	return false
}

// hasUpgrade reports whether the router behind a response admits nobody, and has a middleware that redirects to HTTPS.
func (x *trial) hasUpgrade(r response) bool {
	list := x.optionsOf(x.reference.router(x.t, r))["middlewares"]
	return slices.ContainsFunc(strings.Split(list, ","), func(name string) bool {
		return strings.TrimSuffix(strings.TrimSpace(name), "@docker") == "up"
	})
}

// The handshake always succeeds, and the route then admits nobody.
func (x *trial) wantsCertificate() bool {
	if x.wants(func(r response) bool { return r.text == needsCertificate }) {
		return !x.ours.served()
	}
	return x.ours.is(http.StatusForbidden) && slices.Contains(x.trace().Clients, netip.MustParsePrefix(nobody+"/32"))
}

// One router has several checks, and the request fails more than one, or fails one and matches a redirect_regexp.
func (x *trial) checksInOtherOrder() bool {
	ends := func(r response) bool { return r.rejected() || r.location != "" && x.hasRedirectRules() }
	return ends(x.ours) && x.wants(func(r response) bool {
		return ends(r) && (r.rejected() || x.ours.rejected()) && x.usesOurRouter(r)
	})
}

func (x *trial) hasRedirectRules() bool {
	route := x.route()
	return route != nil && len(route.RedirectRules) > 0
}

func (x *trial) usesOurRouter(r response) bool {
	name := x.ourRouter().Name
	return name != "" && strings.EqualFold(name, x.reference.router(x.t, r))
}

// A closed route stands where no router takes the request, or a private one where the client reaches no entrypoint.
func (x *trial) closesGap() bool {
	route := x.route()
	return x.ours.is(http.StatusForbidden) && (x.wants(notFound) || x.wants(x.upgrades)) &&
		(route == nil || route.Private && !trusted.Contains(x.from))
}

// An untrusted client asks for a route that is private because it has no public host name.
func (x *trial) isLocalName() bool {
	route := x.route()
	return x.ours.is(http.StatusForbidden) && !trusted.Contains(x.from) && route != nil && route.Private &&
		(route.Host == "" || route.LocalUse())
}

// The first check runs before the first request.
func (x *trial) failsHealthCheck() bool {
	return x.ours.is(http.StatusServiceUnavailable) && strings.HasSuffix(x.trace().Problem, "has no ready backend") &&
		slices.ContainsFunc(x.labelsOf(x.ourRouter().Containers), func(value string) bool { return value == "/down" })
}

func (c *court) labelsOf(containers []string) (values []string) {
	for _, container := range c.containers {
		if slices.Contains(containers, container.Name) {
			for _, value := range container.Labels {
				values = append(values, value)
			}
		}
	}
	return values
}

// optionsOf returns the labels of a router.
func (c *court) optionsOf(router string) map[string]string {
	for _, container := range c.containers {
		if options := optionsOf(container.Labels, "routers", router); len(options) > 0 {
			return options
		}
	}
	return nil
}

// An unusual path is refused, or treated like its decoded and clean form.
func (x *trial) hasOddPath() bool {
	written, query, hasQuery := strings.Cut(x.target, "?")
	decoded, err := url.PathUnescape(written)
	must(x.t, err)
	clean := path.Clean(decoded)
	if strings.HasSuffix(decoded, "/") && clean != "/" {
		clean += "/"
	}
	ambiguous := strings.ContainsAny(written, `;\%`) || strings.ToLower(written) != written || strings.Contains(written, "..") ||
		clean != written
	// A backend may ignore the final slash too.
	refused := strings.HasPrefix(x.trace().Problem, "refused: ") && (ambiguous || x.route() != nil)
	if refused && x.ours.is(http.StatusBadRequest, http.StatusForbidden) {
		return true
	}
	usual := x.request
	usual.target = (&url.URL{Path: clean}).EscapedPath()
	if hasQuery {
		usual.target += "?" + query
	}
	return usual.target != x.target && x.treatedLike(usual)
}

// The name in the handshake, and the case, port and final dot of the host have no effect.
func (x *trial) hasOddHost() bool {
	usual := x.request
	usual.host = x.name()
	usual.sni = ""
	return usual != x.request && x.treatedLike(usual)
}

// treatedLike reports whether the ingress does with the request what it does with another one, which passes.
func (x *trial) treatedLike(usual request) bool {
	y := x.try(usual)
	verdict := y.verdict()
	alike := y.ours.status == x.ours.status || x.hasRedirectRules() // those see the URL as it is written
	return y.trace().Route == x.trace().Route && alike && verdict != opened && verdict != unexplained
}

// followsRouter reports whether nodenet responds as Traefik does on an entrypoint.
func (x *trial) followsRouter(e entrypoint, scheme string) bool {
	q := x.request
	q.scheme = scheme
	r := x.askTraefik(e, q)
	anyScheme := strings.NewReplacer("https", "http")
	if r.served() && anyScheme.Replace(r.text) == anyScheme.Replace(x.ours.text) {
		return true
	}
	return x.usesOurRouter(r) && (r.text == x.ours.text || r.rejected() && x.ours.rejected() || x.upgrades(x.ours) ||
		x.ours.is(http.StatusForbidden) && e.private && !trusted.Contains(x.from) || x.dependsOnScheme(r, scheme))
}

// dependsOnScheme reports whether one of two responses of a router is a redirect, which may apply to one scheme only.
func (x *trial) dependsOnScheme(r response, scheme string) bool {
	return x.upgrades(r) || scheme != x.scheme && (r.location != "" || x.ours.location != "")
}

// A router without the label is served on an entrypoint for TLS, whether that has http.tls or not. One that only
// redirects to HTTPS leaves it to a router with the label.
func (x *trial) lacksTLSLabel() bool {
	if x.scheme == "https" && x.route() != nil && x.wants(x.hasUpgradeWithoutTLS) {
		return true
	}
	return slices.ContainsFunc(x.reference.entrypoints,
		func(e entrypoint) bool { return e.scheme == "https" && x.followsRouter(e, "http") })
}

func (x *trial) hasUpgradeWithoutTLS(r response) bool {
	return x.hasUpgrade(r) && !strings.EqualFold(x.optionsOf(x.reference.router(x.t, r))["tls"], "true")
}

// The route is that of the router which Traefik uses on another entrypoint, or for the other scheme.
func (x *trial) usesOtherEntrypoint() bool {
	return slices.ContainsFunc(x.reference.entrypoints, func(e entrypoint) bool {
		_, asked := x.theirs[e]
		return !asked && x.followsRouter(e, e.scheme) || e.scheme == "http" && x.followsRouter(e, "https")
	})
}

// The route's router has TLS, but only entrypoints without it, where Traefik prefers another router.
func (x *trial) hasTLSOnPlainEntrypoint() bool {
	route := x.route()
	names := x.optionsOf(x.ourRouter().Name)["entrypoints"]
	if route == nil || route.AllowHTTP || strings.Contains(names, "websecure") {
		return false
	}
	q := x.request
	q.scheme = "https"
	return slices.ContainsFunc(x.reference.entrypoints, func(e entrypoint) bool {
		name := map[bool]string{false: "web", true: "lan"}[e.private]
		isOn := strings.Contains(names, name) || names == "" && strings.Contains(x.files["arguments"], name+".asdefault") &&
			!strings.Contains(x.files["arguments"], "websecure.asdefault")
		return e.scheme == "http" && isOn && !notFound(x.askTraefik(e, q))
	})
}

// Traefik has taken another router of the same priority, on any entrypoint.
func (x *trial) isTie() bool {
	ours := x.ourRouter().Name
	for _, e := range x.reference.entrypoints {
		for _, scheme := range []string{"http", "https"} {
			q := x.request
			q.scheme = scheme
			theirs := x.reference.router(x.t, x.askTraefik(e, q))
			if ours != "" && theirs != "" && !strings.EqualFold(ours, theirs) && x.priorityOf(ours) == x.priorityOf(theirs) {
				return true
			}
		}
	}
	return false
}

func (c *court) priorityOf(router string) int {
	options := c.optionsOf(router)
	if n, _ := strconv.Atoi(options["priority"]); n != 0 {
		return n
	}
	if options["rule"] == "" { // the containers of the generator have names of one length
		return len("Host(`app.example.com`)")
	}
	return len(options["rule"])
}

// A prefix that ends in a slash gets the path without it too, unless a router does.
func (x *trial) lacksFinalSlash() bool {
	route := x.route()
	below := x.request
	below.target += "/"
	return route != nil && route.Path == x.target && !route.Exact && (x.wants(notFound) || x.wants(x.upgrades)) &&
		strings.Contains(x.optionsOf(x.ourRouter().Name)["rule"], below.target) && x.try(below).verdict() != unexplained
}

// Traefik has logged an error for the router of the route, or for a container that it needs.
func (x *trial) usesIgnoredRouter() bool {
	r := x.ourRouter()
	if r.Name == "" {
		return false
	}
	names := strings.Join(slices.Concat(r.Containers, r.Needs), "|")
	ignored := regexp.MustCompile(`(?i)ERR .*(container[= ](` + names + `)\b|error=.*routerName=(\w+-)?` + r.Name + `\b)`)
	return ignored.MatchString(x.reference.errors())
}
