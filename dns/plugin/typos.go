package plugin

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/config"
	"nodenet/spec/word"
)

// Typos returns what is accepted but does not do what its writer means.
func (s *Setup) Typos() []config.Error { return s.typos }

// Typof reports a typing mistake. The server starts with it, and `nodectl check --strict` refuses it.
func (s *Setup) Typof(pos config.Pos, format string, args ...any) {
	if len(s.typos) <= config.MaxErrors {
		s.typos = append(s.typos, config.Error{Pos: pos, Block: s.Label(), Text: fmt.Sprintf(format, args...)})
	}
}

// zoneTypo reports a zone of the current line that no question can be in.
func (s *Setup) zoneTypo(arg string) {
	name, pos := s.reading.Name, s.reading.Pos
	if _, err := netip.ParseAddr(arg); err == nil {
		s.Typof(pos, "%s %s: an address in the place of a zone matches no name, write a zone there, or . for all names",
			name, arg)
		return
	}
	zones, err := ParseZone(arg)
	switch {
	case err != nil, word.Stray(arg) != nil, strings.ContainsAny(arg, "*,"): // reported as an error, or by package config
	case slices.ContainsFunc(zones, s.overlaps):
	case s.Renames && name != "acl" && name != "log": // these two see the name that the client sent
	case IsReverse(zones[0]) && (name == "cluster" || name == "kubernetes"): // usual in Corefiles, and harmless
	default:
		s.Typof(pos, "%s %s: counts as a zone, which is outside of the block's zones and matches no name; write a zone "+
			"of the block, or add this one to its keys", name, arg)
	}
}

// overlaps reports whether a name can be both in zone and in a zone of the block.
func (s *Setup) overlaps(zone string) bool {
	return slices.ContainsFunc(s.Zones, func(own string) bool { return InZone(own, zone) || InZone(zone, own) })
}
