package spec

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"nodenet/spec/word"
)

// RateLimit is how many requests one client may send in a period.
type RateLimit struct {
	Requests int      `json:"requests" cbor:"1,keyasint"`
	Per      Duration `json:"per" cbor:"2,keyasint"` // a second, a minute or an hour
	// Burst is how many may come at once; 0: all of Requests.
	Burst int `json:"burst,omitempty" cbor:"3,keyasint,omitempty"`
}

var ratePeriods = map[string]time.Duration{"s": time.Second, "m": time.Minute, "h": time.Hour}

// String returns the rate as people write it: 100/m.
func (l RateLimit) String() string {
	return fmt.Sprintf("%d/%s", l.Requests, strings.TrimPrefix(word.Short(time.Duration(l.Per)), "1"))
}

func parseRateLimit(s string) (RateLimit, error) {
	count, unit, _ := strings.Cut(s, "/")
	n, err := word.Number(count, 1, 1_000_000)
	if err != nil || ratePeriods[unit] == 0 {
		return RateLimit{}, fmt.Errorf("%s: not a rate, write 1 to 1000000 requests and /s, /m or /h, e.g. 100/m", s)
	}
	return RateLimit{Requests: n, Per: Duration(ratePeriods[unit])}, nil
}

// AuthService is the service that decides whether a request may pass.
type AuthService struct {
	Service  string `json:"service" cbor:"1,keyasint"` // NAME.NAMESPACE
	Port     uint16 `json:"port,omitempty" cbor:"2,keyasint,omitempty"`
	PortName string `json:"portName,omitempty" cbor:"3,keyasint,omitempty"`
	Path     string `json:"path" cbor:"4,keyasint"` // perhaps with a query
}

// Route returns a route that leads to the service.
func (a AuthService) Route() *IngressRoute {
	path, _, _ := strings.Cut(a.Path, "?")
	return &IngressRoute{Path: path, Exact: true, Service: a.Service, Port: a.Port, PortName: a.PortName}
}

// String returns SERVICE.NAMESPACE[:PORT]/PATH.
func (a AuthService) String() string { return a.Route().To() + a.Path }

func parseAuthService(s string) (AuthService, error) {
	service, path, ok := strings.Cut(s, "/")
	if !ok || strings.HasPrefix(path, "/") {
		return AuthService{}, fmt.Errorf("%s: not a service of the cluster and a path, write e.g. oauth2-proxy:4180/oauth2/auth", s)
	}
	var r IngressRoute
	if err := r.setService(service); err != nil {
		return AuthService{}, err
	}
	a := AuthService{r.Service, r.Port, r.PortName, "/" + path}
	if err := a.Route().validateService(); err != nil {
		return a, err
	}
	if _, err := parsePath(a.Route().Path); err != nil {
		return a, err
	}
	_, err := parseLocation(a.Path)
	return a, err
}

