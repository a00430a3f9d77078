package spec

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp/syntax"
	"strings"

	"nodenet/spec/word"
)

// DNSRule blocks or allows names, whatever the lists have.
type DNSRule struct {
	// Name has one of three forms. The last two are AdGuard's syntax.
	//
	//	example.com          the name and its subdomains, in lower case and without the final dot
	//	|example.com^        only this name
	//	/^ads?[0-9]*\./      a regular expression, optionally followed by $dnstype=A|AAAA, $invert or both
	Name   string   `json:"name" cbor:"1,keyasint"`
	Allow  bool     `json:"allow,omitempty" cbor:"2,keyasint,omitempty"`
	Groups []string `json:"groups,omitempty" cbor:"3,keyasint,omitempty"` // as in Blocklist
}

// DNSRuleSettings are the directives of a dns_rule block.
var DNSRuleSettings = []Setting[DNSRule]{groupsSetting(func(r *DNSRule) *[]string { return &r.Groups })}

// ExactRule returns the DNSRule.Name for a name without its subdomains.
func ExactRule(name string) string { return "|" + name + "^" }

// ExactName returns the only name that the rule matches, if it has that form.
func (r *DNSRule) ExactName() (name string, ok bool) {
	name, ok = strings.CutPrefix(r.Name, "|")
	return strings.TrimSuffix(name, "^"), ok
}

// IsRegexp reports whether the rule is a regular expression. ParseNameRegexp reads it.
func (r *DNSRule) IsRegexp() bool { return strings.HasPrefix(r.Name, "/") }

// IsDomain reports whether the rule is for a name and its subdomains.
func (r *DNSRule) IsDomain() bool { return !r.IsRegexp() && !strings.HasPrefix(r.Name, "|") }

// Key returns the record key, NAME[@GROUP...]. A name can be blocked for some clients and allowed for others.
func (r *DNSRule) Key() string {
	const longest = 300
	name := r.Name
	if len(name) > longest && r.IsRegexp() {
		if _, err := ParseNameRegexp(name); err == nil {
			name = fmt.Sprintf("%.60s...%.8x", name, sha256.Sum256([]byte(name)))
		}
	}
	return strings.Join(append([]string{name}, r.Groups...), "@")
}

// Action returns "allow" or "block".
func (r *DNSRule) Action() string {
	if r.Allow {
		return "allow"
	}
	return "block"
}

// Complete implements DNSObject.
func (r *DNSRule) Complete() {
	r.Name = normal(r.Name, parseRuleName)
	r.Groups = normalSet(r.Groups, groupName)
}

// Validate returns what is wrong with a complete rule, or nil.
func (r *DNSRule) Validate() error {
	_, err := parseRuleName(r.Name)
	return cmp.Or(err, validateDNS(r, DNSRuleSettings))
}

func parseRuleName(s string) (string, error) {
	if strings.HasPrefix(s, "/") {
		_, err := ParseNameRegexp(s)
		return s, err
	}
	anchored, ended := strings.CutSuffix(s, "^")
	if domain, ok := strings.CutPrefix(anchored, "||"); ok && ended {
		return parseSubtree(domain)
	}
	if name, ok := strings.CutPrefix(anchored, "|"); ok && ended {
		plain, err := parseSubtree(name)
		if err != nil || strings.Contains(name, "*") {
			return "", fmt.Errorf("%q: not a domain name, write one like www.example.com", name)
		}
		return ExactRule(plain), nil
	}
	name, err := parseSubtree(s)
	if err != nil && strings.ContainsAny(s, `*^$[(\`) {
		err = fmt.Errorf("%w; a regular expression stands between slashes", err)
	}
	return name, err
}

// NameRegexp is a regular expression for the names of queries. It sees them in lower case, without the final dot.
type NameRegexp struct {
	Expr   string // in the syntax of package regexp
	Types  QueryTypes
	Invert bool // it is for the names that Expr does not match
}

// Limits of an expression. Lists from the internet have them too, and each query may run them.
const (
	maxNameRegexp = 2000 // bytes
	maxProgram    = 4000 // instructions
)

// ParseNameRegexp reads /EXPRESSION/[$MODIFIER,...].
func ParseNameRegexp(s string) (re NameRegexp, _ error) {
	end := strings.LastIndexByte(s, '/')
	if !strings.HasPrefix(s, "/") || end < 2 {
		return re, fmt.Errorf("%.60q: write a regular expression between two slashes", s)
	}
	if !word.IsASCII(s) || strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r == '"' }) {
		return re, fmt.Errorf("%.60q: no name has spaces, quotes or letters beyond ASCII: write them as punycode (xn--)", s)
	}
	re.Expr = s[1:end]
	if strings.Contains(s, ";querytype=") || strings.Contains(s, ";invert") || strings.Contains(s, ";reply=") {
		return re, fmt.Errorf("%.60s: in place of Pi-hole's options, write /EXPRESSION/$dnstype=TYPE or /EXPRESSION/$invert", s)
	}
	if _, err := ParseNameExpr(re.Expr); err != nil {
		return re, fmt.Errorf("%.60s: %w", s, err)
	}
	if s[end+1:] == "" {
		return re, nil
	}
	modifiers, ok := strings.CutPrefix(s[end+1:], "$")
	for m := range strings.SplitSeq(modifiers, ",") {
		var err error
		switch types, isTypes := strings.CutPrefix(m, "dnstype="); {
		case ok && isTypes:
			re.Types, err = ParseQueryTypes(types)
		case ok && m == "invert":
			re.Invert = true
		default:
			err = errors.New("after the last slash, write nothing, $dnstype=TYPE|... or $invert")
		}
		if err != nil {
			return re, fmt.Errorf("%.60s: %w", s, err)
		}
	}
	return re, nil
}

// ParseNameExpr parses a NameRegexp.Expr within the limits. Letter case is ignored.
func ParseNameExpr(expr string) (*syntax.Regexp, error) {
	if len(expr) > maxNameRegexp {
		return nil, fmt.Errorf("longer than %d bytes: split it", maxNameRegexp)
	}
	flags := syntax.Perl
	if strings.ToLower(expr) != expr { // folding is slower, and names are in lower case
		flags |= syntax.FoldCase
	}
	tree, err := syntax.Parse(expr, flags)
	if bad, ok := errors.AsType[*syntax.Error](err); ok {
		return nil, fmt.Errorf("not a regular expression of RE2: %s: %.40s", bad.Code, bad.Expr)
	}
	if err != nil {
		return nil, err
	}
	if program, err := syntax.Compile(tree.Simplify()); err != nil || len(program.Inst) > maxProgram {
		return nil, errors.New("too complex: split it, or lower its counts")
	}
	return tree, nil
}
