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
	"github.com/google/nftables/xt"

	"nodenet/lb/nft"
)

func (k *kernel) listPlaces() ([]placed, error) {
	tables, err := k.conn.ListTables()
	if err != nil {
		return nil, fmt.Errorf("list tables: %w", nft.Explain(err))
	}
	s, err := k.ruleset()
	if err != nil {
		return nil, err
	}
	var out []placed
	zones := s.zones()
	for _, p := range slices.Concat(places, lastPlaces, zones) {
		c := s.chain(p.Family, p.Table, p.Chain)
		if c.err != nil {
			return nil, c.err
		}
		at := placed{ForeignChain: p, there: c.raw != nil, owned: slices.ContainsFunc(tables, func(t *nftables.Table) bool {
			return t.Family == nft.Families[p.Family] && t.Name == p.Table && t.Flags&nftables.TableFlagOwner != 0
		})}
		at.spare = p.Firewall == Docker && s.dockerUsesNftables()
		at.alone = p == firewalldForward && len(zones) == 0
		at.bans = p.isZone() && s.bans(p)
		for _, r := range c.rules {
			if isOurs(r) {
				var pass passRule // an edited rule comes out as a different one, and is replaced
				if r.verdict == expr.VerdictAccept {
					pass = r.asPass()
				}
				pass.input = p.isInput()
				at.rules = append(at.rules, taggedRule{pass, r.Handle})
			}
		}
		if p.isLast() {
			at.findEnd(c)
		}
		out = append(out, at)
	}
	return out, nil
}

// isOurs reports whether a rule has our comment. iptables-restore turns the comment of a saved rule into a match.
func isOurs(r *rule) bool {
	tag, _ := userdata.GetString(r.UserData, userdata.TypeComment)
	for _, e := range r.Exprs {
		if m, ok := e.(*expr.Match); ok {
			if comment, ok := m.Info.(*xt.Comment); ok {
				tag = string(*comment)
			}
		}
	}
	return tag == firewallTag
}

// asPass returns the rule's conditions on devices, on a network and on translation.
func (r *rule) asPass() (p passRule) {
	var devices [2]string // in and out
	for _, c := range r.conditions {
		switch size := map[field]int{source4: 4, dest4: 4, source6: 16, dest6: 16}[c.field]; {
		case c.field == ctStatus:
			p.translated = true
		case c.field == ctReply:
			p.replies = true
		case len(c.equals) == 0:
		case c.field == inName || c.field == outName: // a name without an end is compared as far as it goes
			devices[c.field-inName], _, _ = strings.Cut(string(c.equals)+"*", "\x00")
		case len(c.equals) <= size:
			a, _ := netip.AddrFromSlice(slices.Concat(c.equals, make([]byte, size-len(c.equals))))
			bits, _ := net.IPMask(c.mask).Size() // whole bytes need no mask
			p.out, p.network = slices.Contains(dests[:], c.field), netip.PrefixFrom(a, cmp.Or(bits, 8*len(c.equals)))
		}
	}
	switch {
	case devices[0] == devices[1]:
		p.within = devices[0]
	case !p.network.IsValid():
		p.out, p.device = devices[1] != "", cmp.Or(devices[1], devices[0])
	case !p.out:
		p.device = devices[0]
	}
	return p
}

// compilePass makes the rule as iptables-nft writes it, so that `iptables -S`
// shows it too.
func compilePass(f nftables.TableFamily, r passRule) []expr.Any {
	var conntrack []expr.Any
	if r.translated && f != nftables.TableFamilyINet { // iptables refuses a table with other expressions than its own
		r.translated = false
		conntrack = append(conntrack, matchStates(xtDNAT))
	}
	if r.replies && f == nftables.TableFamilyINet {
		conntrack = nft.Compile(f, nft.Rule{nft.MatchReply{}})
	} else if r.replies {
		conntrack = append(conntrack, matchReplies())
	}
	return slices.Concat(nft.Compile(f, r.match()), conntrack, nft.Compile(f, nft.Rule{nft.Count{}, nft.Accept}))
}

func (k *kernel) pass(ops []firewallOp) error {
	if len(ops) == 0 {
		return nil
	}
	for _, o := range ops {
		t := &nftables.Table{Name: o.Table, Family: nft.Families[o.Family]}
		r := &nftables.Rule{Table: t, Chain: &nftables.Chain{Name: o.Chain, Table: t}}
		if o.verb == "delete" {
			r.Handle = o.rule.handle
			if err := k.conn.DelRule(r); err != nil {
				return fmt.Errorf("delete rule of %s: %w", o.ForeignChain, err)
			}
			continue
		}
		r.Exprs = compilePass(t.Family, o.rule.passRule)
		r.UserData = userdata.AppendString(nil, userdata.TypeComment, firewallTag)
		r.Position = o.before
		if o.verb == "add" && o.before == 0 {
			k.conn.AddRule(r)
		} else {
			k.conn.InsertRule(r)
		}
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
