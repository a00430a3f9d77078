package hostfw

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/lb/nft"
)

// Names of the firewalls in whose chains nodenet can keep rules of its own. Each
// drops unknown forwarded packets, and an accept in another table cannot undo
// that.
const (
	Docker    = "docker"
	UFW       = "ufw"
	Firewalld = "firewalld"
)

// places are the chains where the firewalls accept rules of others: Docker's
// chain for its users, which it never empties; the chain that ufw enters before
// its own rules; the base chain of firewalld. ufw and firewalld recreate theirs
// at a reload. See order.go for the rules that come later.
var places = []ForeignChain{
	{"ip", "filter", "DOCKER-USER", Docker},
	{"ip6", "filter", "DOCKER-USER", Docker},
	{"ip", "filter", "ufw-before-forward", UFW},
	{"ip6", "filter", "ufw6-before-forward", UFW},
	firewalldForward, ufwInput, firewalldInput,
}

var firewalldForward = ForeignChain{"inet", "firewalld", "filter_FORWARD", Firewalld}

// These places are for packets to the host itself. They get a rule for the WireGuard device alone.
var (
	ufwInput       = ForeignChain{"ip", "filter", "ufw-before-input", UFW}
	firewalldInput = ForeignChain{"inet", "firewalld", "filter_INPUT", Firewalld}
)

func (c ForeignChain) isInput() bool { return c == ufwInput || c == firewalldInput }

// firewallTag is the comment that marks our rules.
const firewallTag = "nodenet"

// passRule accepts packets that come in by a device, or go out by it; or with a
// network packets from there, or to it. With both, they come in by the device and from the network.
type passRule struct {
	input   bool // it is about packets to this host, and not about forwarded ones
	out     bool
	device  string // a trailing "*" matches any rest of the name
	network netip.Prefix
	within  string // a bridge by which the packets of network come in and go out; empty: any devices
	// translated limits it to connections with a translated destination.
	translated bool
	// replies limits it to the reply direction of connections. Only compilePass and String know it.
	replies bool
}

// match has the rule's conditions.
func (r passRule) match() (out nft.Rule) {
	if r.translated {
		out = nft.Rule{nft.MatchDNAT{}}
	}
	if r.within != "" {
		out = nft.Rule{nft.MatchDevice{F: nft.Iif, Pattern: r.within}, nft.MatchDevice{F: nft.Oif, Pattern: r.within}}
	}
	if v := nft.VersionOf(r.network.Addr()); r.network.IsValid() {
		if r.device != "" {
			out = append(out, nft.MatchDevice{F: nft.Iif, Pattern: r.device})
		}
		return append(out, nft.MatchAddr{F: map[bool]nft.Field{false: v.Saddr(), true: v.Daddr()}[r.out], Prefix: r.network})
	}
	return append(out, nft.MatchDevice{F: map[bool]nft.Field{false: nft.Iif, true: nft.Oif}[r.out], Pattern: r.device})
}

func (r passRule) String() string {
	direction := ""
	if r.replies {
		direction = " ct direction reply"
	}
	return fmt.Sprintf(`%s%s accept comment "%s"`, r.match(), direction, firewallTag)
}

// iptables is the condition as iptables has it.
func (r passRule) iptables() string {
	if r.translated {
		return passRule{out: r.out, network: r.network}.iptables() + " -m conntrack --ctstate DNAT"
	}
	if r.within != "" {
		return fmt.Sprintf("-i %s -o %[1]s %s", r.within, passRule{out: r.out, network: r.network}.iptables())
	}
	if r.network.IsValid() {
		return map[bool]string{false: "-s ", true: "-d "}[r.out] + r.network.String()
	}
	return map[bool]string{false: "-i ", true: "-o "}[r.out] + strings.Replace(r.device, "*", "+", 1)
}

// in reports whether a chain of a family sees forwarded packets that the rule is about.
func (r passRule) in(family string) bool {
	return !r.input && (!r.network.IsValid() || family == "inet" || family == nft.VersionOf(r.network.Addr()).Header())
}

