package leasefile

import (
	"errors"
	"regexp"
	"strings"
	"sync"

	"nodenet/spec"
)

// Pi-hole matches with TRE, in POSIX's extended syntax. Its manual, "Regex blocking", describes what it adds.

var (
	treComment       = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\(\?#[^)]*\)`) })
	approximateMatch = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`\{[\d,]*[-+#~][^}]*\}`)
	})
	// wildcardForm is what Pi-hole stores for a wildcard, and what users write for the same.
	wildcardForm = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(?:\(\\\.\|\^\)|\(\^\|\\\.\))((?:(?:[\w-]|\\-)+\\\.)*(?:[\w-]|\\-)+)\$$`)
	})
)

// wildcardDomain returns the domain of an expression that matches just that one with its subdomains, or "".
func wildcardDomain(expr string) string {
	return strings.ReplaceAll(field(wildcardForm().FindStringSubmatch(expr), 1), `\`, "")
}

// piholeRegexp returns the spec.DNSRule.Name for EXPRESSION[;OPTION...], and how its effect differs.
func piholeRegexp(text string) (name, note string, _ error) {
	parts := strings.Split(treComment().ReplaceAllString(strings.TrimSpace(text), ""), ";")
	var modifiers []string
	for _, option := range parts[1:] {
		switch key, value, _ := strings.Cut(strings.TrimSpace(option), "="); strings.ToLower(key) {
		case "":
		case "invert":
			modifiers = append(modifiers, "invert")
		case "querytype":
			types, except := strings.CutPrefix(strings.ToUpper(value), "!")
			if types = strings.ReplaceAll(types, ",", "|"); except {
				types = "~" + strings.ReplaceAll(types, "|", "|~")
			}
			modifiers = append(modifiers, "dnstype="+types)
		case "reply":
			if !oneOf(strings.ToUpper(value), "NODATA", "NXDOMAIN", "REFUSED", "NONE", "0.0.0.0", "::") {
				return "", "", errors.New("it redirects names: `nodectl name add '*.DOMAIN' ADDRESS` does that for a domain")
			}
			note = "blocked with 0.0.0.0, ::, or no data, in place of " + value
		default:
			return "", "", errors.New("no such option in Pi-hole's manual")
		}
	}
	expr, err := fromTRE(parts[0])
	if err != nil {
		return "", "", err
	}
	name = "/" + expr + "/"
	if modifiers != nil {
		name += "$" + strings.Join(modifiers, ",")
	}
	_, err = spec.ParseNameRegexp(name)
	return name, note, err
}

// fromTRE writes an expression in the syntax of RE2.
func fromTRE(expr string) (string, error) {
	if approximateMatch().MatchString(expr) {
		return "", errors.New("approximate matching is not supported: write the spellings as alternatives")
	}
	var out strings.Builder
	hasAtom := false // TRE takes a repetition without one, as in *.example.com, for nothing
	for rest := expr; rest != ""; {
		token := rest[:1]
		switch rest[0] {
		case '\\':
			token = rest[:min(2, len(rest))]
		case '[':
			token = bracket().FindString(rest)
		}
		if token == "" {
			return "", errors.New("a bracket is not closed")
		}
		rest = rest[len(token):]
		switch {
		case len(token) == 2 && token[0] == '\\' && token[1] >= '1' && token[1] <= '9':
			return "", errors.New("back-references are not supported: write the cases as alternatives")
		case token == `\<`, token == `\>`:
			out.WriteString(`\b`)
		case token[0] == '[':
			out.WriteString(strings.ReplaceAll(token, `\`, `\\`)) // POSIX has no escapes there
		case !hasAtom && (token == "*" || token == "+"):
			continue
		default:
			out.WriteString(token)
		}
		hasAtom = token != "(" && token != "|"
	}
	return out.String(), nil
}

var bracket = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^\[\^?\]?(?:\[:[a-z]+:\]|[^\]])*\]`)
})
