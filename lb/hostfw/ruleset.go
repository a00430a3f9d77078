package hostfw

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"nodenet/lb/nft"
)

// ruleset is a parsed snapshot of the chains of other programs, and of those that this package keeps.
type ruleset struct {
	conn       *nftables.Conn
	generation uint32
	listed     int      // the number of all chains
	chains     []*chain // sorted by name
	byName     map[chainKey]*chain
	sets       map[chainKey]*set // read on demand, since lists of bans are long
}

type chainKey struct {
	family      nftables.TableFamily
	table, name string
}

// chain is a chain of nftables or of iptables-legacy.
type chain struct {
	ForeignChain // Family is empty unless it is for IP packets
	raw          *nftables.Chain
	hook         string // empty: it is no base chain for IP packets
	policyDrops  bool
	rules        []*rule
	err          error // why its rules are not known; it may then accept anything
	entered      bool  // by follow
	visited      bool  // by readRules
}

// hooks are in the order of their numbers, NF_INET_PRE_ROUTING first.
var hooks = []string{"prerouting", "input", "forward", "output", "postrouting"}

var ipFamilies = map[nftables.TableFamily]string{nftables.TableFamilyIPv4: "ip", nftables.TableFamilyIPv6: "ip6",
	nftables.TableFamilyINet: "inet"}

// ruleset returns the snapshot of the present generation.
func (k *kernel) ruleset() (*ruleset, error) {
	generation, err := k.conn.GetGen()
	if err != nil {
		return nil, fmt.Errorf("read nftables generation: %w", nft.Explain(err))
	}
	all, err := k.conn.ListChains() // those that go with a socket or a device start no generation
	if err != nil {
		return nil, fmt.Errorf("list chains: %w", nft.Explain(err))
	}
	if s := k.last; s != nil && s.generation == generation.ID && s.listed == len(all) && s.complete() {
		clear(s.sets) // nor do elements that expire
		return s, nil
	}
	s := &ruleset{conn: k.conn, generation: generation.ID, listed: len(all), byName: map[chainKey]*chain{},
		sets: map[chainKey]*set{}}
	for _, raw := range all {
		t := raw.Table
		c := &chain{ForeignChain: ForeignChain{Family: ipFamilies[t.Family], Table: t.Name, Chain: raw.Name}, raw: raw,
			policyDrops: raw.Policy != nil && *raw.Policy == nftables.ChainPolicyDrop}
		if c.Family != "" && raw.Hooknum != nil && int(*raw.Hooknum) < len(hooks) {
			c.hook = hooks[*raw.Hooknum]
		}
		if c.foreign() || t.Name == containersTable || t.Name == bridgesTable {
			s.chains, s.byName[chainKey{t.Family, t.Name, raw.Name}] = append(s.chains, c), c
		}
	}
	k.readChains(s)
	slices.SortFunc(s.chains, func(a, b *chain) int { return strings.Compare(a.String(), b.String()) })
	for _, c := range s.chains {
		if c.hook != "" {
			c.Firewall = c.firewall()
		}
	}
	k.last = s
	return s, nil
}

// manyChains is the size of a table above which its NAT rules are not read. kube-proxy has a chain for each Service and
// each endpoint. Reading them after each of its changes would keep a core busy.
const manyChains = 1000

var errManyChains = errors.New("the table has too many chains to read its NAT rules")

// readChains reads the rules. Of a large table with NAT it keeps the base chains, and what the filters jump to.
func (k *kernel) readChains(s *ruleset) {
	tableOf := func(c *chain) chainKey { return chainKey{family: c.raw.Table.Family, table: c.Table} }
	size := map[chainKey]int{}
	hasNAT := map[chainKey]bool{}
	for _, c := range s.chains {
		size[tableOf(c)]++
		if c.raw.Type == nftables.ChainTypeNAT {
			hasNAT[tableOf(c)] = true
		}
	}
	for _, c := range s.chains {
		switch table := tableOf(c); {
		case size[table] <= manyChains || !hasNAT[table]:
			k.readRules(s, c)
		case c.raw.Type == nftables.ChainTypeNAT:
			c.err = errManyChains
		case c.raw.Hooknum != nil:
			k.readRules(s, c)
		}
	}
	leftOut := func(c *chain) bool { return !c.visited && c.raw.Hooknum == nil }
	s.chains = slices.DeleteFunc(s.chains, leftOut)
	maps.DeleteFunc(s.byName, func(_ chainKey, c *chain) bool { return leftOut(c) })
}