// at reports whether the rule belongs into a place.
func (r passRule) at(place ForeignChain) bool {
	if place.isInput() {
		return r.input
	}
	return r.in(place.Family)
}

// commands joins a command for each rule of a family, with its condition in place of %s.
func commands(rules []passRule, family, format string) string {
	var out []string
	for _, r := range rules {
		if r.in(family) {
			out = append(out, fmt.Sprintf(format, r.iptables()))
		}
	}
	return strings.Join(out, "; ")
}

// trust is the firewall-cmd line that lets the packets pass.
func trust(rules []passRule) string {
	var devices, sources, bridges string
	var routed []netip.Prefix
	for _, r := range rules {
		switch what := strings.Fields(r.iptables())[1]; {
		case r.out, r.translated: // firewalld accepts translated connections by itself
		case r.within != "": // a zone forwards among its interfaces, and the LAN must not become trusted
			if bind := "; firewall-cmd --permanent --add-interface=" + what; !strings.Contains(bridges, bind) {
				bridges += bind
			}
		case r.network.IsValid():
			sources, routed = sources+" --add-source="+what, append(routed, r.network)
		default:
			devices += " --add-interface=" + what
		}
	}
	line := ""
	for _, options := range []string{devices, sources} { // firewall-cmd refuses both in one command
		if options != "" {
			line += "; firewall-cmd --permanent --zone=trusted" + options
		}
	}
	return strings.TrimPrefix(line+bridges+policyFor(routed)+"; firewall-cmd --reload", "; ")
}

// policyFor continues that line for networks with plain routes. A packet that another node forwards for a client outside comes
// in by the network card with the client's address, and is not translated here. A zone accepts by the source alone; a
// policy can ask for the destination, and opens nothing of the host itself (firewalld.policies(5)).
func policyFor(routed []netip.Prefix) string {
	if len(routed) == 0 {
		return ""
	}
	const change = "; firewall-cmd --permanent --policy=nodenet "
	line := "; firewall-cmd --permanent --new-policy=nodenet" + change + "--add-ingress-zone=ANY" +
		change + "--add-egress-zone=trusted"
	for _, p := range routed {
		family := "ipv4"
		if p.Addr().Is6() {
			family = "ipv6"
		}
		line += change + fmt.Sprintf("--add-rich-rule='rule family=%s destination address=%s accept'", family, p)
	}
	return line
}

// placed is what the kernel has at a place.
type placed struct {
	ForeignChain
	there bool         // the chain exists
	owned bool         // its table may be changed by its owner's socket only
	spare bool         // its firewall runs without this chain, and needs no rules of ours
	alone bool         // its firewall has no last places
	rules []taggedRule // of ours

	// For last places:
	bans      bool     // the operator has sent its clients there to be dropped
	enters    []string // the firewalls to whose early places the chain jumps
	before    uint64   // the handle of the rule that ours precede; 0: they end the chain
	misplaced bool     // ours are elsewhere
}

// serves reports whether the place gets rules for one of some firewalls.
func (p placed) serves(firewalls ...string) bool {
	return slices.ContainsFunc(firewalls, func(name string) bool {
		return name == p.Firewall || slices.Contains(p.enters, name)
	})
}

type taggedRule struct {
	passRule
	handle uint64
}

// passRules returns the rules that accept the packets of our devices. Those of networks with
// plain routes pass a node that has their service's address but no workload by its own network
// card, in and out.
func passRules(devices []string, plain []netip.Prefix) []passRule {
	var names []string
	for _, d := range devices {
		for _, prefix := range []string{"nn-", "nv-"} {
			if strings.HasPrefix(d, prefix) {
				d = prefix + "*"
				break
			}
		}
		names = append(names, d)
	}
	slices.Sort(names)
	var out []passRule
	for _, n := range slices.Compact(names) {
		out = append(out, passRule{device: n}, passRule{out: true, device: n})
	}
	for _, p := range plain {
		out = append(out, passRule{network: p}, passRule{out: true, network: p})
	}
	return out
}

