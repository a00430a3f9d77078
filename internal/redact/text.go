package redact

import (
	"regexp"
	"strings"
	"sync"

	"nodenet/spec"
)

func lazy(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}

var (
	// Compose files double the dollar signs.
	passwordHash = lazy(`\$+(2[abxy]?\$+\d\d|apr1)\$[\w./$]{16,}`)
	absoluteURL  = lazy(`://[^\s"]*[^\s":,;]`)
	urlLogin     = lazy(`^://([^/?]*:[^/?]*)@`)
	urlParameter = lazy(`[?&][\w.-]+=[^&]+`)
)

// Text masks what is a credential by its form, wherever it came from: password hashes, and the login and the tokens in
// a URL. Errors of libraries and of older nodes quote these.
func Text(s string, mask spec.Mask) string {
	if strings.Contains(s, "$") {
		s = passwordHash().ReplaceAllStringFunc(s, mask)
	}
	if !strings.Contains(s, "://") {
		return s
	}
	return absoluteURL().ReplaceAllStringFunc(s, func(u string) string {
		if m := urlLogin().FindStringSubmatch(u); m != nil {
			u = "://" + mask(m[1]) + "@" + u[len(m[0]):]
		}
		return urlParameter().ReplaceAllStringFunc(u, func(p string) string {
			if name, value, _ := strings.Cut(p, "="); spec.SecretName("-" + name[1:]) { // also a plain "key"
				return name + "=" + mask(value)
			}
			return p
		})
	})
}
