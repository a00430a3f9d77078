package nft

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"nodenet/spec/word"

	"nodenet/internal/base/backoff"
)

// Conn is a lasting netlink socket: closing one after a deletion waits for the kernel's garbage collection, 12 ms and
// more. It is not safe for concurrent use.
type Conn struct {
	conn *nftables.Conn
	fd   int // -1 once it is closed
}

// Open opens the nftables of the calling thread's network namespace. The Conn stays in that namespace.
func Open() (*Conn, error) {
	c, fd, err := dial()
	if err != nil {
		return nil, fmt.Errorf("open nftables: %w", Explain(err))
	}
	return &Conn{c, fd}, nil
}

// Close removes the tables that are Owned, and leaves all others.
func (k *Conn) Close() error {
	fd := k.fd
	k.fd = -1
	return hangUp(k.conn, fd)
}

// Raw is the socket for the rules of other programs, which this package's language cannot express.
func (k *Conn) Raw() *nftables.Conn { return k.conn }

// Explain marks the errors that an operator can do something about.
func Explain(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, unix.EPERM), errors.Is(err, unix.EACCES):
		return fmt.Errorf("%w: %w", ErrNoPermission, err)
	case errors.Is(err, unix.EOPNOTSUPP), errors.Is(err, unix.EPROTONOSUPPORT):
		return fmt.Errorf("%w: %w", ErrNotSupported, err)
	}
	return err
}

// Families has the numbers of the families, by their names.
var Families = map[string]nftables.TableFamily{
	"ip": nftables.TableFamilyIPv4, "ip6": nftables.TableFamilyIPv6,
	"inet": nftables.TableFamilyINet, "bridge": nftables.TableFamilyBridge, "netdev": nftables.TableFamilyNetdev,
}

// kernelTable is a table as google/nftables has it. The empty name is TableName.
func kernelTable(family, name string, owned bool) *nftables.Table {
	t := &nftables.Table{Name: cmp.Or(name, TableName), Family: Families[family]}
	if owned {
		t.Flags = nftables.TableFlagOwner
	}
	return t
}

// Apply performs all operations in one transaction, or none of them.
func (k *Conn) Apply(o Ops) error {
	c := k.conn
	for _, t := range slices.Concat(o.Delete, o.Replace) {
		nt := kernelTable(t.Family, t.Name, t.Owned)
		c.AddTable(nt) // so that it is there to be deleted
		c.DelTable(nt)
	}
	for _, t := range slices.Concat(o.Ensure, o.Replace) {
		if err := addTable(c, &t); err != nil {
			return err
		}
	}
	if err := changeTables(c, &o); err != nil {
		return err
	}
	err := Explain(c.Flush())
	if err != nil && len(o.Sets) > 0 { // the library does not say which message failed
		return fmt.Errorf("transaction with sets %s: %w", word.List(o.setNames(), maxNamedSets), err)
	}
	return err
}

// maxNamedSets bounds the names in an error.
const maxNamedSets = 8

