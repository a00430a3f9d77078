package nft

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// Ruleset is all that we have in nftables. It prints itself as nft text that
// `nft -f` accepts, but for Answer; chain learn needs an nft newer than 1.0.6 for that.
type Ruleset struct {
	Tables []TableSpec
	// Addrs are the node's own addresses, for Trace; they are not programmed.
	Addrs  []netip.Addr
	Routes []Route // likewise
	// Looped are further destinations to which the node's own packets take lo, and so pass prerouting.
	Looped []netip.Prefix
}

// Route is a prefix behind a device.
type Route struct {
	Device string
	Prefix netip.Prefix
	From   netip.Addr // the only source that it is for; invalid: all
}

// TableName is the name of our tables, in the families inet, bridge and netdev.
// The names of our other tables begin with it.
const TableName = "nodenet"

// TableSpec is one nftables table.
type TableSpec struct {
	Family string // as nft names it, such as "inet"
	Name   string
	// Owned tables can be changed by the Conn that made them only, and end with it (NFT_TABLE_F_OWNER, Linux 5.12).
	Owned      bool
	Flowtables []Flowtable
	Sets       []Set
	Chains     []Chain
}

// Flowtable lets the connections that Offload adds skip the chains between its devices.
type Flowtable struct {
	Name    string
	Devices []string
}

// Set is a set or, when Val is not empty, a map.
type Set struct {
	Name     string
	Key, Val []Kind
	Interval bool
	Counted  bool // each element counts the packets that it matches (Linux 5.7)
	// Learned is how many elements the rules may add by themselves, each with a
	// timeout; 0: none. They are not compared.
	Learned int
	Timeout time.Duration // after which an element that a transaction adds ends; 0: never
	Elems   []Elem        // sorted by Key
}

// Chain is a chain; Type is empty unless it is a base chain.
type Chain struct {
	Name     string
	Type     string // "nat", "filter"
	Hook     string
	Device   string // of the hook "ingress"
	Priority int
	Always   bool // Prune keeps it, even if it does nothing
	Rules    []Rule
}

// Elem is an element of a set in the layout of the kernel's registers: each
// part padded to four bytes, addresses and ports in network order, slots and
// classes in host order.
type Elem struct {
	Key string
	// End of an interval: for a single key the first key beyond (empty: none
	// beyond), for a concatenation the last key of the range.
	End string
	Val string // empty in a set; the chain's name in a verdict map
}

// Text prints an element as nft does, with ranges written out.
func (s *Set) Text(e Elem) string {
	var b strings.Builder
	if !s.Interval {
		b.WriteString(Format(s.Key, e.Key))
	} else if len(s.Key) == 1 {
		first := ReadAddr(e.Key)
		last := ReadAddr(strings.Repeat("\xff", len(e.Key)))
		if e.End != "" {
			last = ReadAddr(e.End).Prev()
		}
		fmt.Fprintf(&b, "%s-%s", first, last)
	} else {
		k, end := e.Key, e.End
		for i, kind := range s.Key {
			if i > 0 {
				b.WriteString(" . ")
			}
			n := kind.Size()
			b.WriteString(Format(s.Key[i:i+1], k[:n]))
			if k[:n] != end[:n] {
				b.WriteString("-" + Format(s.Key[i:i+1], end[:n]))
			}
			k, end = k[n:], end[n:]
		}
	}
	if len(s.Val) > 0 {
		b.WriteString(" : " + Format(s.Val, e.Val))
	}
	return b.String()
}

