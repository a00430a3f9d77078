package spec

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strings"
	"time"

	"nodenet/spec/word"
)

// IngressRoute leads the web requests for a host name and a path to a service.
// Every node takes them.
type IngressRoute struct {
	// Host is the name in the request, in lower case: photos.example.com, or
	// *.example.com for all names with one more label; empty: every name.
	Host string `json:"host,omitempty" cbor:"1,keyasint,omitempty"`
	// Path begins with a slash. It stands for what is below it too, unless Exact.
	Path    string `json:"path" cbor:"2,keyasint"`
	Exact   bool   `json:"exact,omitempty" cbor:"3,keyasint,omitempty"`
	Service string `json:"service" cbor:"4,keyasint"` // NAME.NAMESPACE; empty with Redirect
	// Port or PortName is the service's port; without either, its first TCP port.
	Port     uint16 `json:"port,omitempty" cbor:"5,keyasint,omitempty"`
	PortName string `json:"portName,omitempty" cbor:"6,keyasint,omitempty"`
	Source   string `json:"source,omitempty" cbor:"8,keyasint,omitempty"` // where it was declared: one of the From constants

	// Certificate and CertificateKey are files on every node, or CertificateACME
	// alone; see also HasSecret. They apply to all routes with the host name. Empty: the cluster signs one.
	Certificate    string `json:"certificate,omitempty" cbor:"10,keyasint,omitempty"`
	CertificateKey string `json:"certificateKey,omitempty" cbor:"11,keyasint,omitempty"`
	AllowHTTP      bool   `json:"allowHttp,omitempty" cbor:"9,keyasint,omitempty"` // answer requests without TLS instead of a redirect
	// PassThrough leads TLS connections for the host name to the service, which has the certificate.
	PassThrough bool `json:"passThrough,omitempty" cbor:"20,keyasint,omitempty"`

	StripPrefix     bool     `json:"stripPrefix,omitempty" cbor:"7,keyasint,omitempty"`    // the service gets paths without Path
	ReplacePrefix   string   `json:"replacePrefix,omitempty" cbor:"21,keyasint,omitempty"` // the service gets paths with this one in place of Path
	RequestHeaders  []Header `json:"requestHeaders,omitempty" cbor:"12,keyasint,omitempty"`
	ResponseHeaders []Header `json:"responseHeaders,omitempty" cbor:"13,keyasint,omitempty"`
	Sticky          bool     `json:"sticky,omitempty" cbor:"14,keyasint,omitempty"` // a cookie keeps a browser at its backend

	// Private serves only trusted clients, and Public everyone. Without either, the host name decides: see LocalUse.
	Private bool `json:"private,omitempty" cbor:"35,keyasint,omitempty"`
	Public  bool `json:"public,omitempty" cbor:"36,keyasint,omitempty"`

	Clients     []netip.Prefix `json:"clients,omitempty" cbor:"15,keyasint,omitempty"`     // that are allowed; empty: all
	Users       []string       `json:"users,omitempty" cbor:"16,keyasint,omitempty"`       // NAME:HASH, by bcrypt or apr1; empty: no password is asked for
	MaxUploadMB int            `json:"maxUploadMB,omitempty" cbor:"17,keyasint,omitempty"` // 0: no limit
	Timeout     Duration       `json:"timeout,omitzero" cbor:"18,keyasint,omitempty"`      // until an answer begins; 0: none
	Log         bool           `json:"log,omitempty" cbor:"19,keyasint,omitempty"`         // each request has a line in the entry's log

	OddPaths  bool      `json:"oddPaths,omitempty" cbor:"22,keyasint,omitempty"` // paths with //, . and .. reach the service as they are
	Compress  bool      `json:"compress,omitempty" cbor:"23,keyasint,omitempty"`
	RateLimit RateLimit `json:"rateLimit,omitzero" cbor:"24,keyasint,omitzero"` // zero: none

	// Redirect is a URL or path that takes the place of Host and Path. Such a route has no service.
	Redirect       string `json:"redirect,omitempty" cbor:"25,keyasint,omitempty"`
	RedirectStatus int    `json:"redirectStatus,omitempty" cbor:"26,keyasint,omitempty"` // 0: 308
	AddSlash       bool   `json:"addSlash,omitempty" cbor:"27,keyasint,omitempty"`       // requests for Path are redirected to Path/

	BackendTLS      bool   `json:"backendTls,omitempty" cbor:"28,keyasint,omitempty"`      // the service speaks HTTPS
	BackendName     string `json:"backendName,omitempty" cbor:"29,keyasint,omitempty"`     // in its certificate
	BackendCA       string `json:"backendCa,omitempty" cbor:"30,keyasint,omitempty"`       // a file on every node; empty: the system's authorities
	BackendInsecure bool   `json:"backendInsecure,omitempty" cbor:"31,keyasint,omitempty"` // any certificate is accepted

	ForwardAuth AuthService `json:"forwardAuth,omitzero" cbor:"32,keyasint,omitzero"`   // zero: none is asked
	AuthHeaders []string    `json:"authHeaders,omitempty" cbor:"33,keyasint,omitempty"` // of its answer, that the service gets
	AuthLogin   string      `json:"authLogin,omitempty" cbor:"34,keyasint,omitempty"`   // where browsers go if it answers 401

	// StringPrefix makes Path match every path that begins with its characters: /app matches /apple too.
	StringPrefix bool `json:"stringPrefix,omitempty" cbor:"37,keyasint,omitempty"`

	// Name tells apart the routes of one host and path. Such a route takes the requests that meet all its conditions.
	Name      string  `json:"name,omitempty" cbor:"40,keyasint,omitempty"`
	MatchHost []Match `json:"matchHost,omitempty" cbor:"41,keyasint,omitempty"` // in lower case, without a port
	MatchPath []Match `json:"matchPath,omitempty" cbor:"42,keyasint,omitempty"` // decoded, without the query

	RedirectRules []RedirectRule `json:"redirectRules,omitempty" cbor:"43,keyasint,omitempty"` // the first that changes the URL counts
	// RedirectAsHTTP makes RedirectRules see every URL with the scheme http.
	RedirectAsHTTP bool          `json:"redirectAsHttp,omitempty" cbor:"44,keyasint,omitempty"`
	Rewrites       []RewriteRule `json:"rewrites,omitempty" cbor:"45,keyasint,omitempty"` // in turn, after StripPrefix and ReplacePrefix

	CORS CORS `json:"cors,omitzero" cbor:"47,keyasint,omitzero"` // zero: preflight requests go to the service

	// Named is set on a route from labels that end in a name, such as nodenet.io/ingress.admin.
	Named bool `json:"-" cbor:"38,keyasint,omitempty"`
	// AuthApproved is set on a route from labels if the Nodefile of its node has the same ForwardAuth.
	AuthApproved bool `json:"-" cbor:"39,keyasint,omitempty"`
	// AuthPending is set on a route from labels while no service has the short name that they give to ForwardAuth.
	AuthPending bool `json:"-" cbor:"52,keyasint,omitempty"`
}

