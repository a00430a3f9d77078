// Package expr evaluates conditions about a question, as `view` and `template`
// have them: the part of the expr language that Corefiles use.
//
//	(type() == 'A' && name() == 'example.com.') || incidr(client_ip(), '10.0.0.0/8')
//
// Operands are strings in ' or ", whole numbers, true, false, lists in [] and
// calls of the functions in functions.go. Operators, loosest first: || or,
// && and, ! not, == != < <= > >= in matches contains startsWith endsWith.
package expr

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"nodenet/dns/plugin"
)

// Condition reports whether a question fits. Safe for concurrent use.
type Condition func(*plugin.Query) bool

// kind of a value.
type kind uint8

const (
	boolean kind = iota
	text
	number
	list
)

func (k kind) String() string { return [...]string{"a condition", "text", "a number", "a list"}[k] }

// node is a part of an expression with its kind; the value is a bool, string,
// int or []any.
type node struct {
	kind  kind
	value func(*plugin.Query) any
	fixed bool // the same for every question
}

func constant(k kind, v any) node {
	return node{kind: k, fixed: true, value: func(*plugin.Query) any { return v }}
}

func not(n node) node {
	return node{kind: boolean, value: func(q *plugin.Query) any { return !n.value(q).(bool) }}
}

// Parse compiles a condition.
func Parse(src string) (Condition, error) {
	p := new(parser)
	p.scan(src)
	n := p.expression(1)
	if w := p.peek(); w != (word{}) {
		p.fail("unexpected %q", w.text)
	} else if n.kind != boolean {
		p.fail("the expression is %s, not a condition", n.kind)
	}
	return func(q *plugin.Query) bool { return n.value(q).(bool) }, p.err
}

type word struct {
	text   string
	quoted bool
}

// parser reads an expression by the precedence of its operators.
type parser struct {
	words []word
	depth int
	err   error // the first; nothing is read after it
}

func (p *parser) fail(format string, args ...any) node {
	if p.err == nil {
		p.err = fmt.Errorf(format, args...)
	}
	p.words = nil
	return node{}
}

