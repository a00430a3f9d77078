package file

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
)

// zone is the content of a zone file or a transfer. Immutable.
type zone struct {
	origin string
	soa    *wire.SOA
	names  map[string]*node // lower-case; every parent up to the origin exists
	chain  []link           // of NSEC records; empty: the zone has none
	count  int              // records
	flaws  error            // of included files, and typing mistakes

	// Sorting costs more than sending, and `transfer` reads the serial every few seconds.
	sortOnce sync.Once
	sorted   []wire.RR
}

// node is one name. One without records is an empty non-terminal.
type node struct {
	sets map[uint16][]wire.RR
	sigs map[uint16][]wire.RR // RRSIGs by the type that they cover
}

// records returns those of a type that a question may name.
func (n *node) records(qtype uint16) (set []wire.RR) {
	if qtype != wire.TypeRRSIG {
		return n.sets[qtype]
	}
	for _, t := range slices.Sorted(maps.Keys(n.sigs)) {
		set = append(set, n.sigs[t]...)
	}
	return set
}

// parse is load with a search for typing mistakes.
func parse(text []byte, origin, file string, stamps plugin.Stamps) (*zone, error) {
	z, err := load(bytes.NewReader(spaced(text)), origin, file, stamps)
	if err != nil {
		return nil, err
	}
	z.flaws = joinFlaws(append(z.shortcomings(), z.flaws, textTypos(text), z.dotTypos())...)
	return z, nil
}

// joinFlaws joins errors in one line.
func joinFlaws(errs ...error) (all error) {
	for _, err := range errs {
		if err != nil && all != nil {
			err = fmt.Errorf("%w; %w", all, err)
		}
		all = cmp.Or(err, all)
	}
	return all
}

// load reads a zone file (RFC 1035 section 5). The file name is for messages
// and $INCLUDE, whose files are added to stamps. The faults of the zone are returned together.
func load(r io.Reader, origin, file string, stamps plugin.Stamps) (*zone, error) {
	z := &zone{origin: origin, names: make(map[string]*node)}
	file, err := filepath.Abs(file) // see includes
	if err != nil {
		return nil, err
	}
	in := includes{stamps: stamps}
	p := wire.NewZoneParser(in.size.watch(r), origin, file)
	p.SetIncludeFS(&in)
	p.SetIncludeAllowed(true)
	p.SetDefaultTTL(3600)
	var errs []error
	var unsent unsendable
	for rr, ok := p.Next(); ok; rr, ok = p.Next() {
		if err := in.size.addRecord(rr); err != nil {
			return nil, err
		}
		toPunycode(rr)
		if unsent.skips(rr) {
			continue
		}
		if err := z.insert(rr); err != nil {
			if errs = append(errs, err); len(errs) > maxFaults {
				return nil, joinFaults(errs)
			}
		}
	}
	if err := p.Err(); err != nil {
		return nil, errors.Join(in.flaws, err)
	}
	z.flaws = joinFlaws(in.flaws, unsent.err())
	if z.soa == nil && unsent.count > 0 {
		errs = append(errs, unsent.err())
	}
	return z.complete(errs)
}

// complete checks and indexes a zone that has all its records. errs are the faults so far.
func (z *zone) complete(errs []error) (*zone, error) {
	if z.soa == nil {
		errs = append(errs, fmt.Errorf("%s has no SOA record of its own", z.origin))
	}
	z.unique()
	errs = append(errs, z.check()...)
	if len(errs) > 0 {
		return nil, joinFaults(errs)
	}
	z.fill()
	z.chain = z.nsecChain()
	return z, nil
}