// WithoutOrigin returns the route without the fields that describe where it was declared.
func (r IngressRoute) WithoutOrigin() IngressRoute {
	r.Source, r.Named, r.AuthApproved = "", false, false
	r.AuthPending = false
	return r
}

// CertificateACME is the Certificate that comes from a public authority.
const CertificateACME = "acme"

// Header is a header that a route sets or, with an empty value, removes.
type Header struct {
	Name  string `json:"name" cbor:"1,keyasint"`
	Value string `json:"value,omitempty" cbor:"2,keyasint,omitempty"`
}

// IngressSettings are the directives of an `ingress` block.
var IngressSettings = append([]Setting[IngressRoute]{
	{Name: "certificate", Args: "acme | FILE KEYFILE", Help: "acme: from Let's Encrypt; or PEM files on every node " +
		"(default: the cluster's CA issues one)",
		Set: func(r *IngressRoute, args []string) (err error) {
			if len(args) == 1 {
				if r.Certificate, err = word.OneOf(CertificateACME)(args[0]); err != nil {
					return fmt.Errorf("%s: write acme, or FILE KEYFILE for a certificate and its key", word.Shown(args[0]))
				}
				return nil
			}
			if r.Certificate, err = word.AbsPath(args[0]); err == nil {
				r.CertificateKey, err = word.AbsPath(args[1])
			}
			return err
		},
		Lines: func(r *IngressRoute) []Directive {
			return lineIf(r.Certificate != "", slices.DeleteFunc([]string{r.Certificate, r.CertificateKey},
				func(s string) bool { return s == "" })...)
		}},
	Flag("allow_http", "serve plain HTTP too, instead of redirecting clients to HTTPS",
		func(r *IngressRoute) *bool { return &r.AllowHTTP }),
	Flag("pass_through", "forward TLS connections for the host name to the service, without TLS termination",
		func(r *IngressRoute) *bool { return &r.PassThrough }),
	Flag("string_prefix", "the path also matches within a segment: /app matches /apple",
		func(r *IngressRoute) *bool { return &r.StringPrefix }),
	Flag("strip_prefix", "remove the route's path prefix before forwarding the request",
		func(r *IngressRoute) *bool { return &r.StripPrefix }),
	One("replace_prefix", "PATH", "replace the route's path prefix with this one before forwarding the request",
		func(r *IngressRoute) *string { return &r.ReplacePrefix }, parsePath).WithTypos(prefixTypo).
		WithSecret(secretString(hideAll, func(r *IngressRoute) *string { return &r.ReplacePrefix })),
	headerSetting("request_header", "header to set in requests; without a value: to remove",
		func(r *IngressRoute) *[]Header { return &r.RequestHeaders }, func(string) bool { return true }),
	headerSetting("response_header", "header to set in responses; without a value: to remove",
		func(r *IngressRoute) *[]Header { return &r.ResponseHeaders }, SecretName),
	Flag("sticky", "sticky sessions: a cookie keeps each browser at "+
		"its backend", func(r *IngressRoute) *bool { return &r.Sticky }),
	Flag("private", "serve only trusted clients (default for local-use names, such as those under home.arpa)",
		func(r *IngressRoute) *bool { return &r.Private }).AsProtection(),
	Flag("public", "serve the internet too (default for all other names)", func(r *IngressRoute) *bool { return &r.Public }),
	Prefixes("client", "clients that are allowed (default: all)",
		func(r *IngressRoute) *[]netip.Prefix { return &r.Clients }).AsProtection(),
	Each("user", "NAME:HASH...", "user for basic auth, as printed by htpasswd -nB NAME",
		func(r *IngressRoute) *[]string { return &r.Users }, parseUser).WithSecret(secretHashes).AsProtection(),
	One("max_upload", "MEGABYTES", "limit for the body of a request",
		func(r *IngressRoute) *int { return &r.MaxUploadMB }, word.IntIn(1, 1<<20)),
	One("timeout", "DURATION", "time that the service has to begin its response",
		func(r *IngressRoute) *Duration { return &r.Timeout }, Between(time.Second, 24*time.Hour, time.Millisecond)),
	Flag("log", "write a line for each request to the ingress log", func(r *IngressRoute) *bool { return &r.Log }),
	Flag("odd_paths", "paths with //, . or .. reach the service as they are, as the keys of S3 need",
		func(r *IngressRoute) *bool { return &r.OddPaths }),
	Flag("compress", "compress text responses with zstd or gzip", func(r *IngressRoute) *bool { return &r.Compress }),
	rateLimitSetting,
	redirectSetting,
	Flag("add_slash", "redirect the route's path to the same with a final slash",
		func(r *IngressRoute) *bool { return &r.AddSlash }),
	Flag("backend_tls", "the service uses HTTPS; its certificate is verified",
		func(r *IngressRoute) *bool { return &r.BackendTLS }),
	One("backend_name", "NAME", "name in the service's certificate (default: the route's host name)",
		func(r *IngressRoute) *string { return &r.BackendName }, word.Host),
	One("backend_ca", "FILE", "the service's certificate or its CA, in PEM on every node (default: the system's)",
		func(r *IngressRoute) *string { return &r.BackendCA }, word.AbsPath),
	Flag("backend_insecure", "do not verify the service's certificate",
		func(r *IngressRoute) *bool { return &r.BackendInsecure }),
	One("forward_auth", "SERVICE[:PORT]/PATH", "service that authorizes each request",
		func(r *IngressRoute) *AuthService { return &r.ForwardAuth }, parseAuthService).
		WithSecret(secretString(HideQuery, func(r *IngressRoute) *string { return &r.ForwardAuth.Path })).AsProtection(),
	Each("auth_header", "NAME...", "header of forward_auth's response that the service gets",
		func(r *IngressRoute) *[]string { return &r.AuthHeaders }, parseAuthHeader).AsProtection(),
	One("auth_login", "URL", "where browsers are sent if forward_auth responds 401",
		func(r *IngressRoute) *string { return &r.AuthLogin }, parseLocation),
	matchSetting("match_host", "regular expression that the host name must match; the route needs a name: HOST@NAME/PATH",
		func(r *IngressRoute) *[]Match { return &r.MatchHost }),
	matchSetting("match_path", "regular expression that the path must match; the route needs a name: HOST@NAME/PATH",
		func(r *IngressRoute) *[]Match { return &r.MatchPath }),
	redirectRuleSetting,
	Flag("redirect_as_http", "redirect_regexp sees the scheme http in requests over HTTPS too",
		func(r *IngressRoute) *bool { return &r.RedirectAsHTTP }),
	rewriteSetting,
}, corsSettings...)

