package hostfw

import (
	"bytes"
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"nodenet/lb/nft"
)

// dropChain is a base chain of another program that drops packets by default: by
// its policy or, as in firewalld, by its last rule.
type dropChain struct {
	ForeignChain
	rules []*nftables.Rule // of its whole table
}

// reloadingFirewalld is the table with which firewalld drops new connections while it reloads. It goes by itself.
const reloadingFirewalld = "firewalld_policy_drop"

// dropping lists such chains of a hook.
func (k *kernel) dropping(hook *nftables.ChainHook) ([]dropChain, error) {
	chains, err := k.conn.ListChains()
	if err != nil {
		return nil, fmt.Errorf("list chains: %w", nft.Explain(err))
	}
	var out []dropChain
	for _, c := range chains {
		if c.Table.Name == nft.TableName || c.Hooknum == nil || *c.Hooknum != *hook || c.Type != nftables.ChainTypeFilter {
			continue
		}
		f := dropChain{ForeignChain: ForeignChain{Family: ipFamily(c.Table), Table: c.Table.Name, Chain: c.Name}}
		if f.Family == "" || f.Table == reloadingFirewalld {
			continue
		}
		if c.Policy == nil || *c.Policy != nftables.ChainPolicyDrop {
			if rules, err := k.rulesOf(c); err != nil {
				return nil, err
			} else if !endsInDrop(rules) {
				continue
			}
		}
		for _, d := range chains {
			if d.Table.Name != c.Table.Name || d.Table.Family != c.Table.Family {
				continue
			}
			if i := slices.IndexFunc(places, func(p ForeignChain) bool {
				return p.Family == f.Family && p.Table == f.Table && p.Chain == d.Name
			}); i >= 0 {
				f.Firewall = cmp.Or(f.Firewall, places[i].Firewall)
			}
			rules, err := k.rulesOf(d)
			if err != nil {
				return nil, err
			}
			f.rules = append(f.rules, rules...)
		}
		out = append(out, f)
	}
	slices.SortFunc(out, func(a, b dropChain) int { return strings.Compare(a.String(), b.String()) })
	return out, nil
}

func (k *kernel) rulesOf(c *nftables.Chain) ([]*nftables.Rule, error) {
	rules, err := k.conn.GetRules(c.Table, c)
	if err != nil {
		return nil, fmt.Errorf("list rules of %s %s: %w", c.Table.Name, c.Name, nft.Explain(err))
	}
	return rules, nil
}

// endsInDrop reports whether the last rule drops or rejects all packets that
// reach it.
func endsInDrop(rules []*nftables.Rule) bool {
	if len(rules) == 0 {
		return false
	}
	last := rules[len(rules)-1].Exprs
	return slices.ContainsFunc(last, refuses) && !slices.ContainsFunc(last, isCondition)
}

// setElements lists a set of a type; one of another type has none.
func (k *kernel) setElements(t *nftables.Table, name string, typ nftables.SetDatatype) (
	elems []nftables.SetElement, interval bool, err error) {
	set, err := k.conn.GetSetByName(t, name)
	if err != nil {
		return nil, false, fmt.Errorf("read set %s: %w", name, nft.Explain(err))
	}
	if set.KeyType.Name != typ.Name {
		return nil, false, nil
	}
	if elems, err = k.conn.GetSetElements(set); err != nil {
		return nil, false, fmt.Errorf("read set %s: %w", name, nft.Explain(err))
	}
	return elems, set.Interval, nil
}

// forwardDrops finds chains that drop packets of the given devices: their tables
// have no rule for one of them. An accept in our tables cannot undo such
// a drop, since every chain of the hook must let a packet pass (nft(8),
// "accept"). Chains for IPv6 count if a bridge has it.
func (k *kernel) forwardDrops(d Devices) ([]ForeignChain, error) {
	if !bridgesFiltered() {
		d.LANs = nil
	}
	if len(d.Bridges)+len(d.LANs) == 0 {
		return nil, nil
	}
	chains, err := k.dropping(nftables.ChainHookForward)
	if err != nil {
		return nil, err
	}
	var out []ForeignChain
	for _, c := range chains {
		if c.Family == "ip6" && !d.IPv6 {
			continue
		}
		missing := d.all()
		for _, l := range d.LANs {
			if c.Family != "ip6" && !slices.ContainsFunc(c.rules, l.passedBy) {
				missing = append(missing, l.Bridge)
			}
		}
		for _, r := range c.rules {
			if missing, err = k.unnamed(r, missing); err != nil {
				return nil, err
			}
		}
		closed := slices.ContainsFunc(d.Outside, func(a netip.Addr) bool {
			return (c.Family == "inet" || c.Family == nft.VersionOf(a).Header()) &&
				!slices.ContainsFunc(c.rules, func(r *nftables.Rule) bool { return passesOutside(r, a) })
		})
		if len(missing) > 0 || closed {
			out = append(out, c.ForeignChain)
		}
	}
	return out, nil
}

