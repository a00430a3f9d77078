package hostfw

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"

	"nodenet/lb/nft"
)

func (k *kernel) listPlaces() ([]placed, error) {
	tables, err := k.conn.ListTables()
	if err != nil {
		return nil, fmt.Errorf("list tables: %w", nft.Explain(err))
	}
	chains, err := k.conn.ListChains()
	if err != nil {
		return nil, fmt.Errorf("list chains: %w", nft.Explain(err))
	}
	out := make([]placed, 0, len(places))
	for _, p := range places {
		at := placed{ForeignChain: p}
		f := nft.Families[p.Family]
		for _, t := range tables {
			if t.Family == f && t.Name == p.Table {
				at.owned = t.Flags&nftables.TableFlagOwner != 0
			}
		}
		i := slices.IndexFunc(chains, func(c *nftables.Chain) bool {
			return c.Table.Family == f && c.Table.Name == p.Table && c.Name == p.Chain
		})
		if i >= 0 {
			at.there = true
			rules, err := k.rulesOf(chains[i])
			if err != nil {
				return nil, err
			}
			for _, r := range rules {
				if tag, ok := userdata.GetString(r.UserData, userdata.TypeComment); ok && tag == firewallTag {
					pass := parsePass(r.Exprs)
					pass.input = p.isInput()
					at.rules = append(at.rules, taggedRule{pass, r.Handle})
				}
			}
		}
		out = append(out, at)
	}
	return out, nil
}

// parsePass reads one of our rules back. An edited rule comes out as a different
// one, and is replaced.
func parsePass(exprs []expr.Any) passRule {
	if !slices.ContainsFunc(exprs, func(e expr.Any) bool {
		v, ok := e.(*expr.Verdict)
		return ok && v.Kind == expr.VerdictAccept
	}) {
		return passRule{}
	}
	return parseMatch(exprs)
}

// parseMatch reads the conditions of a rule on devices and on a network.
func parseMatch(exprs []expr.Any) passRule {
	r := passRule{translated: slices.ContainsFunc(exprs, asksTranslated)}
	var loaded expr.Any
	var devices [2]string // in and out
	bits := 0
	for _, e := range exprs {
		switch e := e.(type) {
		case *expr.Bitwise:
			bits, _ = net.IPMask(e.Mask).Size()
		case *expr.Cmp:
			switch l := loaded.(type) {
			case *expr.Meta:
				name, _, whole := strings.Cut(string(e.Data), "\x00")
				if !whole { // compared as far as it goes
					name += "*"
				}
				switch l.Key {
				case expr.MetaKeyIIFNAME:
					devices[0] = name
				case expr.MetaKeyOIFNAME:
					devices[1] = name
				}
			case *expr.Payload:
				// The source and the destination in the headers of IPv4 and IPv6. Whole bytes need no mask.
				size := map[uint32]int{12: 4, 16: 4, 8: 16, 24: 16}[l.Offset]
				if l.Base == expr.PayloadBaseNetworkHeader && len(e.Data) <= size {
					a, _ := netip.AddrFromSlice(slices.Concat(e.Data, make([]byte, size-len(e.Data))))
					r.out, r.network = l.Offset >= 16, netip.PrefixFrom(a, cmp.Or(bits, 8*len(e.Data)))
				}
			}
		default:
			loaded, bits = e, 0
		}
	}
	if devices[0] == devices[1] {
		r.within = devices[0]
	} else if !r.network.IsValid() {
		r.out, r.device = devices[1] != "", cmp.Or(devices[1], devices[0])
	}
	return r
}

// compilePass makes the rule as iptables-nft writes it, so that `iptables -S`
// shows it too.
func compilePass(f nftables.TableFamily, r passRule) []expr.Any {
	if r.translated && f != nftables.TableFamilyINet { // iptables refuses a table with other expressions than its own
		r.translated = false
		return append(nft.Compile(f, r.match()),
			append([]expr.Any{matchStates(xtDNAT)}, nft.Compile(f, nft.Rule{nft.Count{}, nft.Accept})...)...)
	}
	return nft.Compile(f, append(r.match(), nft.Count{}, nft.Accept))
}

func (k *kernel) pass(ops []firewallOp) error {
	if len(ops) == 0 {
		return nil
	}
	for _, o := range ops {
		t := &nftables.Table{Name: o.Table, Family: nft.Families[o.Family]}
		r := &nftables.Rule{Table: t, Chain: &nftables.Chain{Name: o.Chain, Table: t}}
		if !o.insert {
			r.Handle = o.rule.handle
			if err := k.conn.DelRule(r); err != nil {
				return fmt.Errorf("delete rule of %s: %w", o.ForeignChain, err)
			}
			continue
		}
		r.Exprs = compilePass(t.Family, o.rule.passRule)
		r.UserData = userdata.AppendString(nil, userdata.TypeComment, firewallTag)
		k.conn.InsertRule(r)
	}
	if err := k.conn.Flush(); err != nil {
		return fmt.Errorf("change rules of %s: %w", ops[0].ForeignChain, nft.Explain(err))
	}
	return nil
}

// LegacyRules reports whether the calling thread's network namespace has filter
// rules of iptables-legacy. They drop packets like others, and nftables does not
// list them. The kernel makes the file when such rules are first looked at.
func LegacyRules() bool { return slices.Contains(legacyTables("ip"), "filter") }

// legacyTables lists the tables of iptables-legacy in the family ip or ip6.
func legacyTables(family string) []string {
	b, _ := os.ReadFile("/proc/thread-self/net/" + family + "_tables_names") // missing without the module
	return strings.Fields(string(b))
}

// LegacyTables reports whether iptables-legacy has any table there, of either IP version.
func LegacyTables() bool { return len(legacyTables("ip"))+len(legacyTables("ip6")) > 0 }
