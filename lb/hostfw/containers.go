package hostfw

import (
	"cmp"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"

	"nodenet/lb/nft"
)

// Containers on the bridges of Docker and Podman are not nodenet's, but three of its changes concern them:
//
//   - Docker sets the policy of FORWARD to DROP only if it turns forwarding on itself (setupIPForwarding in its
//     source). Before version 28, nothing else closes unpublished ports. Where nodenet has turned it on, the last
//     rule of FORWARD does what that policy would have done, for the bridges of runtimes alone.
//   - Our rules in other firewalls accept whatever comes from our devices, and must not open those ports either.
//   - Containers that were given our resolver's address need an answer while no daemon runs. The kernel
//     then sends their questions to the host's name server, if no other node takes them (lb/standin.go).
//
//	table ip filter               FORWARD ── last rule ──────────────────► UNPUBLISHED-PORTS
//	table ip nodenet-containers   forward ── from our devices ───────────► UNPUBLISHED-PORTS
//	                                         with iptables-legacy: all
//	                              dns ────── to the resolver's address ──► the host's name server
//
// Docker's nftables backend closes unpublished ports by itself, and needs neither chain: see docker.go.
//
// Forwarding and Docker's settings outlast nodenet, so these rules do too, until the next boot.

const (
	containersTable = nft.TableName + "-containers"
	leftTable       = "containers-until-reboot" // the same table after a cleanup
	guardChain      = "UNPUBLISHED-PORTS"
)

// LANsTable keeps the host's LANs apart after a cleanup, until the next boot or the next start of the daemon.
const LANsTable = "lans-until-reboot"

// Host is what the rules for containers of runtimes depend on outside nftables.
type Host struct {
	Forwarding [len(nft.Versions)]Forwarding
	Links      []string   // the names of all
	Resolver   netip.Addr // ours; invalid: not known
	// NameServers are those that runtimes give to containers, in their order. Ours may be among them.
	NameServers []netip.Addr

	legacyDrops bool // FORWARD of iptables-legacy drops IPv4 by default
}

// Forwarding says why the host forwards packets of one IP version.
type Forwarding struct {
	TurnedOn   bool // by nodenet, in this boot
	Configured bool // the host's own settings ask for it, or another program has since
}

// runtimeBridges are the names that Docker, Podman, nerdctl and Nomad give to their bridges. Patterns cover
// those that are made while no daemon runs. A trailing "*" matches any rest.
var runtimeBridges = []string{"docker0", "br-*", "podman*", "cni-podman*", "nerdctl0", "nomad"}

// RuntimeBridges returns patterns for the names of the bridges of container runtimes.
func RuntimeBridges() []string { return slices.Clone(runtimeBridges) }