// setNames returns the names of the sets that change, sorted.
func (o *Ops) setNames() (names []string) {
	for i := range o.Sets {
		names = append(names, o.Sets[i].Set.Name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// changeTables queues the operations on chains and sets. An object is created before its first use, and deleted after
// its last.
func changeTables(c *nftables.Conn, o *Ops) error {
	chainOf := func(op *ChainOp) *nftables.Chain {
		return KernelChain(kernelTable(op.Family, op.Table, false), &op.Chain)
	}
	for _, op := range o.Chains {
		if !op.Delete {
			c.AddChain(chainOf(&op))
		}
		if op.Flush || op.Delete {
			c.FlushChain(chainOf(&op))
		}
	}
	for _, op := range o.Sets {
		if !op.Create {
			continue
		}
		if err := c.AddSet(op.kernelSet(), nil); err != nil {
			return fmt.Errorf("add set %s: %w", op.Set.Name, err)
		}
	}
	if err := changeSets(c, o.Sets); err != nil {
		return err
	}
	for _, op := range o.Chains {
		if !op.Delete {
			addRules(c, kernelTable(op.Family, op.Table, false), &op.Chain)
		}
	}
	for _, op := range o.Sets {
		if op.Delete && slices.Contains(op.Set.Val, KindVerdict) {
			c.FlushSet(op.kernelSet()) // before Linux 6.4, a deleted map holds its chains until the transaction ends
		}
		if op.Delete {
			c.DelSet(op.kernelSet())
		}
	}
	for _, op := range o.Chains {
		if op.Delete {
			c.DelChain(chainOf(&op))
		}
	}
	return nil
}

func (op *SetOp) kernelSet() *nftables.Set {
	return kernelSet(kernelTable(op.Family, op.Table, false), &op.Set)
}

// changeSets queues changes of elements. Deletions come first, since a key can
// be added again in the same transaction only after its deletion.
func changeSets(c *nftables.Conn, ops []SetOp) error {
	for i := range ops {
		s := &ops[i]
		ns := s.kernelSet()
		if s.Flush {
			c.FlushSet(ns)
		}
		untimed := s.Set
		untimed.Timeout = 0
		if len(s.Del) == 0 {
			continue
		}
		if err := c.SetDeleteElements(ns, toKernel(&untimed, s.Del)); err != nil {
			return fmt.Errorf("delete elements of set %s: %w", s.Set.Name, err)
		}
	}
	for i := range ops {
		s := &ops[i]
		if len(s.Add) == 0 {
			continue
		}
		if err := c.SetAddElements(s.kernelSet(), toKernel(&s.Set, s.Add)); err != nil {
			return fmt.Errorf("add elements to set %s: %w", s.Set.Name, err)
		}
	}
	return nil
}

// addTable queues a new table with all that is in it.
func addTable(c *nftables.Conn, t *TableSpec) error {
	nt := c.AddTable(kernelTable(t.Family, t.Name, t.Owned))
	for _, f := range t.Flowtables {
		nf := &nftables.Flowtable{Table: nt, Name: f.Name, Flags: nftables.FlowtableFlagsCounter}
		for _, d := range f.Devices {
			nf.Devices = append(nf.Devices, d+"\x00") // without the end it may stand for all that begin so
		}
		c.AddFlowtable(nf)
	}
	for i := range t.Chains {
		c.AddChain(KernelChain(nt, &t.Chains[i]))
	}
	for i := range t.Sets {
		s := &t.Sets[i]
		if err := c.AddSet(kernelSet(nt, s), nil); err != nil {
			return fmt.Errorf("add set %s: %w", s.Name, err)
		}
		if err := c.SetAddElements(kernelSet(nt, s), toKernel(s, s.Elems)); err != nil {
			return fmt.Errorf("add elements to set %s: %w", s.Name, err)
		}
	}
	for i := range t.Chains {
		addRules(c, nt, &t.Chains[i])
	}
	return nil
}

func addRules(c *nftables.Conn, t *nftables.Table, chain *Chain) {
	for _, r := range chain.Rules {
		c.AddRule(&nftables.Rule{Table: t, Chain: &nftables.Chain{Name: chain.Name, Table: t}, Exprs: Compile(t.Family, r)})
	}
}

type ownTable struct {
	family string
	*nftables.Table
}

// tables lists our tables that exist.
func (k *Conn) tables(families ...string) (out []ownTable, err error) {
	for _, f := range families {
		ts, err := k.conn.ListTablesOfFamily(Families[f])
		if err != nil {
			return nil, fmt.Errorf("list %s tables: %w", f, Explain(err))
		}
		for _, t := range ts {
			if t.Name == TableName {
				out = append(out, ownTable{f, t})
			}
		}
	}
	return out, nil
}

// DeleteTables deletes the tables TableName of some families, all in one transaction.
func (k *Conn) DeleteTables(families ...string) (gone []string, err error) {
	ts, err := k.tables(families...)
	if len(ts) == 0 {
		return nil, err
	}
	for _, t := range ts {
		k.conn.DelTable(t.Table)
		gone = append(gone, "nftables table "+t.family+" "+TableName)
	}
	if err := k.conn.Flush(); err != nil {
		return nil, fmt.Errorf("delete %s: %w", strings.Join(gone, ", "), Explain(err))
	}
	return gone, nil
}

// elements lists a set. The kernel returns a hash set in parts, and finds the
// next part by counting elements. If the hash grows or shrinks in between, as it
// does in the milliseconds after many changes, the order changes: some elements
// are missing and as many come twice. The duplicates reveal it (nft_rhash_walk;
// the dump has no flag for it).
func (k *Conn) elements(s *nftables.Set) ([]Elem, error) {
	var pause time.Duration
	for range 10 {
		els, err := k.conn.GetSetElements(s)
		if err != nil {
			return nil, err
		}
		if out := fromKernel(s, els); s.Dynamic || !twice(out) {
			return out, nil
		}
		pause = backoff.Policy{First: time.Millisecond, Most: time.Second}.Next(pause)
		time.Sleep(pause)
	}
	return nil, errors.New("its order changed each time while it was listed")
}

// twice reports whether an element is in els, which are in order, more than
// once.
func twice(els []Elem) bool {
	for i := range els {
		if i > 0 && els[i].Key == els[i-1].Key && els[i].End == els[i-1].End {
			return true
		}
	}
	return false
}

// Elements lists a set of a table. The error of a missing set wraps unix.ENOENT.
func (k *Conn) Elements(family, table string, s *Set) ([]Elem, error) {
	return k.elements(kernelSet(kernelTable(family, table, false), s))
}

// HasTable reports whether a table exists.
func (k *Conn) HasTable(family, table string) (bool, error) {
	_, err := k.conn.ListTableOfFamily(table, Families[family])
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return false, fmt.Errorf("read table %s %s: %w", family, table, Explain(err))
	}
	return err == nil, nil
}

// ChainNames lists the chains of a table. A table that is missing has none.
func (k *Conn) ChainNames(family, table string) (names []string, _ error) {
	chains, err := k.conn.ListChainsOfTableFamily(Families[family])
	if err != nil {
		return nil, fmt.Errorf("list %s chains: %w", family, Explain(err))
	}
	for _, c := range chains {
		if c.Table.Name == table {
			names = append(names, c.Name)
		}
	}
	return names, nil
}

// HasRules reports whether a chain exists and is not empty.
func (k *Conn) HasRules(family, table, chain string) bool {
	rules, err := k.conn.GetRules(kernelTable(family, table, false), &nftables.Chain{Name: chain})
	return err == nil && len(rules) > 0
}

// Sets lists the names and the elements of the sets of table TableName. A table that is missing has none.
func (k *Conn) Sets(family string) (out []Set, _ error) {
	sets, err := k.conn.GetSets(kernelTable(family, TableName, false))
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return nil, fmt.Errorf("list sets of table %s %s: %w", family, TableName, err)
	}
	for _, s := range sets {
		elems, err := k.elements(s)
		if err != nil {
			return nil, fmt.Errorf("list set %s: %w", s.Name, err)
		}
		out = append(out, Set{Name: s.Name, Elems: elems})
	}
	return out, nil
}

// Counters returns the number of packets of each Count in a chain of table TableName.
func (k *Conn) Counters(family, chain string) (packets []uint64, _ error) {
	rules, err := k.conn.GetRules(kernelTable(family, TableName, false), &nftables.Chain{Name: chain})
	if err != nil {
		return nil, fmt.Errorf("read counters of chain %s: %w", chain, Explain(err))
	}
	for _, r := range rules {
		for _, e := range r.Exprs {
			if n, ok := e.(*expr.Counter); ok {
				packets = append(packets, n.Packets)
			}
		}
	}
	return packets, nil
}