// readRules reads a chain, and those that it jumps to.
func (k *kernel) readRules(s *ruleset, c *chain) {
	if c == nil || c.visited {
		return
	}
	c.visited = true
	var rules []*nftables.Rule
	rules, c.err = k.rulesOf(c.raw)
	for _, r := range rules {
		c.rules = append(c.rules, s.parse(c.raw.Table, r)...)
	}
	for _, r := range c.rules {
		k.readRules(s, r.target)
	}
}

// complete reports whether no read has failed.
func (s *ruleset) complete() bool {
	return !slices.ContainsFunc(s.chains, func(c *chain) bool { return c.err != nil && !errors.Is(c.err, errManyChains) })
}

// chain returns a chain by its name. A missing one has no rules, and no raw.
func (s *ruleset) chain(family, table, name string) *chain {
	return cmp.Or(s.byName[chainKey{nft.Families[family], table, name}], new(chain))
}

func (s *ruleset) where(wanted func(*chain) bool) []*chain {
	return slices.DeleteFunc(slices.Clone(s.chains), func(c *chain) bool { return !wanted(c) })
}

// reloadingFirewalld is the table with which firewalld drops new connections while it reloads. It goes by itself.
const reloadingFirewalld = "firewalld_policy_drop"

// filters returns the base chains of other programs that may drop packets in some hooks.
func (k *kernel) filters(in ...string) ([]*chain, error) {
	s, err := k.ruleset()
	if err != nil {
		return nil, err
	}
	return s.where(func(c *chain) bool {
		return slices.Contains(in, c.hook) && c.foreign() && c.raw.Type == nftables.ChainTypeFilter &&
			c.Table != reloadingFirewalld && c.mayDrop()
	}), nil
}

// unread returns an error unless the rules of all chains are known. Nothing is changed in such chains.
func unread(chains ...*chain) (err error) {
	for _, c := range chains {
		err = cmp.Or(err, c.err)
	}
	return err
}

func (c *chain) foreign() bool { return !strings.HasPrefix(c.Table, nft.TableName) }

// reached returns the rules of the chain and of those that it jumps to. One table has the chains of all hooks.
func (c *chain) reached() []*rule {
	rules, seen := slices.Clone(c.rules), map[*chain]bool{nil: true, c: true}
	for i := 0; i < len(rules); i++ {
		if to := rules[i].target; !seen[to] {
			rules, seen[to] = append(rules, to.rules...), true
		}
	}
	return rules
}

func (c *chain) mayDrop() bool {
	return c.policyDrops || slices.ContainsFunc(c.reached(), func(r *rule) bool { return r.verdict == expr.VerdictDrop })
}

// dropsByDefault reports whether the chain drops what no rule accepts: by its policy or, as in firewalld, by a rule.
func (c *chain) dropsByDefault() bool {
	return c.policyDrops || slices.ContainsFunc(c.rules, (*rule).dropsAll)
}

// firewall returns the name of the firewall that a base chain enters first; empty: none that we know.
func (c *chain) firewall() string {
	if c.Table == Firewalld {
		return Firewalld
	}
	for _, r := range c.reached() {
		if jumpsTo("DOCKER-USER")(r) {
			return Docker
		} else if r.target != nil && strings.HasPrefix(r.target.Chain, "ufw") {
			return UFW
		}
	}
	return ""
}

// set is a set or a map. An interval is two elements: its first value, and the one after its last.
type set struct {
	interval bool
	elems    []nftables.SetElement
	err      error
}

func (s *ruleset) set(t *nftables.Table, name string) *set {
	key := chainKey{t.Family, t.Name, name}
	if s.sets[key] == nil {
		raw, err := s.conn.GetSetByName(t, name)
		x := &set{err: err}
		if err == nil {
			x.interval = raw.Interval
			x.elems, x.err = s.conn.GetSetElements(raw)
		}
		s.sets[key] = x
	}
	return s.sets[key]
}

// has looks a key up. Unless value is nil, the key must map to it.
func (s *set) has(key, value []byte) answer {
	if s.err != nil {
		return maybe
	}
	var below nftables.SetElement // the nearest one
	for _, e := range s.elems {
		if len(e.Key) != len(key) { // of several fields
			return maybe
		}
		if c := bytes.Compare(e.Key, below.Key); bytes.Compare(e.Key, key) <= 0 && (c > 0 || c == 0 && !e.IntervalEnd) {
			below = e
		}
	}
	return answerOf(below.Key != nil && !below.IntervalEnd && (s.interval || bytes.Equal(below.Key, key)) &&
		(value == nil || bytes.Equal(below.Val, value)))
}
