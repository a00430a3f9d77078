package lb

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/backoff"
)

// kernel uses lasting netlink sockets: closing a socket after a deletion waits
// for the kernel's garbage collection, 12 ms and more.
type kernel struct {
	conn  *nftables.Conn
	batch *batch
}

// OpenKernel opens the nftables of the calling thread's network namespace.
// The handle stays in that namespace whichever thread uses it later.
func OpenKernel() (Kernel, error) {
	k, err := openKernel()
	if err != nil {
		return nil, err
	}
	return k, nil
}

func openKernel() (*kernel, error) {
	c, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return nil, fmt.Errorf("open nftables: %w", explain(err))
	}
	b, err := openBatch()
	if err != nil {
		_ = c.CloseLasting()
		return nil, fmt.Errorf("open nftables: %w", explain(err))
	}
	return &kernel{c, b}, nil
}

func (k *kernel) Close() error { return errors.Join(k.conn.CloseLasting(), k.batch.close()) }

// explain marks the errors that an operator can do something about.
func explain(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, unix.EPERM), errors.Is(err, unix.EACCES):
		return fmt.Errorf("%w: %w", errNoPermission, err)
	case errors.Is(err, unix.EOPNOTSUPP), errors.Is(err, unix.EPROTONOSUPPORT):
		return fmt.Errorf("%w: %w", errNotSupported, err)
	}
	return err
}

func (k *kernel) Generation() (uint32, error) {
	g, err := k.batch.generation()
	if err != nil {
		return 0, fmt.Errorf("read nftables generation: %w", explain(err))
	}
	return g, nil
}

var familyOf = map[string]nftables.TableFamily{
	"ip": nftables.TableFamilyIPv4, "ip6": nftables.TableFamilyIPv6,
	"inet": nftables.TableFamilyINet, "bridge": nftables.TableFamilyBridge,
}

type ownTable struct {
	family string
	*nftables.Table
}

// tables lists our tables that exist.
func (k *kernel) tables() (out []ownTable, err error) {
	for _, f := range []string{"inet", "bridge"} {
		ts, err := k.conn.ListTablesOfFamily(familyOf[f])
		if err != nil {
			return nil, fmt.Errorf("list %s tables: %w", f, explain(err))
		}
		for _, t := range ts {
			if t.Name == TableName {
				out = append(out, ownTable{f, t})
			}
		}
	}
	return out, nil
}

// DeleteTables deletes our tables, all in one transaction.
func (k *kernel) DeleteTables() (gone []string, err error) {
	ts, err := k.tables()
	if len(ts) == 0 {
		return nil, err
	}
	for _, t := range ts {
		k.conn.DelTable(t.Table)
		gone = append(gone, "nftables table "+t.family+" "+TableName)
	}
	if err := k.conn.Flush(); err != nil {
		return nil, fmt.Errorf("delete %s: %w", strings.Join(gone, ", "), explain(err))
	}
	return gone, nil
}

func (k *kernel) Observe(elements bool) ([]Observed, error) {
	ts, err := k.tables()
	if err != nil {
		return nil, err
	}
	var out []Observed
	for _, t := range ts {
		o, err := k.observe(t.family, t.Table, elements)
		if errors.Is(err, unix.ENOENT) {
			continue // deleted in the meantime
		}
		if err != nil {
			return nil, err
		}
		out = append(out, o)
	}
	return out, nil
}

func (k *kernel) observe(f string, t *nftables.Table, elements bool) (Observed, error) {
	o := Observed{Family: f, Shape: newShape(t.Flags)}
	sets, err := k.conn.GetSets(t)
	if err != nil {
		return o, fmt.Errorf("list sets of table %s %s: %w", f, TableName, explain(err))
	}
	if elements {
		o.Elems = make(map[string][]Elem)
	}
	for _, s := range sets {
		o.Shape.Fixed["set "+s.Name] = describeSet(s)
		if !elements {
			continue
		}
		if o.Elems[s.Name], err = k.elements(s); err != nil {
			return o, fmt.Errorf("list set %s %s %s: %w", f, TableName, s.Name, explain(err))
		}
	}
	chains, err := k.conn.ListChainsOfTableFamily(t.Family)
	if err != nil {
		return o, fmt.Errorf("list %s chains: %w", f, explain(err))
	}
	for _, c := range chains {
		if c.Table.Name != TableName {
			continue
		}
		o.Shape.add(c)
	}
	for name := range o.Shape.Chains {
		rules, err := k.conn.GetRules(t, &nftables.Chain{Name: name})
		if err != nil {
			return o, fmt.Errorf("list chain %s %s %s: %w", f, TableName, name, explain(err))
		}
		for _, r := range rules {
			o.Shape.Chains[name] += describeRule(t.Family, r.Exprs)
		}
	}
	return o, nil
}

