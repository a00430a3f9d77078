package dns

import (
	"fmt"
	"slices"
	"strings"

	"nodenet/config"
	"nodenet/dns/plugin/hosts"
)

// difference is one from CoreDNS that stays with corednsCompat. docs/reference/dns-coredns.md has a row for each, and
// test/systems/coredns tolerates no other.
type difference struct {
	name    string
	applies func(*block) bool
}

func remainingDifferences() []difference {
	with := func(names ...string) func(*block) bool {
		return func(b *block) bool { return b.isWrittenWith(names...) }
	}
	zonesOr := func(more ...string) func(*block) bool {
		return with(append(more, "cluster", "file", "auto", "secondary")...)
	}
	return []difference{
		{"header flags", zonesOr("forward", "cache", "chaos", "dns64", "header")},
		{"the authority section", zonesOr("forward", "hosts", "template")},
		{"dangling CNAMEs", zonesOr("template", "rewrite", "autopath")},
		{"mixed TTLs in a record set", with("file", "auto", "secondary")},
		{"zone transfers", func(*block) bool { return true }},
		{"classes other than IN", zonesOr("hosts", "local", "chaos")},
		{"what `cache` keeps", with("cache")},
		{"the lookups of `dns64`", with("dns64")},
		{"the host's own name in /etc/hosts", readsEtcHosts},
		{"the records of `any`", with("any")},
		{"the records of `local`", with("local")},
		{"truncation after `rewrite edns0`", rewritesEDNS},
	}
}

func readsEtcHosts(b *block) bool {
	return slices.ContainsFunc(b.server.Directives, func(d config.Directive) bool {
		return d.Name == "hosts" && (len(d.Args) == 0 || d.Args[0] == hosts.DefaultFile)
	})
}

func rewritesEDNS(b *block) bool {
	return slices.ContainsFunc(b.server.Directives, func(d config.Directive) bool {
		return d.Name == "rewrite" && strings.Contains(config.Lines(d), "edns0")
	})
}

// remainingNotice names the differences that apply to some blocks, of which there is at least one.
func remainingNotice(blocks []*block) string {
	var names []string
	for _, d := range remainingDifferences() {
		if slices.ContainsFunc(blocks, d.applies) {
			names = append(names, d.name)
		}
	}
	return fmt.Sprintf("%s: no line changes these differences from CoreDNS: %s; see docs/reference/dns-coredns.md",
		blocks[0].server.Pos, strings.Join(names, ", "))
}

// isWrittenWith reports whether the text of a block has one of some directives, by its name or its alias.
func (b *block) isWrittenWith(names ...string) bool {
	known := slices.DeleteFunc(directives(), func(d directive) bool { return !slices.Contains(names, d.name) })
	for _, written := range b.server.Directives {
		if slices.ContainsFunc(known, func(d directive) bool { return written.Name == d.name || written.Name == d.alias }) {
			return true
		}
	}
	return false
}