// String prints the ruleset as nft text.
func (r Ruleset) String() string {
	var b strings.Builder
	for i := range r.Tables {
		t := &r.Tables[i]
		fmt.Fprintf(&b, "table %s %s {\n", t.Family, t.Name)
		for j := range t.Sets {
			s := &t.Sets[j]
			what := "set"
			if len(s.Val) > 0 {
				what = "map"
			}
			fmt.Fprintf(&b, "\t%s %s {\n\t\t%s\n", what, s.Name, s.Declaration())
			if s.Interval {
				b.WriteString("\t\tflags interval\n")
			}
			if s.Counted {
				b.WriteString("\t\tcounter\n")
			}
			if s.Learned > 0 {
				fmt.Fprintf(&b, "\t\tsize %d\n\t\tflags dynamic,timeout\n", s.Learned)
			}
			for k, e := range s.Elems {
				if k == 0 {
					b.WriteString("\t\telements = {\n")
				}
				fmt.Fprintf(&b, "\t\t\t%s,\n", s.Text(e))
			}
			if len(s.Elems) > 0 {
				b.WriteString("\t\t}\n")
			}
			b.WriteString("\t}\n")
		}
		for _, c := range t.Chains {
			fmt.Fprintf(&b, "\tchain %s {\n", c.Name)
			if c.Type != "" {
				fmt.Fprintf(&b, "\t\ttype %s hook %s priority %d; policy accept;\n", c.Type, c.Hook, c.Priority)
			}
			for _, rule := range c.Rules {
				fmt.Fprintf(&b, "\t\t%s\n", rule)
			}
			b.WriteString("\t}\n")
		}
		b.WriteString("}\n")
	}
	return b.String()
}

// Table returns the table of a family, or nil.
func (r *Ruleset) Table(family string) *TableSpec {
	for i := range r.Tables {
		if r.Tables[i].Family == family {
			return &r.Tables[i]
		}
	}
	return nil
}

// Set returns a set by name, or nil.
func (t *TableSpec) Set(name string) *Set {
	for i := range t.Sets {
		if t.Sets[i].Name == name {
			return &t.Sets[i]
		}
	}
	return nil
}

// Chain returns a chain by name, or nil.
func (t *TableSpec) Chain(name string) *Chain {
	for i := range t.Chains {
		if t.Chains[i].Name == name {
			return &t.Chains[i]
		}
	}
	return nil
}

// find returns the element that holds a key.
func (s *Set) find(k string) (Elem, bool) {
	if !s.Interval {
		i, ok := slices.BinarySearchFunc(s.Elems, k, compareKey)
		if !ok {
			return Elem{}, false
		}
		return s.Elems[i], true
	}
	for _, e := range s.Elems {
		if s.holds(e, k) {
			return e, true
		}
	}
	return Elem{}, false
}

func compareKey(e Elem, k string) int { return strings.Compare(e.Key, k) }

// holds reports whether a key is in an element of a set of intervals.
func (s *Set) holds(e Elem, k string) bool {
	if len(s.Key) == 1 {
		return e.Key <= k && (e.End == "" || k < e.End)
	}
	start := 0
	for _, kind := range s.Key {
		end := start + kind.Size()
		if k[start:end] < e.Key[start:end] || e.End[start:end] < k[start:end] {
			return false
		}
		start = end
	}
	return true
}

// Declaration is the set's type as nft reads it.
func (s *Set) Declaration() string {
	values := slices.ContainsFunc(s.Key, func(k Kind) bool { return kinds[k].typ == "" })
	list := func(ks []Kind) string {
		names := make([]string, len(ks))
		for i, k := range ks {
			if names[i] = kinds[k].typ; values {
				names[i] = kinds[k].value
			}
		}
		return strings.Join(names, " . ")
	}
	d := "type " + list(s.Key)
	if values {
		d = "typeof " + list(s.Key)
	}
	if len(s.Val) > 0 {
		d += " : " + list(s.Val)
	}
	return d
}

// SetOf makes a set with an element for each item.
func SetOf[T any](name string, kinds []Kind, items []T, keyOf func(T) Key) Set {
	s := Set{Name: name, Key: kinds}
	for _, x := range items {
		s.Add(keyOf(x), "")
	}
	s.Elems = Sorted(s.Elems)
	return s
}

// Add appends an element. The caller keeps them sorted.
func (s *Set) Add(k Key, val string) {
	s.Elems = append(s.Elems, Elem{Key: string(k), Val: val})
}

// Sorted returns elements in order, without duplicates.
func Sorted(es []Elem) []Elem {
	if len(es) < 2 {
		return es // most sets, at most changes
	}
	slices.SortStableFunc(es, func(a, b Elem) int { return strings.Compare(a.Key, b.Key) })
	return slices.CompactFunc(es, func(a, b Elem) bool { return a.Key == b.Key })
}
