package nft

import (
	"cmp"
	"errors"
)

// Errors that an operator can do something about; see Explain.
var (
	ErrNoPermission = errors.New("not permitted")
	ErrNotSupported = errors.New("not supported by this kernel")
)

// Kernel is the system's nftables, or a test's stand-in. Its methods are
// called from one goroutine at a time.
type Kernel interface {
	// Observe lists our tables that exist. With elements false it lists no
	// elements, and costs the same however many there are.
	Observe(elements bool) ([]Observed, error)
	// Describe gives the shape that a table would be observed with.
	Describe(TableSpec) Shape
	// Apply performs all operations in one transaction, or none of them.
	Apply(Ops) error
	// Generation is the number of the ruleset. Every transaction of any program
	// raises it by one.
	Generation() (uint32, error)
	Close() error
}

// Shape is a table without its elements, in a form to compare.
type Shape struct {
	Fixed  map[string]string // what cannot be changed: flags, sets, the hooks of base chains
	Chains map[string]string // name → rules
}

// HasSet reports whether the table has a set.
func (s Shape) HasSet(name string) bool { return s.Fixed["set "+name] != "" }

// Equal reports whether two shapes are the same.
func (s Shape) Equal(o Shape) bool { return s.Diff(o) == "" }

// Diff names the first difference of what there is, for the log; empty: none.
func (s Shape) Diff(have Shape) string {
	return cmp.Or(diffNames("", s.Fixed, have.Fixed), diffNames("chain ", s.Chains, have.Chains))
}

func diffNames(what string, want, have map[string]string) string {
	for n, w := range want {
		if h, ok := have[n]; !ok {
			return what + n + " is missing"
		} else if h != w {
			return what + n + " differs"
		}
	}
	for n := range have {
		if _, ok := want[n]; !ok {
			return what + n + " is not ours"
		}
	}
	return ""
}

// Observed is a table as the kernel has it.
type Observed struct {
	Family string
	Shape  Shape
	Elems  map[string][]Elem // by set, sorted by key; nil when not asked for
}

// Ops is one transaction.
type Ops struct {
	Ensure  []TableSpec // created with their sets, unless they exist
	Delete  []TableSpec // deleted if there
	Replace []TableSpec // deleted if there, then made with all elements
	Chains  []ChainOp   // made, before elements are added
	Sets    []SetOp
}

// ChainOp makes a chain, replaces its rules, or deletes it.
type ChainOp struct {
	Family string
	Table  string // empty: TableName
	Chain  Chain
	Flush  bool // it is there, with other rules
	Delete bool // after all other operations
}

// SetOp changes the elements of a set: first Flush, then Del, then Add.
type SetOp struct {
	Family   string
	Table    string // empty: TableName
	Set      Set    // without elements
	Create   bool   // before any rule is added
	Delete   bool   // after the rules that name it
	Flush    bool
	Del, Add []Elem
}

// Empty reports whether there is nothing to do.
func (o Ops) Empty() bool { return o.Count() == 0 }

// Count returns how many objects are made or changed.
func (o Ops) Count() int {
	n := len(o.Delete) + len(o.Chains)
	for _, t := range o.Replace {
		n += 1 + len(t.Chains) + len(t.Sets)
		for i := range t.Sets {
			n += len(t.Sets[i].Elems)
		}
	}
	for _, s := range o.Sets {
		n += len(s.Del) + len(s.Add)
		if s.Create || s.Delete || s.Flush {
			n++
		}
	}
	return n
}