// generated is a name that a runtime has made up, unlike br-lan.
var generated = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(br-[0-9a-f]{12}|(cni-)?podman\d+)$`)
})

func matches(pattern, name string) bool {
	prefix, wild := strings.CutSuffix(pattern, "*")
	return name == pattern || wild && strings.HasPrefix(name, prefix)
}

// patternOf returns the pattern of runtimeBridges that matches a link; empty: none does.
func patternOf(link string) string {
	if i := slices.IndexFunc(runtimeBridges, func(p string) bool { return matches(p, link) }); i >= 0 {
		return runtimeBridges[i]
	}
	return ""
}

// bridgeRule is a rule about the bridges of runtimes. Zero fields match everything.
type bridgeRule struct {
	known    bool   // of a connection that exists, or whose destination was translated, as to a published port
	in, out  string // devices; a trailing "*" matches any rest
	notIn    bool
	from     netip.Prefix
	question netip.Addr // a DNS question to this address, over protocol
	dest     netip.Addr
	protocol uint8
	ports    [2]uint16 // the first and the last destination port, of protocol

	verb string     // drop, return or jump, which is to guardChain
	to   netip.Addr // instead of a verb: the new destination
}

// containerRules are the rules of one IP version.
type containerRules struct {
	last    []bridgeRule // guardChain in Docker's table; nil: there is none
	entries []bridgeRule // what leads to guardChain in our table
	guard   []bridgeRule
	dns     []bridgeRule
}

// firewallFacts is what the kernel has for one IP version.
type firewallFacts struct {
	forward  bool       // table filter has the chain FORWARD
	drops    bool       // which drops what it does not know
	docker   bool       // that table has Docker's chains
	bridges  []string   // which Docker's rules name
	legacy   bool       // iptables-legacy has a table filter
	guarded  bool       // all forwarded packets pass a guardChain
	fallback netip.Addr // the resolver's address in our rules for DNS

	nftables bool         // Docker uses its nftables backend
	direct   []bridgeRule // see directAccess
}

// planContainers returns the rules of one IP version. passes are those that we keep in other firewalls.
func planContainers(v nft.Version, h *Host, have *firewallFacts, passes []passRule) (want containerRules) {
	patterns := slices.Clone(runtimeBridges)
	for _, b := range have.bridges {
		if patternOf(b) == "" {
			patterns = append(patterns, b)
		}
	}
	var present, lookalikes []string
	for _, l := range slices.Sorted(slices.Values(h.Links)) {
		switch p := patternOf(l); {
		case p == l || generated().MatchString(l) || slices.Contains(have.bridges, l):
			present = append(present, l)
		case p != "":
			lookalikes = append(lookalikes, l)
		}
	}
	// Rules that are there show that nodenet came first, even if its state directory has been removed since.
	f := h.Forwarding[v]
	opened := f.TurnedOn || have.guarded && !f.Configured
	dockerBridge := slices.ContainsFunc(present, func(l string) bool { return l == "docker0" || matches("br-*", l) })
	if len(present) > 0 {
		want.dns = fallbackRules(v, h, have.fallback, patterns, lookalikes)
	}
	switch {
	case have.nftables:
		return want
	case opened && !have.docker && have.legacy && (dockerBridge || have.guarded):
		want.entries = []bridgeRule{{verb: "jump"}}
	case opened && have.forward && !have.drops && (have.docker || have.guarded): // Docker remakes its chains as it starts
		want.last = guardRules(patterns, lookalikes)
	}
	// The rules for our devices in iptables-legacy are typed by hand, and come before Docker's.
	typed := h.legacyDrops && v == nft.V4 && dockerBridge && want.entries == nil
	if want.last != nil || have.docker && have.drops || typed {
		for _, p := range passes {
			if !p.out && p.within == "" && !p.translated && p.in(v.Header()) {
				want.entries = append(want.entries, bridgeRule{in: p.device, from: p.network, verb: "jump"})
			}
		}
	}
	if want.entries != nil {
		want.guard = slices.Concat(have.direct, guardRules(patterns, lookalikes))
	}
	return want
}

// guardRules drop new connections to bridges that come from elsewhere and are not for a published port.
func guardRules(patterns, lookalikes []string) []bridgeRule {
	rules := []bridgeRule{{known: true, verb: "return"}}
	for _, l := range lookalikes {
		rules = append(rules, bridgeRule{out: l, verb: "return"})
	}
	for _, l := range lookalikes {
		rules = append(rules, bridgeRule{in: l, out: patternOf(l), verb: "drop"})
	}
	for _, p := range patterns { // with br_netfilter, packets within one bridge come here too
		rules = append(rules, bridgeRule{in: p, notIn: true, out: p, verb: "drop"})
	}
	return rules
}

// fallbackRules send questions of containers to the next name server. Containers keep the address of ours
// after the setting is undone, so rules that are there stay.
func fallbackRules(v nft.Version, h *Host, had netip.Addr, patterns, lookalikes []string) (rules []bridgeRule) {
	resolver := cmp.Or(h.Resolver, had)
	next := slices.IndexFunc(h.NameServers, func(a netip.Addr) bool {
		return a != resolver && a.IsGlobalUnicast() && nft.VersionOf(a) == v
	})
	if next < 0 || !resolver.IsValid() || nft.VersionOf(resolver) != v ||
		had != resolver && !slices.Contains(h.NameServers, resolver) {
		return nil
	}
	for _, l := range lookalikes {
		rules = append(rules, bridgeRule{in: l, verb: "return"})
	}
	for _, p := range patterns {
		for _, protocol := range []uint8{nft.UDP, nft.TCP} {
			rules = append(rules, bridgeRule{in: p, question: resolver, protocol: protocol, to: h.NameServers[next]})
		}
	}
	return rules
}

// keepContainerRules makes the kernel hold these rules.
func (b *Keeper) keepContainerRules(k *kernel) {
	if b.opt.Host == nil {
		return
	}
	h, err := b.opt.Host()
	if err == nil {
		legacy, failed := legacyChain()
		if failed != nil {
			b.log.Debug("policy of iptables-legacy not read, taken for DROP", "err", failed)
		}
		h.legacyDrops = failed != nil || legacy.policyDrops
		var passes []passRule
		if len(b.Integrated()) > 0 || h.legacyDrops {
			passes = b.passRules()
		}
		_, err = k.setContainerRules(containersTable, &h, passes)
	}
	b.mu.Lock()
	was := b.unguarded
	b.unguarded = err
	b.mu.Unlock()
	if err != nil && was == nil {
		b.log.Error("rules for the containers of Docker and Podman not applied", "err", err)
	}
}

// LinkChanged tells of a link of another program that has come or gone. It never blocks.
func (b *Keeper) LinkChanged(name string) {
	b.mu.Lock()
	hooked := slices.Contains(b.bridges, name) // older kernels delete a chain with its device
	b.mu.Unlock()
	if hooked || patternOf(name) != "" {
		b.checkAgain()
	}
}

// LeaveContainerRules replaces our table for the containers of runtimes by the rules that these need until the
// next boot, in the calling thread's network namespace. It returns remarks on what stays.
func LeaveContainerRules(h Host) (remarks []string, _ error) {
	k, err := openKernel()
	if err != nil {
		return nil, err
	}
	defer func() { _ = k.Close() }()
	left, err := k.setContainerRules(leftTable, &h, nil)
	if err != nil {
		return nil, err
	}
	for _, v := range nft.Versions {
		stays := func(what, why string) { remarks = append(remarks, "# "+what+" stays until the next boot, "+why) }
		if left[v].last != nil {
			stays("chain "+v.Header()+" filter "+guardChain, "for Docker's unpublished ports")
		}
		if left[v].entries != nil {
			stays("table "+v.Header()+" "+leftTable, "for Docker's unpublished ports")
		}
		if left[v].dns != nil {
			stays("table "+v.Header()+" "+leftTable, "for containers that have nodenet's DNS server")
		}
	}
	return remarks, nil
}