// framing are the headers by which both ends find the end of a message and of a connection.
var framing = []string{"connection", "content-length", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"}

func checkHeaderName(name string) error {
	token := func(c rune) bool { return c <= ' ' || c > '~' || strings.ContainsRune(`()<>@,;:\"/[]?={}`, c) }
	if strings.ContainsFunc(name, token) || name == "" {
		return fmt.Errorf("%s: not the name of a header", name)
	}
	if slices.Contains(framing, strings.ToLower(name)) {
		return fmt.Errorf("%s: is about the connection, and no route can change it", name)
	}
	return nil
}

// headerSetting is a header on each line. secret says by a header's name whether its value is secret.
func headerSetting(name, help string, at func(*IngressRoute) *[]Header, secret func(string) bool) Setting[IngressRoute] {
	return Setting[IngressRoute]{
		Name: name, Args: "NAME [VALUE...]", Help: help, Repeat: true, Commas: true, Typos: headerTypo,
		Set: func(r *IngressRoute, args []string) error {
			if err := checkHeaderName(args[0]); err != nil {
				return err
			}
			value := strings.Join(args[1:], " ")
			if strings.ContainsFunc(value, func(c rune) bool { return c < ' ' || c == 0x7f }) {
				return fmt.Errorf("%s: a value has no line breaks or control characters", args[0])
			}
			*at(r) = append(slices.Clip(*at(r)), Header{args[0], value})
			return nil
		},
		Lines: func(r *IngressRoute) []Directive {
			return linesOf(*at(r), func(h Header) []string {
				if h.Value == "" {
					return []string{h.Name}
				}
				return []string{h.Name, h.Value}
			})
		},
	}.WithSecret(secretHeaders(secret, at))
}

// parsePath parses a path, perhaps with a slash at its end.
func parsePath(s string) (string, error) {
	odd := func(c rune) bool { return c <= ' ' || c > '~' || strings.ContainsRune(`#?%$\`, c) }
	clean := path.Clean(s)
	if strings.ContainsFunc(s, odd) || !strings.HasPrefix(s, "/") || s != clean && s != clean+"/" {
		return "", fmt.Errorf("%s: not a path, write e.g. /album", s)
	}
	return s, nil
}

// ParseIngress parses [HOST][/PATH] and SERVICE[.NAMESPACE][:PORT].
func ParseIngress(route, service string) (r IngressRoute, err error) {
	if r, err = ParseIngressRoute(route); err != nil {
		return r, err
	}
	if err = r.setService(service); err != nil {
		return r, err
	}
	return r, r.validateService()
}

func (r *IngressRoute) setService(service string) (err error) {
	name, port, ported := strings.Cut(service, ":")
	short, namespace := SplitName(strings.ToLower(name))
	r.Service = short + "." + namespace
	if ported {
		if r.Port, err = word.Port(port); err != nil {
			r.PortName, err = word.PortName(port)
		}
		if err != nil {
			return fmt.Errorf("%s: the port is neither a number nor a name, write e.g. %s:80", service, name)
		}
	}
	return nil
}

// ParseIngressRoute parses [HOST][@NAME][/PATH], by which a route is known.
func ParseIngressRoute(s string) (r IngressRoute, err error) {
	host, below, _ := strings.Cut(s, "/")
	if rest, ok := strings.CutPrefix(below, "/"); ok && strings.HasSuffix(host, ":") {
		return r, fmt.Errorf("%s: leave the scheme out, write %s", word.Shown(s), word.Shown(cmp.Or(rest, "HOST/PATH")))
	}
	host, name, named := strings.Cut(host, "@")
	if named && name == "" {
		return r, fmt.Errorf("%s: no name after @, write e.g. example.com@images", word.Shown(s))
	}
	r.Name = name
	if host, err = word.Punycode(host); err != nil {
		return r, err
	}
	r.Host, r.Path = strings.ToLower(strings.TrimSuffix(host, ".")), "/"+below
	if r.Host == "*" {
		r.Host = ""
	}
	if r.Path, r.Exact = strings.CutSuffix(r.Path, "$"); !r.Exact && r.Path != "/" {
		r.Path = strings.TrimSuffix(r.Path, "/")
	}
	if s == "" {
		return r, errors.New("no route, write HOST, /PATH or HOST/PATH")
	}
	return r, r.validateRoute()
}

// Key is the route as people write it, and the key of its records:
// photos.example.com/album, with a final $ if the path stands for itself alone.
func (r *IngressRoute) Key() string {
	host := r.Host
	if r.Name != "" {
		host += "@" + r.Name
	}
	switch {
	case r.Exact:
		return host + r.Path + "$"
	case r.Path == "/":
		return cmp.Or(host, "/")
	}
	return host + r.Path
}

// Protected reports whether a route is for some clients or users only.
func (r *IngressRoute) Protected() bool { return len(r.Clients)+len(r.Users) > 0 || r.Authenticated() }

// Authenticated reports whether a route has forward_auth.
func (r *IngressRoute) Authenticated() bool { return r.ForwardAuth != AuthService{} }

// Covers reports whether a path is the route's or, unless it is exact, below it. It ignores the route's conditions.
func (r *IngressRoute) Covers(path string) bool {
	rest, ok := strings.CutPrefix(path, r.Path)
	return ok && (rest == "" || !r.Exact && (r.Path == "/" || rest[0] == '/' || r.StringPrefix))
}

// To is the service as people write it.
func (r *IngressRoute) To() string {
	switch {
	case r.Port != 0:
		return fmt.Sprintf("%s:%d", r.Service, r.Port)
	case r.PortName != "":
		return r.Service + ":" + r.PortName
	}
	return r.Service
}

// Validate returns what is wrong with a route, or nil.
func (r *IngressRoute) Validate() error {
	if err := r.validateRoute(); err != nil {
		return err
	}
	if err := r.validateService(); err != nil {
		return err
	}
	if r.Certificate == CertificateACME && r.Host == "" {
		return errors.New("certificate acme: needs a route with a host name; for others use files or the cluster's own certificate")
	}
	if r.PassThrough && (r.Host == "" || r.Path != "/" || r.Exact) {
		return errors.New("pass_through: needs a route with a host name alone, because the paths are encrypted")
	}
	if r.PassThrough && r.Certificate != "" {
		return errors.New("pass_through and certificate exclude each other: the service has the certificate")
	}
	if r.PassThrough {
		for _, d := range Print(r, IngressSettings) {
			if !slices.Contains([]string{"pass_through", "private", "public", "client", "log"}, d.Name) {
				return fmt.Errorf("pass_through and %s exclude each other: only the service can read the requests", d.Name)
			}
		}
	}
	if err := cmp.Or(r.validateRegexps(), r.validateCombination()); err != nil {
		return err
	}
	typed := r
	if r.HasSecret() {
		typed = new(*r)
		typed.Certificate = ""
	}
	var f faults
	checkSettings(typed, IngressSettings, &f)
	return f.join()
}

func (r *IngressRoute) validateService() error {
	if r.To() == "" {
		if r.OnlyRedirects() {
			return nil
		}
		return errors.New("no service, write SERVICE[.NAMESPACE][:PORT] after the route, or give it a redirect")
	}
	name, namespace, _ := strings.Cut(r.Service, ".")
	if !word.IsLabel(name) || !word.IsLabel(namespace) {
		return fmt.Errorf("%s: not a service, write SERVICE[.NAMESPACE][:PORT]", r.To())
	}
	if name, err := word.PortName(r.PortName); r.PortName != "" && (err != nil || name != r.PortName || r.Port != 0) {
		return fmt.Errorf("%s: not the name of a port, write one number or one name", r.To())
	}
	return nil
}

func (r *IngressRoute) validateRoute() error {
	if r.Host != "" {
		name, err := word.Domain(strings.TrimPrefix(r.Host, "*."))
		if err != nil || name != strings.TrimPrefix(r.Host, "*.") {
			return fmt.Errorf("%s: not a host name, write e.g. photos.example.com or *.example.com", r.Host)
		}
	}
	if r.Name != "" && !word.IsLabel(r.Name) {
		return fmt.Errorf("@%s: not a route's name, write lower-case letters, digits and hyphens", word.Shown(r.Name))
	}
	if _, err := parsePath(r.Path); err != nil {
		return err
	}
	if !r.Exact && r.Path != path.Clean(r.Path) {
		return fmt.Errorf("%s: only a path that stands for itself alone has a slash at its end", r.Path)
	}
	return nil
}
