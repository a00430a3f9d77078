package namelist

import (
	"slices"
	"strings"
)

// pihole reads a trimmed, lower-case line as Pi-hole's gravity does: exact names, with or without any address before
// them, and ||name^ for a name with its subdomains. An allowlist writes that as @@||name^.
func (p *parser) pihole(line string) (why reason) {
	switch {
	case line == "", strings.ContainsRune("!#;[", rune(line[0])):
		return used
	case isCosmetic(line):
		return cosmetic
	}
	line, _, _ = strings.Cut(line, "#")
	anchor := "||"
	if p.format.Allow {
		anchor = "@@||"
	}
	for i, field := range strings.Split(strings.Join(strings.Fields(line), " "), " ") {
		name, anchored := strings.CutPrefix(field, anchor)
		name, ended := strings.CutSuffix(name, "^")
		switch {
		case i == 0 && isAddr(field), slices.Contains(preamble, field):
		case strings.Contains(field, "*"):
			why = pattern
		case anchored && ended:
			why = p.add(name, Block, domain)
		default:
			why = p.plain(field, Exact)
		}
		if why != used {
			break
		}
	}
	return why
}