func (z *zone) insert(rr wire.RR) error {
	h := rr.Header()
	name := plugin.Canonical(h.Name)
	h.Name = name
	switch {
	case !plugin.InZone(z.origin, name):
		return fmt.Errorf("%s is outside of %s", name, z.origin)
	case h.Class != wire.ClassINET:
		return fmt.Errorf("%s: class %s is not served", name, wire.Class(h.Class))
	}
	if soa, ok := rr.(*wire.SOA); ok {
		if name != z.origin {
			return fmt.Errorf("the SOA of %s is in the file of %s", name, z.origin)
		}
		if z.soa != nil && !wire.IsDuplicate(z.soa, soa) {
			return fmt.Errorf("%s has two SOA records", name)
		}
		if z.soa == nil {
			z.soa = soa
		}
	}
	n := z.names[name]
	if n == nil {
		n = &node{sets: make(map[uint16][]wire.RR), sigs: make(map[uint16][]wire.RR)}
		z.names[name] = n
	}
	sets, t := n.sets, h.Rrtype
	if sig, ok := rr.(*wire.RRSIG); ok {
		sets, t = n.sigs, sig.TypeCovered
	}
	sets[t] = append(sets[t], rr)
	return nil
}

// unique removes duplicates, and counts the records.
func (z *zone) unique() {
	for _, n := range z.names {
		for _, sets := range []map[uint16][]wire.RR{n.sets, n.sigs} {
			for t, set := range sets {
				if len(set) > 1 {
					sets[t] = wire.Dedup(set, nil)
				}
				z.count += len(sets[t])
			}
		}
	}
}

// check finds records that must not be at one name.
func (z *zone) check() (errs []error) {
	for name, n := range z.names {
		alone := 0
		for t := range n.sets {
			if t != wire.TypeNSEC && t != wire.TypeNSEC3 {
				alone++
			}
		}
		if c := len(n.sets[wire.TypeCNAME]); c > 1 || c == 1 && alone > 1 {
			errs = append(errs, fmt.Errorf("%s: a CNAME must be the only record (RFC 1034 section 3.6.2), "+
				"remove it or the others", name))
		}
		if len(n.sets[wire.TypeDNAME]) > 1 {
			errs = append(errs, fmt.Errorf("%s: two DNAME records (RFC 6672 section 2.4), remove one", name))
		}
		for _, set := range n.sets { // one TTL a set, RFC 2181 section 5.2
			least := set[0].Header().Ttl
			for _, rr := range set {
				least = min(least, rr.Header().Ttl)
			}
			for _, rr := range set {
				rr.Header().Ttl = least
			}
		}
	}
	slices.SortFunc(errs, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
	return errs
}

// fill makes the empty non-terminals (RFC 8020, RFC 4592 section 2.2.2).
func (z *zone) fill() {
	for _, name := range slices.Collect(maps.Keys(z.names)) {
		for name != z.origin {
			name = parent(name)
			if z.names[name] != nil {
				break
			}
			z.names[name] = new(node)
		}
	}
}

// parent cuts the first label off.
func parent(name string) string {
	off, end := wire.NextLabel(name, 0)
	if end {
		return "."
	}
	return name[off:]
}

// records returns the whole zone, the SOA first. Callers share the slice.
func (z *zone) records() []wire.RR {
	z.sortOnce.Do(func() { z.sorted = slices.Clip(z.sort()) })
	return z.sorted
}

func (z *zone) sort() []wire.RR {
	type owner struct {
		name string
		*node
	}
	owners := make([]owner, 0, len(z.names))
	for name, n := range z.names {
		owners = append(owners, owner{name, n})
	}
	slices.SortFunc(owners, func(a, b owner) int { return strings.Compare(a.name, b.name) })

	out := make([]wire.RR, 0, z.count)
	out = append(out, z.soa)
	var types []uint16
	for _, o := range owners {
		for _, sets := range [...]map[uint16][]wire.RR{o.sets, o.sigs} {
			types = types[:0]
			for t := range sets {
				types = append(types, t)
			}
			slices.Sort(types)
			for _, t := range types {
				for _, rr := range sets[t] {
					if rr != wire.RR(z.soa) {
						out = append(out, rr)
					}
				}
			}
		}
	}
	return out
}
