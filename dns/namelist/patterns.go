package namelist

import (
	"bytes"
	"regexp"
	"slices"
	"sync/atomic"

	"nodenet/spec"
)

// Patterns finds the regular expressions that match a name. Running hundreds for each query would take longer than
// the rest of it. So an expression runs only if the name has one of its literals, and names without a match are
// remembered. The zero value has none. After the last Add it is safe for concurrent use.
type Patterns struct {
	all      []compiled
	byPrefix *[buckets][]literal // by their first two bytes
	always   []int               // the expressions without a literal
	inverted []int
	clean    *[cleanNames]atomic.Uint64 // the keys of names that only inverted expressions can be for
}

const (
	buckets    = 1 << 10
	cleanNames = 1 << 15
)

type compiled struct {
	*regexp.Regexp
	types spec.QueryTypes
}

type literal struct {
	text []byte
	of   int
}

func bucketOf(text []byte) int { return (int(text[0])*37 + int(text[1])) % buckets }

// Len returns the number of expressions.
func (p *Patterns) Len() int { return len(p.all) }

// Add adds an expression, whose index is the former Len.
func (p *Patterns) Add(re spec.NameRegexp) error {
	tree, err := spec.ParseNameExpr(re.Expr)
	if err != nil {
		return err
	}
	program, err := regexp.Compile(tree.String())
	if err != nil {
		return err
	}
	if p.all == nil {
		p.byPrefix = new([buckets][]literal)
		p.clean = new([cleanNames]atomic.Uint64)
	}
	index := len(p.all)
	p.all = append(p.all, compiled{program, re.Types})
	switch needed := required(tree.Simplify()); {
	case re.Invert:
		p.inverted = append(p.inverted, index)
	case shortest(needed) < 2:
		p.always = append(p.always, index)
	default:
		for _, text := range needed {
			bucket := &p.byPrefix[bucketOf([]byte(text))]
			*bucket = append(*bucket, literal{[]byte(text), index})
		}
	}
	return nil
}

// Each calls found with the index of each expression that is for a query. The name is in lower case, without the
// final dot.
func (p *Patterns) Each(name []byte, qtype uint16, found func(index int)) {
	if p.all == nil {
		return
	}
	for _, i := range p.inverted {
		if re := &p.all[i]; re.types.Has(qtype) && !re.Match(name) {
			found(i)
		}
	}
	key := uint64(KeyOf(name))
	remembered := &p.clean[key%cleanNames]
	if remembered.Load() == key {
		return
	}
	var room [32]int
	matches := 0
	for _, i := range p.candidates(name, room[:0]) {
		if re := &p.all[i]; re.Match(name) {
			matches++
			if re.types.Has(qtype) {
				found(i)
			}
		}
	}
	if matches == 0 {
		remembered.Store(key)
	}
}

// candidates appends the expressions that may match a name.
func (p *Patterns) candidates(name []byte, list []int) []int {
	for rest := name; len(rest) >= 2; rest = rest[1:] {
		for _, l := range p.byPrefix[bucketOf(rest)] {
			if bytes.HasPrefix(rest, l.text) {
				list = append(list, l.of)
			}
		}
	}
	slices.Sort(list)
	return append(slices.Compact(list), p.always...)
}