// firewallOp changes a rule of ours at one place.
type firewallOp struct {
	ForeignChain
	verb   string // insert, add or delete
	rule   taggedRule
	before uint64 // for add: see placed
}

func (o firewallOp) String() string {
	return fmt.Sprintf("%s rule %s %s", o.verb, o.ForeignChain, o.rule.passRule)
}

// planFirewalls returns the operations after which the chains of the wanted
// firewalls hold the rules, and those of the others none.
func planFirewalls(have []placed, want []string, rules accepts) []firewallOp {
	var ops []firewallOp
	for _, p := range have {
		var should []passRule
		if p.there && !p.owned && !p.bans && p.serves(want...) {
			should = rules.at(p)
		}
		var is []passRule
		for _, r := range p.rules {
			is = append(is, r.passRule)
		}
		if slices.Equal(is, should) && !p.misplaced {
			continue
		}
		for _, r := range p.rules {
			ops = append(ops, firewallOp{ForeignChain: p.ForeignChain, verb: "delete", rule: r})
		}
		if p.isLast() {
			for _, r := range should {
				ops = append(ops, firewallOp{p.ForeignChain, "add", taggedRule{passRule: r}, p.before})
			}
			continue
		}
		// Each goes to the head of the chain: the last one first.
		for _, r := range slices.Backward(should) {
			ops = append(ops, firewallOp{ForeignChain: p.ForeignChain, verb: "insert", rule: taggedRule{passRule: r}})
		}
	}
	return ops
}

// cannotPass returns why a firewall cannot be integrated now; nil: it can.
func cannotPass(name string, have []placed, legacy bool, rules []passRule) error {
	var of []ForeignChain
	found, owned := false, false
	for _, p := range have {
		if p.Firewall == name {
			of = append(of, p.ForeignChain)
			found, owned = found || p.there || p.spare, owned || p.owned
		}
	}
	switch {
	case len(of) == 0:
		return fmt.Errorf("firewall %q: unknown: want %s, %s or %s", name, Docker, UFW, Firewalld)
	case owned:
		return fmt.Errorf("firewall %s: table %s %s can be changed by its owner only: run `%s`, "+
			"or set NftablesTableOwner=no in firewalld.conf",
			name, of[0].Family, of[0].Table,
			trust(rules))
	case found:
		return nil
	case legacy:
		return fmt.Errorf("firewall %s: this host has rules of iptables-legacy, which nodenet does not program: "+
			"switch to iptables-nft (update-alternatives --set iptables /usr/sbin/iptables-nft), or run `%s` after "+
			"each of its restarts",
			name, commands(rules, of[0].Family, "iptables-legacy -I "+of[0].Chain+" %s -j ACCEPT"))
	}
	return fmt.Errorf("firewall %s: there is no chain %s: is %s running?", name, of[0], name)
}

// FirewallState describes one of the supported firewalls.
type FirewallState struct {
	Name  string
	Found bool     // it has its chains on this host
	On    bool     // rules of ours are kept in them
	Rules []string // of ours that are there, in nft's syntax
	Error string   // why it cannot be integrated, with the fix
}

// firewallStates describes what was found.
func firewallStates(have []placed, want []string, legacy bool, rules []passRule) []FirewallState {
	var out []FirewallState
	for _, name := range []string{Docker, UFW, Firewalld} {
		s := FirewallState{Name: name, On: slices.Contains(want, name)}
		for _, p := range have {
			if !p.serves(name) || p.isLast() && !s.On {
				continue
			}
			s.Found = s.Found || p.there || p.spare
			for _, r := range p.rules {
				s.Rules = append(s.Rules, fmt.Sprintf("%s %s", p.ForeignChain, r.passRule))
			}
		}
		if err := cannotPass(name, have, legacy, rules); err != nil && (s.Found || s.On) {
			s.Error = err.Error()
		}
		out = append(out, s)
	}
	return out
}

