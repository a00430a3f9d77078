package ui

import (
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// headers are on every answer. The policy allows only the page's own files, no inline script or style, no frame
// around it, and no string that is parsed as HTML.
var headers = map[string]string{
	"Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
		"connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; " +
		"require-trusted-types-for 'script'",
	"Cache-Control":                "no-store",
	"Cross-Origin-Opener-Policy":   "same-origin",
	"Cross-Origin-Resource-Policy": "same-origin",
	"Referrer-Policy":              "no-referrer", // the address has the secret
	"X-Content-Type-Options":       "nosniff",
}

var secretForm = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[A-Za-z0-9_-]{20,200}$`)
})

// CheckSecret reports whether a secret is long enough, and can be part of an address.
func CheckSecret(secret string) error {
	if !secretForm().MatchString(secret) {
		return errors.New("want one line of 20 to 200 letters, digits, - and _, such as `openssl rand -hex 16` prints")
	}
	return nil
}

// guard passes on the requests that have the secret and come from the page itself, with the secret removed from the
// path. The secret is no cookie, because browsers send the cookies of localhost to all its ports.
func guard(o Options, next http.Handler) http.HandlerFunc {
	next = http.StripPrefix("/"+o.Secret, http.NewCrossOriginProtection().Handler(next))
	return func(w http.ResponseWriter, r *http.Request) {
		for name, value := range headers {
			w.Header().Set(name, value)
		}
		secret, rest, slash := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		switch host := (&url.URL{Host: r.Host}).Hostname(); {
		case !knownHost(host, o.Hosts):
			http.Error(w, fmt.Sprintf("This page is not served under the name %q. If that name is yours, start "+
				"`nodectl ui` with --allow-host.", host), http.StatusMisdirectedRequest)
		case o.Secret == "" || subtle.ConstantTimeCompare([]byte(secret), []byte(o.Secret)) != 1:
			http.Error(w, "The secret in this address is missing or old. Open the address that `nodectl ui` has printed.",
				http.StatusForbidden)
		case rest != "" && isFromOtherSite(r): // other sites may only link to the page
			http.Error(w, otherSite, http.StatusForbidden)
		case !slash:
			http.Redirect(w, r, "/"+o.Secret+"/", http.StatusFound)
		default:
			next.ServeHTTP(w, r)
		}
	}
}

const otherSite = "Other sites may not use this page."

func isFromOtherSite(r *http.Request) bool {
	site := r.Header.Get("Sec-Fetch-Site")
	return site == "cross-site" || site == "same-site"
}

// knownHost refuses DNS rebinding, in which another site points its own name at this server. That needs a name, so
// addresses are safe. The port is not compared: `ssh -L` may change it.
func knownHost(host string, allowed []string) bool {
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}
	same := func(name string) bool {
		return strings.EqualFold(strings.TrimSuffix(name, "."), strings.TrimSuffix(host, "."))
	}
	return same("localhost") || slices.ContainsFunc(allowed, same)
}