// unnamed returns the devices with whose names a rule does not compare, whole
// or by their beginning.
func (k *kernel) unnamed(r *nftables.Rule, devices []string) ([]string, error) {
	for _, e := range r.Exprs {
		var values [][]byte
		switch e := e.(type) {
		case *expr.Cmp:
			values = append(values, e.Data)
		case *expr.Lookup:
			elems, _, err := k.setElements(r.Table, e.SetName, nftables.TypeIFName)
			if err != nil {
				return nil, err
			}
			for _, x := range elems {
				values = append(values, x.Key)
			}
		}
		for _, v := range values {
			v, _, _ = bytes.Cut(v, []byte{0})
			devices = slices.DeleteFunc(devices, func(d string) bool { return len(v) > 1 && strings.HasPrefix(d, string(v)) })
		}
	}
	return devices, nil
}

// Seen is the traffic that rules of other programs look at.
type Seen struct {
	Local     bool // packets to or from this host itself
	Forwarded bool
	Frames    bool // on bridges and devices
	// Volatile: the verdict on forwarded packets may change without a notice of nftables, as by `ipset add`.
	Volatile bool
}

// SeenByOthers lists the rules of other programs. It assumes the most if it cannot.
func SeenByOthers(conn *nft.Conn) (s Seen) {
	k := kernelOf(conn)
	chains, err := k.conn.ListChains()
	if err != nil {
		return Seen{Local: true, Forwarded: true, Frames: true, Volatile: true}
	}
	for _, c := range chains {
		if strings.HasPrefix(c.Table.Name, nft.TableName) || c.Hooknum == nil || c.Table.Family == nftables.TableFamilyARP {
			continue
		}
		if rules, err := k.rulesOf(c); err == nil && len(rules) == 0 {
			continue
		}
		switch family, hook := c.Table.Family, *c.Hooknum; {
		case family == nftables.TableFamilyBridge || family == nftables.TableFamilyNetdev || hook == inetIngress:
			s.Frames = true
		case hook == *nftables.ChainHookInput || hook == *nftables.ChainHookOutput:
			s.Local = s.Local || c.Type != nftables.ChainTypeNAT
		default:
			s.Forwarded = true
			s.Volatile = s.Volatile || c.Type != nftables.ChainTypeNAT && k.volatile(c) // NAT is for first packets
		}
	}
	return s
}

// volatile reports whether a chain leads to a rule that asks an ipset, a list that packets fill, or the time. It
// assumes so if it cannot tell.
func (k *kernel) volatile(c *nftables.Chain) bool {
	rules, err := k.reachedFrom(c)
	if err != nil {
		return true
	}
	const metaTime, metaHour = 30, 32 // NFT_META_TIME_NS, NFT_META_TIME_HOUR
	for _, r := range rules {
		if slices.ContainsFunc(r.Exprs, func(e expr.Any) bool {
			switch e := e.(type) {
			case *expr.Match:
				return e.Name == "set" || e.Name == "recent" || e.Name == "time"
			case *expr.Meta:
				return metaTime <= e.Key && e.Key <= metaHour
			case *expr.Lookup:
				set, err := k.conn.GetSetByName(c.Table, e.SetName)
				return err != nil || set.Dynamic
			}
			return false
		}) {
			return true
		}
	}
	return false
}

// kernel reads and changes the rules of other programs.
type kernel struct {
	*nft.Conn
	conn *nftables.Conn
}

func kernelOf(c *nft.Conn) *kernel { return &kernel{c, c.Raw()} }

// openKernel opens a socket in the calling thread's network namespace.
func openKernel() (*kernel, error) {
	c, err := nft.Open()
	if err != nil {
		return nil, err
	}
	return kernelOf(c), nil
}