// SetFirewalls names the firewalls in whose chains rules are kept from now on.
// The rules are checked whenever the ruleset changes and every half minute.
func (b *Keeper) SetFirewalls(names []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.firewalls = slices.Clone(names)
}

// Integrate adds rules to the chains of the named firewalls and keeps them
// there, in addition to those named before. With remove it removes them; without
// names, from all firewalls. It returns the operations in nft's syntax; a dry
// run does not perform them. It uses a socket of its own in the calling thread's
// network namespace.
func (b *Keeper) Integrate(names []string, remove, dry bool) ([]string, error) {
	k, err := openKernel()
	if err != nil {
		return nil, err
	}
	defer func() { _ = k.Close() }()
	b.passing.Lock()
	defer b.passing.Unlock()
	have, err := k.listPlaces()
	if err != nil {
		return nil, err
	}
	want := b.Integrated()
	rules := b.passRules()
	if len(rules) == 0 && !remove {
		return nil, errors.New("the node has no network of its own yet: try again when `nodectl status` shows no FAIL")
	}
	for _, name := range names {
		err := cannotPass(name, have, LegacyRules(), rules)
		switch known := slices.ContainsFunc(places, func(p ForeignChain) bool { return p.Firewall == name }); {
		case remove && known:
			want = slices.DeleteFunc(want, func(w string) bool { return w == name })
		case err != nil:
			return nil, err
		case !slices.Contains(want, name):
			want = append(want, name)
		}
	}
	if remove && len(names) == 0 {
		want = nil
	}
	ops := planFirewalls(have, want, b.accepts())
	if !dry {
		if err := k.pass(ops); err != nil {
			return nil, err
		}
		b.SetFirewalls(want)
		if remove && CoversDocker(names) {
			b.AwaitDocker(false)
		}
		b.checkAgain()
	}
	var lines []string
	for _, o := range ops {
		lines = append(lines, o.String())
	}
	return lines, nil
}

// Firewalls describes the supported firewalls and our rules in them. It uses a
// socket of its own.
func (b *Keeper) Firewalls() ([]FirewallState, error) {
	k, err := openKernel()
	if err != nil {
		return nil, err
	}
	defer func() { _ = k.Close() }()
	have, err := k.listPlaces()
	if err != nil {
		return nil, err
	}
	return firewallStates(have, b.Integrated(), LegacyRules(), b.passRules()), nil
}

// Integrated returns the names set by SetFirewalls and Integrate.
func (b *Keeper) Integrated() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.firewalls)
}

// restorePasses adds the rules again that a reload of another firewall has
// removed.
func (b *Keeper) restorePasses(k *kernel) {
	b.passing.Lock()
	defer b.passing.Unlock()
	want := b.Integrated()
	if len(want) == 0 {
		return
	}
	have, err := k.listPlaces()
	if err != nil {
		b.log.Debug("other firewalls not inspected", "err", err)
		return
	}
	ops := planFirewalls(have, want, b.accepts())
	if len(ops) == 0 {
		return
	}
	if err := k.pass(ops); err != nil {
		b.log.Warn("rules in another firewall's chain not restored", "chain", ops[0].ForeignChain.String(), "err", err)
		return
	}
	b.log.Info("rules in another firewall's chain restored", "chain", ops[0].ForeignChain.String(), "operations", len(ops))
}

// accepts are the passRules with their order.
func (b *Keeper) accepts() accepts {
	all := b.passRules()
	links, _ := b.opt.Traffic()
	b.mu.Lock()
	defer b.mu.Unlock()
	return accepts{all: all, early: earlyRules(all, links, b.devices)}
}

// passRules are those for the newest traffic.
func (b *Keeper) passRules() []passRule {
	rules := passRules(b.opt.Traffic())
	b.mu.Lock()
	defer b.mu.Unlock()
	rules = append(rules, b.shared...)
	if b.encrypted != "" {
		rules = append(rules, passRule{input: true, device: b.encrypted})
	}
	return rules
}