// parseLocation parses where a client is sent: a URL, or a path of the host that it has asked for.
func parseLocation(s string) (string, error) {
	odd := func(c rune) bool { return c <= ' ' || c > '~' || strings.ContainsRune(`\"<>{}$`, c) }
	u, err := url.Parse(s)
	if err == nil && !strings.ContainsFunc(s, odd) && u.User == nil {
		if (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != "" && !strings.Contains(u.Host, "*") ||
			strings.HasPrefix(s, "/") && !strings.HasPrefix(s, "//") {
			return s, nil
		}
	}
	return "", fmt.Errorf("%s: not a URL or path without variables, write e.g. https://example.com or /new", word.Shown(s))
}

var redirectSetting = Setting[IngressRoute]{
	Name: "redirect", Args: "URL [STATUS]",
	Help: "redirect clients there, with the rest of their path, instead of forwarding to a service (STATUS: 301, 302, " +
		"307, default 308)",
	Set: func(r *IngressRoute, args []string) (err error) {
		if r.Redirect, err = parseLocation(args[0]); err != nil || len(args) == 1 {
			return err
		}
		r.RedirectStatus, err = parseRedirectStatus(args[1])
		return err
	},
	Lines: func(r *IngressRoute) []Directive {
		if r.RedirectStatus != 0 {
			return []Directive{{Args: []string{r.Redirect, strconv.Itoa(r.RedirectStatus)}}}
		}
		return lineIf(r.Redirect != "", r.Redirect)
	},
}

// RedirectsToItself reports whether the route would get the requests that its redirect causes, whatever they are
// for. A more specific route is not considered, and a route with conditions may not get them.
func (r *IngressRoute) RedirectsToItself() bool {
	to, err := url.Parse(r.Redirect)
	if err != nil || r.Redirect == "" || r.Conditional() || to.Host != "" && !strings.EqualFold(to.Host, r.Host) {
		return false
	}
	return r.Covers("/" + strings.TrimPrefix(to.Path, "/"))
}

// ForRedirect returns the route without its service, and without the settings that need one.
func (r IngressRoute) ForRedirect() IngressRoute {
	return IngressRoute{
		Host: r.Host, Path: r.Path, Exact: r.Exact, Source: r.Source, Redirect: r.Redirect, RedirectStatus: r.RedirectStatus,
		Certificate: r.Certificate, CertificateKey: r.CertificateKey, AllowHTTP: r.AllowHTTP, Log: r.Log,
		ResponseHeaders: r.ResponseHeaders, Clients: r.Clients, Users: r.Users, RateLimit: r.RateLimit,
		Private: r.Private, Public: r.Public, StringPrefix: r.StringPrefix, Named: r.Named,
		Name: r.Name, MatchHost: r.MatchHost, MatchPath: r.MatchPath,
		RedirectRules: r.RedirectRules, RedirectAsHTTP: r.RedirectAsHTTP,
		CORS: r.CORS,
	}
}

// parseAuthHeader parses the name of a header that an authentication service may set.
func parseAuthHeader(s string) (string, error) {
	if strings.EqualFold(s, "host") {
		return "", fmt.Errorf("%s: only request_header can change it", s)
	}
	return s, checkHeaderName(s)
}

// validateCombination finds settings that have no effect with or without others.
func (r *IngressRoute) validateCombination() error {
	switch {
	case r.Private && r.Public:
		return errors.New("private and public exclude each other")
	case r.StripPrefix && r.ReplacePrefix != "":
		return errors.New("strip_prefix and replace_prefix exclude each other")
	case !r.BackendTLS && (r.BackendName != "" || r.BackendCA != "" || r.BackendInsecure):
		return errors.New("backend_name, backend_ca and backend_insecure need backend_tls: add it")
	case r.BackendInsecure && r.BackendCA != "":
		return errors.New("backend_insecure and backend_ca exclude each other: keep backend_ca to verify the service")
	case !r.Authenticated() && (len(r.AuthHeaders) > 0 || r.AuthLogin != ""):
		return errors.New("auth_header and auth_login need forward_auth: add it")
	case r.AddSlash && (r.Exact || r.Path == "/"):
		return errors.New("add_slash: needs a route with a path and without $, such as example.com/app")
	case r.StringPrefix && (r.Exact || r.Path == "/"):
		return errors.New("string_prefix: needs a route with a path and without $, such as example.com/app")
	case !r.OnlyRedirects():
		return nil
	case r.Service != "":
		return errors.New("redirect and a service exclude each other: leave the service out")
	case r.RedirectsToItself():
		return fmt.Errorf("redirect %s: loops back to this route; for its path alone, end the route with $", r.Redirect)
	}
	allowed := []string{"redirect", "certificate", "allow_http", "response_header", "client", "user", "rate_limit", "log",
		"private", "public", "string_prefix", "match_host", "match_path", "redirect_regexp", "redirect_as_http"}
	for _, d := range Print(r, IngressSettings) {
		if !slices.Contains(allowed, d.Name) && !strings.HasPrefix(d.Name, "cors_") {
			return fmt.Errorf("redirect and %s exclude each other: no service gets the requests", d.Name)
		}
	}
	return nil
}