// elements lists a set. The kernel returns a hash set in parts, and finds the
// next part by counting elements. If the hash grows or shrinks in between, as it
// does in the milliseconds after many changes, the order changes: some elements
// are missing and as many come twice. The duplicates reveal it (nft_rhash_walk;
// the dump has no flag for it).
func (k *kernel) elements(s *nftables.Set) ([]Elem, error) {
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

// set lists one of our sets.
func (k *kernel) set(family string, s *Set) ([]Elem, error) {
	return k.elements(kernelSet(&nftables.Table{Name: TableName, Family: familyOf[family]}, s))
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

func (k *kernel) Describe(t TableSpec) Shape {
	s := newShape(0)
	nt := &nftables.Table{Name: t.Name, Family: familyOf[t.Family]}
	for i := range t.Sets {
		s.Fixed["set "+t.Sets[i].Name] = describeSet(kernelSet(nt, &t.Sets[i]))
	}
	for i := range t.Chains {
		s.add(kernelChain(nt, &t.Chains[i]))
		for _, r := range t.Chains[i].Rules {
			s.Chains[t.Chains[i].Name] += describeRule(nt.Family, compile(nt.Family, r))
		}
	}
	return s
}

func newShape(flags nftables.TableFlags) Shape {
	return Shape{Fixed: map[string]string{"table flags": fmt.Sprint(uint32(flags))}, Chains: make(map[string]string)}
}

// add records a chain without its rules.
func (s *Shape) add(c *nftables.Chain) {
	s.Chains[c.Name] = ""
	if c.Hooknum == nil || c.Priority == nil {
		return
	}
	policy := nftables.ChainPolicyAccept
	if c.Policy != nil {
		policy = *c.Policy
	}
	s.Fixed["hook of chain "+c.Name] = fmt.Sprintf("%s %d %d %d", c.Type, *c.Hooknum, *c.Priority, policy)
}

func describeSet(s *nftables.Set) string {
	d := fmt.Sprintf("%d/%d", s.KeyType.GetNFTMagic(), s.KeyType.Bytes)
	switch {
	case s.IsMap && s.DataType.GetNFTMagic() == nftables.TypeVerdict.GetNFTMagic():
		d += " : verdict"
	case s.IsMap:
		d += fmt.Sprintf(" : %d/%d", s.DataType.GetNFTMagic(), s.DataType.Bytes)
	}
	if s.Interval {
		d += " interval"
	}
	if s.HasTimeout && s.Dynamic && s.Timeout == 0 {
		return d + fmt.Sprintf(" learned %d", s.Size)
	}
	if s.Anonymous || s.HasTimeout || s.Dynamic || s.Constant || s.Size != 0 {
		d += " not as ours"
	}
	return d
}

var hooks = map[string]*nftables.ChainHook{
	"prerouting": nftables.ChainHookPrerouting, "input": nftables.ChainHookInput,
	"forward": nftables.ChainHookForward, "output": nftables.ChainHookOutput,
	"postrouting": nftables.ChainHookPostrouting,
}

func kernelChain(t *nftables.Table, c *Chain) *nftables.Chain {
	nc := &nftables.Chain{Name: c.Name, Table: t}
	if c.Type == "" {
		return nc
	}
	nc.Type, nc.Hooknum = nftables.ChainType(c.Type), hooks[c.Hook]
	nc.Priority = nftables.ChainPriorityRef(nftables.ChainPriority(c.Priority))
	accept := nftables.ChainPolicyAccept
	nc.Policy = &accept
	return nc
}

func kernelSet(t *nftables.Table, s *Set) *nftables.Set {
	ns := &nftables.Set{Table: t, Name: s.Name, Interval: s.Interval, IsMap: len(s.Val) > 0,
		Concatenation: len(s.Key) > 1}
	if s.Learned > 0 {
		ns.Dynamic, ns.HasTimeout, ns.Size = true, true, uint32(s.Learned)
	}
	ns.KeyType = datatype(s.Key)
	if len(s.Key) == 1 && s.Key[0] == KindIfname {
		ns.KeyByteOrder = binaryutil.NativeEndian // else nft lists the names as empty
	}
	if ns.IsMap {
		ns.DataType = datatype(s.Val)
	}
	return ns
}

var datatypes = [...]nftables.SetDatatype{
	KindAddr: nftables.TypeIPAddr, KindAddr6: nftables.TypeIP6Addr, KindProto: nftables.TypeInetProto,
	KindPort: nftables.TypeInetService, KindClass: nftables.TypeClassID, KindIfname: nftables.TypeIFName,
	KindEther: nftables.TypeEtherAddr, KindVerdict: nftables.TypeVerdict,
	KindRaw6: nftables.TypeIP6Addr,
	KindSlot: nftables.TypeMark, // a number of four bytes in host order
}

func datatype(kinds []Kind) nftables.SetDatatype {
	ts := make([]nftables.SetDatatype, len(kinds))
	for i, k := range kinds {
		ts[i] = datatypes[k]
	}
	if len(ts) == 1 {
		return ts[0]
	}
	return nftables.MustConcatSetType(ts...) // at most four, five fit
}

// Apply performs o in one transaction.
func (k *kernel) Apply(o Ops) error {
	if k.batch.takes(&o) {
		return k.batch.apply(o.Sets)
	}
	if err := k.compose(o); err != nil {
		return err
	}
	return explain(k.conn.Flush())
}

// compose queues o with google/nftables.
func (k *kernel) compose(o Ops) error {
	c := k.conn
	for i := range o.Replace {
		t := &o.Replace[i]
		nt := &nftables.Table{Name: t.Name, Family: familyOf[t.Family]}
		// Adding first makes the deletion valid whether or not it was there.
		c.AddTable(nt)
		c.DelTable(nt)
		if err := addTable(c, nt, t); err != nil {
			return err
		}
	}
	for i := range o.Chains { // all of them, before a rule leads from one to another
		nt := &nftables.Table{Name: TableName, Family: familyOf[o.Chains[i].Family]}
		nc := c.AddChain(kernelChain(nt, &o.Chains[i].Chain))
		if o.Chains[i].Flush {
			c.FlushChain(nc)
		}
	}
	for i := range o.Chains {
		addRules(c, &nftables.Table{Name: TableName, Family: familyOf[o.Chains[i].Family]}, &o.Chains[i].Chain)
	}
	return changeSets(c, func(f string) *nftables.Table {
		return &nftables.Table{Name: TableName, Family: familyOf[f]}
	}, o.Sets)
}

// changeSets queues changes of elements. Deletions come first, since a key can
// be added again in the same transaction only after its deletion.
func changeSets(c *nftables.Conn, table func(family string) *nftables.Table, ops []SetOp) error {
	for i := range ops {
		s := &ops[i]
		ns := kernelSet(table(s.Family), &s.Set)
		if s.Flush {
			c.FlushSet(ns)
		}
		if err := c.SetDeleteElements(ns, toKernel(&s.Set, s.Del)); err != nil {
			return fmt.Errorf("delete elements of set %s: %w", s.Set.Name, err)
		}
	}
	for i := range ops {
		s := &ops[i]
		if err := c.SetAddElements(kernelSet(table(s.Family), &s.Set), toKernel(&s.Set, s.Add)); err != nil {
			return fmt.Errorf("add elements to set %s: %w", s.Set.Name, err)
		}
	}
	return nil
}

// addTable queues a new table with all that is in it.
func addTable(c *nftables.Conn, nt *nftables.Table, t *TableSpec) error {
	c.AddTable(nt)
	for i := range t.Chains {
		c.AddChain(kernelChain(nt, &t.Chains[i]))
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
		c.AddRule(&nftables.Rule{Table: t, Chain: &nftables.Chain{Name: chain.Name, Table: t}, Exprs: compile(t.Family, r)})
	}
}
