package ingress

import (
	"slices"
	"strconv"
	"strings"

	"nodenet/daemon/kubernetes/mirror"
	"nodenet/spec/word"
)

// The advice for a closed route. It keeps the protection, because a route without it would serve everyone.
const (
	ingressAdd      = "`nodectl ingress add`"
	orOldController = "keep the old controller for this Ingress, behind a LoadBalancer"
	fixProtection   = "move the protection to a route of " + ingressAdd + ", or " + orOldController
	fixLogin        = "route to the Service with " + ingressAdd + " and --user or --forward-auth, or " + orOldController
	fixRateLimit    = "route to the Service with " + ingressAdd + " and --rate-limit, or " + orOldController
	fixBackendCA    = "route to the Service with " + ingressAdd + " and --backend-ca, or " + orOldController
)

const textClosedBy = "is closed by the annotation"

// closure is an annotation that closes routes.
type closure struct {
	key, why, fix string
	options       []option // that give a route of nodenet the same protection; none: it has no equivalent
}

// option is a flag of `nodectl ingress add`.
type option struct {
	flag  string
	value string // as a shell reads it; empty: the operator has to choose it
}

const (
	flagUser        = "--user"
	flagForwardAuth = "--forward-auth"
	flagRateLimit   = "--rate-limit"
	flagBackendCA   = "--backend-ca"
)

// placeholder returns what stands for an unknown value. The command refuses each, so none leaves a route unprotected.
func placeholder(flag string) string {
	return map[string]string{flagUser: "NAME:HASH", flagForwardAuth: "'SERVICE[:PORT]/PATH'",
		flagRateLimit: "REQUESTS/PERIOD", flagBackendCA: "FILE"}[flag]
}

// close closes the routes because of an annotation.
func (s *settings) close(key, why, fix string, options ...option) {
	s.closed = true
	s.closures = append(s.closures, closure{key, why, fix, options})
}

// closureProblems returns one problem for each cause, however many annotations spell it.
func closureProblems(closures []closure) (found mirror.Problems) {
	for _, c := range closures {
		var keys []string
		for _, other := range closures {
			if other.why == c.why {
				keys = append(keys, other.key)
			}
		}
		text := textClosedBy
		if len(keys) > 1 {
			text += "s"
		}
		if keys[0] == c.key {
			found.Add(mirror.Refused, text+" "+word.List(keys, 4)+": "+c.why, c.fix)
		}
	}
	return found
}

const whyLogin = "nodenet cannot apply its login"

// basicAuth reads a login with passwords. The operator's kubectl fetches an htpasswd file, which nodenet does not read.
func basicAuth(s *settings, key, value string) {
	if value == "" {
		return
	}
	users := option{flag: flagUser}
	secret := strings.TrimPrefix(s.sibling(key, "auth-secret"), s.namespace+"/")
	isName := !slices.ContainsFunc(strings.Split(secret, "."), func(label string) bool { return !word.IsLabel(label) })
	isFile := s.sibling(key, "auth-type") == "basic" && isOneOf(s.sibling(key, "auth-secret-type"), "", "auth-file")
	if strings.HasPrefix(key, nginx) && isName && isFile {
		get := word.ShellLine("kubectl", "-n", s.namespace, "get", "secret", secret, "-o", "jsonpath={.data.auth}")
		users.value = `"$(` + get + ` | base64 -d)"`
	}
	s.close(key, whyLogin, fixLogin, users)
}

// forwardAuth reads a login by another server. The backend trusts the listed headers, so clients must not set them.
func forwardAuth(s *settings, key, value string) {
	if value == "" {
		return
	}
	options := []option{{flag: flagForwardAuth}}
	if headers := mirror.ListOf(s.sibling(key, "auth-response-headers")); len(headers) > 0 {
		options = append(options, option{"--auth-header", word.ShellLine(strings.Join(headers, " "))})
	}
	s.close(key, whyLogin, fixLogin, options...)
}

// rateLimit returns the reader of a limit on the requests in a period, s or m. Empty: it limits something else.
func rateLimit(period string) reader {
	return func(s *settings, key, value string) {
		if value == "" || value == "0" {
			return
		}
		limit := option{flag: flagRateLimit}
		if n, err := strconv.Atoi(value); err == nil && n > 0 && period != "" {
			limit.value = strconv.Itoa(n) + "/" + period
		}
		s.close(key, "nodenet cannot apply its limit", fixRateLimit, limit)
	}
}

// backendCA reads whether the backend's certificate is verified.
func backendCA(s *settings, key, value string) {
	if !isOneOf(value, "", "off") {
		s.close(key, "nodenet cannot apply the CA of the backend", fixBackendCA, option{flag: flagBackendCA})
	}
}