var (
	wordSyntax = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(?:\w+|&&|\|\||[=!<>]=|[<>!()\[\],])`)
	})
	textSyntax = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(?s:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")`)
	})
	escaped = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?s)\\(.)`) })
)

// scan splits an expression into words.
func (p *parser) scan(src string) {
	for src = strings.TrimSpace(src); src != ""; src = strings.TrimSpace(src) {
		w, s := wordSyntax().FindString(src), textSyntax().FindString(src)
		switch {
		case w != "":
			p.words = append(p.words, word{text: w})
		case s != "":
			p.words = append(p.words, word{escaped().ReplaceAllString(s[1:len(s)-1], "$1"), true})
		case src[0] == '\'' || src[0] == '"':
			p.fail("%s has no closing quote", src)
			return
		default:
			p.fail("unexpected %q", src[:1])
			return
		}
		src = src[len(w)+len(s):]
	}
}

func (p *parser) peek() word {
	if len(p.words) == 0 {
		return word{}
	}
	return p.words[0]
}

// take takes the next word if it is one of some.
func (p *parser) take(any ...string) bool {
	w := p.peek()
	if w.quoted || w.text == "" || !slices.Contains(any, w.text) {
		return false
	}
	p.words = p.words[1:]
	return true
}

// comparison is the precedence of the operators that compare.
const comparison = 3

// precedence is how tightly a word binds the operands beside it; 0: it is no
// operator.
func precedence(w word) int {
	if w.quoted {
		return 0
	}
	switch w.text {
	case "||", "or":
		return 1
	case "&&", "and":
		return 2
	case "==", "!=", "<", "<=", ">", ">=", "in", "matches", "contains", "startsWith", "endsWith":
		return comparison
	}
	return 0
}

// maxDepth bounds parentheses.
const maxDepth = 50

// expression reads operands with operators of at least a precedence.
func (p *parser) expression(least int) node {
	if p.depth++; p.depth > maxDepth {
		return p.fail("nested too deeply")
	}
	defer func() { p.depth-- }()
	left := p.operand()
	for {
		negate := len(p.words) > 1 && p.words[0] == word{text: "not"} && precedence(p.words[1]) == comparison
		if negate {
			p.words = p.words[1:]
		}
		op := p.peek()
		level := precedence(op)
		if level < least {
			return left
		}
		p.words = p.words[1:]
		left = p.binary(op.text, left, p.expression(level+1))
		if negate {
			left = not(left)
		}
	}
}

func (p *parser) operand() node {
	w := p.peek()
	switch {
	case w == word{}:
		return p.fail("the expression ends too early")
	case w.quoted:
		p.words = p.words[1:]
		return constant(text, w.text)
	case p.take("!", "not"):
		n := p.expression(comparison)
		if n.kind != boolean {
			return p.fail("! needs a condition, not %s", n.kind)
		}
		return not(n)
	case p.take("("):
		n := p.expression(1)
		if !p.take(")") {
			return p.fail("a closing parenthesis is missing")
		}
		return n
	case p.take("["):
		items := p.list("]")
		return node{kind: list, value: func(q *plugin.Query) any { return values(items, q) }}
	case p.take("true", "false"):
		return constant(boolean, w.text == "true")
	}
	p.words = p.words[1:]
	if n, err := strconv.Atoi(w.text); err == nil {
		return constant(number, n)
	}
	if !p.take("(") {
		return p.fail("%q is not known, text goes in quotes", w.text)
	}
	return p.call(w.text, p.list(")"))
}

// list reads operands between commas up to the closing word.
func (p *parser) list(end string) (out []node) {
	for p.err == nil && !p.take(end) {
		if len(out) > 0 && !p.take(",") {
			p.fail("a comma or %s is missing", end)
			break
		}
		out = append(out, p.expression(1))
	}
	return out
}

func values(nodes []node, q *plugin.Query) []any {
	out := make([]any, len(nodes))
	for i, n := range nodes {
		out[i] = n.value(q)
	}
	return out
}

// binary joins two operands.
func (p *parser) binary(op string, a, b node) node {
	both := func(k kind) bool { return a.kind == k && b.kind == k }
	cond := func(f func(x, y any) bool) node {
		return node{kind: boolean, value: func(q *plugin.Query) any { return f(a.value(q), b.value(q)) }}
	}
	switch op {
	case "&&", "and", "||", "or":
		if !both(boolean) {
			return p.fail("%s needs conditions on both sides", op)
		}
		enough := op == "||" || op == "or"
		return node{kind: boolean, value: func(q *plugin.Query) any {
			if a.value(q) == enough {
				return enough
			}
			return b.value(q)
		}}
	case "==", "!=":
		if a.kind == b.kind && a.kind != list {
			return cond(func(x, y any) bool { return (x == y) == (op == "==") })
		}
	case "in":
		if b.kind == list && a.kind != list {
			return cond(func(x, y any) bool { return slices.Contains(y.([]any), x) })
		}
	case "matches":
		if !both(text) {
			break
		}
		if !b.fixed {
			return p.fail("matches needs an expression in quotes")
		}
		re, err := plugin.Compile(b.value(nil).(string))
		if err != nil {
			return p.fail("%w", err)
		}
		return cond(func(x, _ any) bool { return re.MatchString(x.(string)) })
	case "contains", "startsWith", "endsWith":
		f := map[string]func(string, string) bool{
			"contains": strings.Contains, "startsWith": strings.HasPrefix, "endsWith": strings.HasSuffix,
		}[op]
		if both(text) {
			return cond(func(x, y any) bool { return f(x.(string), y.(string)) })
		}
	default: // < <= > >=
		if both(number) {
			return cond(func(x, y any) bool {
				c := cmp.Compare(x.(int), y.(int))
				return c < 0 && op[0] == '<' || c > 0 && op[0] == '>' || c == 0 && len(op) == 2
			})
		}
	}
	return p.fail("%s does not compare %s with %s", op, a.kind, b.kind)
}
