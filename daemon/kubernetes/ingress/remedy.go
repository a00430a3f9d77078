package ingress

import (
	"cmp"
	"slices"
	"strings"
	"unicode"

	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// A route of `nodectl ingress add` can replace a closed route. This file writes that command, and checks the result.

// maxCommands bounds the commands in one piece of advice, in bytes.
const maxCommands = 2000

// hostClaim is a route that an Ingress asks for.
type hostClaim struct {
	*route
	of *outcome
}

// hostClaims has the claims by their host name, and by the wildcard that covers it. It has no challenges.
type hostClaims map[string][]hostClaim

func claimsOf(outcomes []*outcome) hostClaims {
	claims := hostClaims{}
	for _, o := range outcomes {
		for i := range o.routes {
			x := &o.routes[i]
			if x.challenge {
				continue
			}
			claims[x.Host] = append(claims[x.Host], hostClaim{x, o})
			if label, parent, ok := strings.Cut(x.Host, "."); ok && label != "*" {
				claims["*."+parent] = append(claims["*."+parent], hostClaim{x, o})
			}
		}
	}
	return claims
}

// replacement returns the route of nodenet that has replaced a closed one, or nil.
func (r *routing) replacement(x route) *spec.IngressRoute {
	for _, own := range r.own[x.Host] {
		// The key of a regular expression depends on the other paths of its host.
		hasPaths := x.Conditional() && (slices.Equal(own.MatchPath, x.MatchPath) || own.Key() == x.Host+x.match.text)
		if x.isClosed() && (own.Key() == x.Key() || hasPaths) {
			return own
		}
	}
	return nil
}

// adviseOnClosed completes the advice for the closed routes of an Ingress. Once all are replaced, it no longer fails.
func (r *routing) adviseOnClosed(o *outcome, claims hostClaims) {
	var closed, replaced []route
	for _, x := range o.routes {
		hasKey := func(y route) bool { return y.Key() == x.Key() }
		switch {
		case !x.isClosed() || slices.ContainsFunc(closed, hasKey) || slices.ContainsFunc(replaced, hasKey):
		case r.replacement(x) == nil:
			closed = append(closed, x)
		default:
			replaced = append(replaced, x)
		}
	}
	var found mirror.Problems
	for _, p := range *o.found {
		isClosure := strings.HasPrefix(p.Text, textClosedBy)
		switch {
		case len(closed) > 0 && isClosure && strings.Contains(p.Fix, ingressAdd):
			p.Fix = r.remedy(o, closed, claims, p.Fix)
		case len(closed) > 0 || len(replaced) == 0:
		case isClosure:
			continue
		case p.Text == textStaysClosed: // the text stays, because it keeps the route closed after `ingress rm`
			p.Code = mirror.Notice.Name
		}
		found = append(found, p)
	}
	for _, x := range replaced {
		r.reportReplaced(x, &found)
	}
	*o.found = found
}

// reportReplaced says that a route is replaced, and what its replacement lacks.
func (r *routing) reportReplaced(x route, found *mirror.Problems) {
	own := r.replacement(x)
	text := "is replaced for " + x.Key() + " by a route of nodenet"
	fix := "nothing, but changes to the Ingress do not reach that route"
	var lacks []string
	if x.Private && !r.view.Trust.Private(own) {
		lacks = append(lacks, "--private")
	}
	if x.intended != nil && len(x.intended.Clients) > 0 && len(own.Clients) == 0 {
		lacks = append(lacks, "--client")
	}
	isLogin := func(c closure) bool { return c.why == whyLogin }
	if slices.ContainsFunc(x.closures, isLogin) && len(own.Users) == 0 && !own.Authenticated() {
		lacks = append(lacks, "a login")
	}
	if len(lacks) > 0 {
		text += ", which admits more clients"
		fix = "repeat " + ingressAdd + " with " + strings.Join(lacks, " and ") + ", unless you intend that"
	}
	hasCertificate := func(y *spec.IngressRoute) bool { return y.Certificate != "" }
	_, parent, _ := strings.Cut(x.Host, ".")
	if x.HasSecret() && !slices.ContainsFunc(slices.Concat(r.own[x.Host], r.own["*."+parent]), hasCertificate) {
		fix += ". " + adviceOnCertificate
	}
	found.Add(mirror.Notice, text, fix)
}

const adviceOnCertificate = "A route of nodenet has a certificate of the cluster's CA, not that of the Secret: add " +
	"--certificate acme, or copy the Secret to files on every node and add --certificate 'FILE KEYFILE'"

// remedy returns the advice for some closed routes. general is the one that names no route.
func (r *routing) remedy(o *outcome, closed []route, claims hostClaims, general string) string {
	if other := r.displaced(o, closed, claims); other != nil {
		return "give it a host name of its own, because a route of nodenet would also take " + other.Key() +
			" from the Ingress " + other.of.Key() + ", or " + orOldController
	}
	advice := general
	commands, complete := commandsFor(closed)
	switch {
	case commands == "":
		if slices.ContainsFunc(closed, func(x route) bool { return x.Private }) {
			advice += ". The route needs --private"
		}
		if slices.ContainsFunc(closed, func(x route) bool { return x.intended != nil && x.intended.Protected() }) {
			advice += ". Repeat the source ranges with --client"
		}
	case complete:
		advice = "run `" + commands + "`, or " + orOldController
	default:
		advice = "fill in the placeholders and run `" + commands + "`, or " + orOldController
	}
	if len(o.Spec.TLS) > 0 {
		advice += ". " + adviceOnCertificate
	}
	return advice
}

// displaced returns a route that the replacements would end or open, because they take whole host names; or nil.
func (r *routing) displaced(o *outcome, closed []route, claims hostClaims) *hostClaim {
	for _, x := range closed {
		own := state.OwnRoutes{x.Host: {x.IngressRoute}}
		for _, c := range claims[x.Host] {
			isReplacedToo := c.of == o && c.isClosed() || r.replacement(*c.route) != nil
			if !isReplacedToo && own.TakenBy(c.IngressRoute) != nil {
				return &c
			}
		}
	}
	return nil
}

// commandsFor returns a shell line that replaces closed routes; empty: there is none that keeps all protections.
// It is complete if it has no placeholder.
func commandsFor(closed []route) (line string, complete bool) {
	// The narrowest comes first, so that a broader one never gets its requests.
	breadth := func(x route) int {
		if x.Exact || x.Conditional() {
			return -2*len(x.Path) - 1
		}
		return -2 * len(x.Path)
	}
	isWildcard := func(x route) int { return strings.Count(x.Host, "*") }
	closed = slices.Clone(closed)
	slices.SortStableFunc(closed, func(a, b route) int {
		return cmp.Or(isWildcard(a)-isWildcard(b), breadth(a)-breadth(b))
	})
	var commands []string
	complete = true
	for _, x := range closed {
		options := optionsOf(x.closures)
		if x.intended == nil || x.wantsPassThrough || options == nil {
			return "", false
		}
		commands = append(commands, commandFor(*x.intended, options))
		complete = complete && !slices.ContainsFunc(options, func(o option) bool { return o.value == "" })
	}
	line = strings.Join(commands, " && ")
	misleads := func(c rune) bool { return c == '`' || !unicode.IsPrint(c) } // a namespace has chosen the values
	if len(line) > maxCommands || strings.ContainsFunc(line, misleads) {
		return "", false
	}
	return line, complete
}

// optionsOf returns the flags for some closures, each once; nil: one has none. Values that disagree are left open.
func optionsOf(closures []closure) (options []option) {
	for _, c := range closures {
		if len(c.options) == 0 {
			return nil
		}
		for _, o := range c.options {
			i := slices.IndexFunc(options, func(other option) bool { return other.flag == o.flag })
			if i < 0 {
				options = append(options, o)
			} else if options[i] != o {
				options[i].value = ""
			}
		}
	}
	return options
}

// commandFor returns the command that adds a route with further flags.
func commandFor(r spec.IngressRoute, options []option) string {
	r.Certificate = "" // only an Ingress can name a Secret
	if slices.Contains(options, option{flag: flagBackendCA}) {
		r.BackendTLS = true
		r.BackendInsecure = false
	}
	words := []string{"nodectl", "ingress", "add", r.Key(), r.To()}
	for _, setting := range spec.IngressSettings {
		for _, line := range setting.Lines(&r) {
			words = append(words, "--"+setting.Flag())
			if len(line.Args) > 0 {
				words = append(words, strings.Join(line.Args, " "))
			}
		}
	}
	command := word.ShellLine(words...)
	for _, o := range options {
		command += " " + o.flag + " " + cmp.Or(o.value, placeholder(o.flag))
	}
	return command
}
