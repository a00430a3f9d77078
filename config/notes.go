package config

import (
	"fmt"

	"nodenet/spec/word"
)

// Notes returns remarks that `nodectl check` prints: nothing wrong, but worth
// knowing before the cluster grows.
func (c *Config) Notes() []string {
	var notes []string
	note := func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }
	for _, n := range c.Networks {
		if n.Local() {
			note("network %s: every node uses all of %s for itself, its addresses are not reachable from other nodes",
				n.Name, n.Prefix)
			continue
		}
		if n.Segment() {
			continue // what is given out of it is for the nodes to divide
		}
		blocks := 1 << (n.Block - n.Prefix.Bits())
		note("network %s: %s has %d addresses, in blocks of /%d it serves %s with %d a block",
			n.Name, n.Prefix, 1<<(32-n.Prefix.Bits())-2, n.Block, word.Count(blocks, "node"),
			1<<(32-n.Block)-3) // without network, gateway and broadcast
	}
	for _, s := range c.Services {
		if s.External == "" && len(s.Selector) == 0 && len(s.Explicit) == 0 {
			note("service %s: neither select nor backend, it answers once backends are added", s.FullName())
		}
	}
	policies, routes := c.Corrected()
	for i := range policies {
		note("policy %s is declared too, until the mistyped selector is corrected", policies[i].FullName())
	}
	for i := range routes {
		note("ingress %s is declared too, until the mistyped path is corrected", routes[i].Key())
	}
	return notes
}
