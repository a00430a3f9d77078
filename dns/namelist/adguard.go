package namelist

import (
	"bytes"
	"regexp"
	"slices"
	"strings"

	"nodenet/spec"
)

// The rules of AdGuard's "DNS filtering rules syntax" that are more than a name.

// maxPatterns bounds those of one list. AdGuard's own DNS filter has some hundred.
const maxPatterns = 5000

// patternRule is what a pattern of a table asks for.
type patternRule struct {
	text   string // the line without $badfilter
	action Action // None: it is disabled
	line   int
	unless []string // the domains of $denyallow
}

// isPatternLine reports whether a line is for adguardPattern, unless it is a plain name.
func isPatternLine(line string) bool {
	return !strings.ContainsAny(line, " \t") && !strings.Contains(line, "=/")
}

// adguardPattern reads [@@]PATTERN[$MODIFIERS]. The line has its own letter case, since \D is not \d.
func (p *parser) adguardPattern(line string) reason {
	rule := patternRule{action: Block, line: p.line}
	important := ImportantBlock
	text, excepts := strings.CutPrefix(line, "@@")
	if excepts {
		rule.action = Except
		important = ImportantExcept
	}
	text, modifiers := cutModifiers(text)
	re := spec.NameRegexp{Expr: exprOf(text)}
	disables := slices.Contains(modifiers, "badfilter")
	modifiers = slices.DeleteFunc(modifiers, func(m string) bool { return m == "badfilter" })
	for _, m := range modifiers {
		var err error
		switch name, value, _ := strings.Cut(m, "="); name {
		case "all":
		case "important":
			rule.action = important
		case "denyallow":
			rule.unless = strings.Split(value, "|")
		case "dnstype":
			if re.Types, err = spec.ParseQueryTypes(value); err != nil {
				return modifier
			}
		default:
			return modifier
		}
	}
	// Like AdGuard, it refuses a stray sign that would match nearly everything.
	if re.Expr == "" || len(text) < 3 && rule.unless == nil && !strings.Contains(line, "dnstype=") {
		return badPattern
	}
	rule.text = string(rune('0'+rule.action)) + text + "$" + strings.Join(modifiers, ",")
	return p.addPattern(rule, re, disables)
}

func (p *parser) addPattern(rule patternRule, re spec.NameRegexp, disables bool) reason {
	t := p.table
	switch {
	case len(t.rules)+len(p.badPatterns) >= maxPatterns:
		return tooMany
	case disables:
		p.badPatterns = append(p.badPatterns, rule.text)
	case t.patterns.Add(re) != nil:
		return badPattern
	default:
		t.rules = append(t.rules, rule)
	}
	return used
}

// finishPatterns applies $badfilter, and counts the patterns.
func (p *parser) finishPatterns() {
	for i := range p.table.rules {
		rule := &p.table.rules[i]
		if slices.Contains(p.badPatterns, rule.text) {
			rule.action = None
		} else {
			p.table.Entries++
		}
		rule.text = ""
	}
}

func cutModifiers(rule string) (text string, modifiers []string) {
	at := strings.LastIndexByte(rule, '$')
	if at < 0 || strings.HasPrefix(rule, "/") && at < strings.LastIndexByte(rule, '/') {
		return rule, nil
	}
	return rule[:at], strings.Split(strings.ToLower(rule[at+1:]), ",")
}

// exprOf returns the regular expression for a pattern; empty: it cannot match a name.
func exprOf(text string) string {
	if len(text) > 2 && text[0] == '/' && text[len(text)-1] == '/' {
		return text[1 : len(text)-1]
	}
	var start, end string
	for _, anchor := range [][2]string{{"||", `(?:^|\.)`}, {"|", "^"}, {"://", "^"}} {
		if rest, ok := strings.CutPrefix(text, anchor[0]); ok {
			start = anchor[1]
			text = rest
			break
		}
	}
	if rest := strings.TrimRight(text, "^|"); rest != text {
		end = "$"
		text = rest
	}
	text = strings.ToLower(text)
	if text == "" || strings.Trim(text, "abcdefghijklmnopqrstuvwxyz0123456789._-*") != "" {
		return ""
	}
	return start + strings.ReplaceAll(regexp.QuoteMeta(text), `\*`, ".*") + end
}

// FindPattern returns the greatest action of the patterns that are for a query, and the line that asks for it. The
// name is in lower case, without the final dot.
func (t *Table) FindPattern(name []byte, qtype uint16) (a Action, line int) {
	if t.rules == nil {
		return None, 0
	}
	t.patterns.Each(name, qtype, func(i int) {
		if rule := &t.rules[i]; rule.action > a && !inDomains(name, rule.unless) {
			a = rule.action
			line = rule.line
		}
	})
	return a, line
}

func inDomains(name []byte, domains []string) bool {
	for _, domain := range domains {
		rest, ok := bytes.CutSuffix(name, []byte(domain))
		if ok && (len(rest) == 0 || rest[len(rest)-1] == '.') {
			return true
		}
	}
	return false
}
