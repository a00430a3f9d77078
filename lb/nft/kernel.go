package nft

import (
	"errors"
	"fmt"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"golang.org/x/sys/unix"
)

// Netlink is the Kernel of a network namespace.
type Netlink struct{ *Conn }

// OpenKernel opens the nftables of the calling thread's network namespace.
// The handle stays in that namespace whichever thread uses it later.
func OpenKernel() (*Netlink, error) {
	c, err := Open()
	if err != nil {
		return nil, err
	}
	return &Netlink{c}, nil
}

// Generation implements Kernel.
func (k *Netlink) Generation() (uint32, error) {
	g, err := k.conn.GetGen()
	if err != nil {
		return 0, fmt.Errorf("read nftables generation: %w", Explain(err))
	}
	return g.ID, nil
}

func (k *Netlink) Observe(elements bool) ([]Observed, error) {
	ts, err := k.tables("inet", "bridge")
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

func (k *Netlink) observe(f string, t *nftables.Table, elements bool) (Observed, error) {
	o := Observed{Family: f, Shape: newShape(t.Flags)}
	sets, err := k.conn.GetSets(t)
	if err != nil {
		return o, fmt.Errorf("list sets of table %s %s: %w", f, TableName, Explain(err))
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
			return o, fmt.Errorf("list set %s %s %s: %w", f, TableName, s.Name, Explain(err))
		}
	}
	chains, err := k.conn.ListChainsOfTableFamily(t.Family)
	if err != nil {
		return o, fmt.Errorf("list %s chains: %w", f, Explain(err))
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
			return o, fmt.Errorf("list chain %s %s %s: %w", f, TableName, name, Explain(err))
		}
		for _, r := range rules {
			o.Shape.Chains[name] += describeRule(t.Family, r.Exprs)
		}
	}
	return o, nil
}

func (k *Netlink) Describe(t TableSpec) Shape {
	s := newShape(0)
	nt := &nftables.Table{Name: t.Name, Family: Families[t.Family]}
	for i := range t.Sets {
		s.Fixed["set "+t.Sets[i].Name] = describeSet(kernelSet(nt, &t.Sets[i]))
	}
	for i := range t.Chains {
		s.add(KernelChain(nt, &t.Chains[i]))
		for _, r := range t.Chains[i].Rules {
			s.Chains[t.Chains[i].Name] += describeRule(nt.Family, Compile(nt.Family, r))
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
	"postrouting": nftables.ChainHookPostrouting, "ingress": nftables.ChainHookIngress,
}

// KernelChain is a chain without its rules, as google/nftables has it.
func KernelChain(t *nftables.Table, c *Chain) *nftables.Chain {
	nc := &nftables.Chain{Name: c.Name, Table: t}
	if c.Type == "" {
		return nc
	}
	nc.Type, nc.Hooknum, nc.Device = nftables.ChainType(c.Type), hooks[c.Hook], c.Device
	nc.Priority = nftables.ChainPriorityRef(nftables.ChainPriority(c.Priority))
	accept := nftables.ChainPolicyAccept
	nc.Policy = &accept
	return nc
}

func kernelSet(t *nftables.Table, s *Set) *nftables.Set {
	ns := &nftables.Set{Table: t, Name: s.Name, Interval: s.Interval, IsMap: len(s.Val) > 0,
		Concatenation: len(s.Key) > 1, HasTimeout: s.Timeout > 0, Counter: s.Counted}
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
