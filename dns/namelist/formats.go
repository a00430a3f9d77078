package namelist

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec"
)

// reason is why a line, or a part of it, is skipped.
type reason string

const (
	used       reason = ""
	cosmetic   reason = "cosmetic rule"
	pattern    reason = "URL, pattern or regular expression"
	modifier   reason = "unsupported modifier"
	redirect   reason = "redirection"
	trigger    reason = "unsupported RPZ rule"
	noName     reason = "not a domain name"
	badPattern reason = "URL or invalid pattern"
	tooMany    reason = "more than 5000 patterns"
)

// parseAs reads a trimmed line in the syntax of the list.
func (p *parser) parseAs(line string) reason {
	lower := strings.ToLower(line)
	switch p.format.Syntax {
	case spec.SyntaxPihole:
		return p.pihole(lower)
	case spec.SyntaxAdGuard:
		why := p.parse(lower)
		if (why == pattern || why == modifier || why == noName) && isPatternLine(line) && !isName(lower) && !isAddr(line) {
			return p.adguardPattern(line)
		}
		return why
	}
	return p.parse(lower)
}

// parse reads a trimmed, lower-case line.
func (p *parser) parse(line string) reason {
	switch {
	case line == "", line[0] == '!', line[0] == ';', line[0] == '#' && !p.browser:
		return used
	case strings.HasPrefix(line, "[adblock"):
		p.browser = true
		return used
	case isCosmetic(line):
		return cosmetic
	}
	if line[0] != '|' { // there it is a part of a URL
		line, _, _ = strings.Cut(line, ";")
	}
	p.fields = p.fields[:0]
	for f := range strings.FieldsSeq(line) {
		if f[0] == '#' || f[0] == ';' {
			break
		}
		p.fields = append(p.fields, f)
	}
	switch f := p.fields; {
	case len(f) == 0:
		return used
	case p.zone.inParens:
		p.zone.inParens = !strings.Contains(line, ")")
		return used
	case len(f) > 1 && (isSink(f[0]) || isAddr(f[0])):
		return p.hosts(f[0], f[1:])
	case len(f) > 1:
		return p.record(line, f)
	case line[0] == '|', strings.HasPrefix(line, "@@"):
		return p.adblock(f[0])
	case strings.Contains(f[0], "=/"):
		return p.dnsmasq(f[0])
	case p.format.Syntax == spec.SyntaxAdGuard && strings.HasPrefix(f[0], "*"):
		return pattern
	case p.format.Syntax == spec.SyntaxAdGuard:
		return p.plain(f[0], Exact)
	case p.browser: // it matches any part of a URL
		return pattern
	}
	return p.plain(p.fields[0], domain)
}

// isCosmetic recognizes rules such as example.com##.banner, which hide a part of a site that must still load.
func isCosmetic(line string) bool {
	sites, rest, ok := strings.Cut(line, "#")
	if !ok || strings.ContainsAny(strings.TrimSpace(sites), " \t") {
		return false
	}
	selector, ok := strings.CutPrefix(strings.TrimLeft(rest, "@?$%"), "#")
	return ok && strings.Trim(selector, "#") != "" && selector[0] != ' '
}

// plain reads a name or a wildcard. Lists of wildcards have no second line for the domain itself.
func (p *parser) plain(name string, s Scope) reason {
	if rest, ok := strings.CutPrefix(name, "*."); ok {
		name, s = rest, domain
	} else if !strings.ContainsAny(strings.TrimSuffix(name, "."), "./") { // a stray word must not block a TLD
		return noName
	}
	return p.add(name, Block, s)
}

// preamble are the names that a hosts file has for the host itself.
var preamble = []string{"localhost", "localhost.localdomain", "local", "broadcasthost", "0.0.0.0", "ip6-localhost",
	"ip6-loopback", "ip6-localnet", "ip6-mcastprefix", "ip6-allnodes", "ip6-allrouters", "ip6-allhosts"}

// hosts reads a line of hosts(5), up to the first word that is no name: a remark may follow.
func (p *parser) hosts(addr string, names []string) (why reason) {
	for _, name := range names {
		name, _, comment := strings.Cut(name, "#")
		switch {
		case slices.Contains(preamble, name):
		case isSink(addr):
			why = p.plain(name, Exact)
		default:
			why = redirect
		}
		if comment || why != used {
			break
		}
	}
	return why
}

// isSink reports whether lists use an address to block.
func isSink(s string) bool {
	if s == "0.0.0.0" || s == "0" {
		return true
	}
	a, _ := netip.ParseAddr(s)
	return a.IsUnspecified() || a.IsLoopback()
}

func isAddr(s string) bool {
	_, err := netip.ParseAddr(s)
	return err == nil
}

// adblock reads [@@]||name^[$modifiers]. Other modifiers than these limit a rule to some requests, which DNS
// cannot tell from the rest.
func (p *parser) adblock(rule string) reason {
	rule, modifiers, _ := strings.Cut(rule, "$")
	action, important, scope := Block, ImportantBlock, domain
	if rest, ok := strings.CutPrefix(rule, "@@"); ok {
		rule, action, important = rest, Except, ImportantExcept
	}
	rule, begins := strings.CutPrefix(rule, "|")
	rule, subdomains := strings.CutPrefix(rule, "|")
	if !subdomains {
		scope = Exact
	}
	name := strings.TrimRight(rule, "^|")
	if !begins || name == rule || strings.HasSuffix(name, ".") {
		return pattern
	}
	disables := false
	for m := range strings.SplitSeq(modifiers, ",") {
		switch m {
		case "", "all":
		case "important":
			action = important
		case "badfilter":
			disables = true
		default:
			return modifier
		}
	}
	if !disables {
		return p.add(name, action, scope)
	}
	e, why := p.entry(name, action, scope)
	p.disabled[e.rule()] = true
	return why
}

// dnsmasq reads address=/name/.../[address], and the same with server or local: see dnsmasq(8).
func (p *parser) dnsmasq(line string) (why reason) {
	option, rest, _ := strings.Cut(line, "=/")
	end := strings.LastIndexByte(rest, '/')
	if end < 0 || option != "address" && option != "server" && option != "local" {
		return pattern
	}
	action := Block
	switch target := rest[end+1:]; {
	case target == "", option == "address" && (target == "#" || isSink(target)):
	case target == "#": // the usual upstreams
		action = Except
	default:
		return redirect
	}
	for name := range strings.SplitSeq(rest[:end], "/") {
		why = cmp.Or(why, p.add(strings.TrimPrefix(name, "."), action, domain))
	}
	return why
}
