package config

import (
	"bytes"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec/word"
)

// Ranges are those that a cluster has in place of the default ones. They apply where the user has written no range. A zero
// field means the default.
type Ranges struct {
	Pods     netip.Prefix `json:"pods,omitzero" cbor:"1,keyasint,omitzero"`
	Services netip.Prefix `json:"services,omitzero" cbor:"2,keyasint,omitzero"`
	DNS      netip.Addr   `json:"dns,omitzero" cbor:"3,keyasint,omitzero"` // set with Services
}

// DefaultRanges returns the ranges of a cluster that has chosen none.
func DefaultRanges() Ranges {
	services := netip.MustParsePrefix(DefaultServices)
	return Ranges{Pods: netip.MustParsePrefix(DefaultPrefix), Services: services, DNS: DefaultResolver(services)}
}

// DefaultResolver returns the tenth address of a service range.
func DefaultResolver(services netip.Prefix) netip.Addr {
	a := services.Addr()
	for range 10 {
		a = a.Next()
	}
	return a
}

func (r Ranges) String() string {
	var parts []string
	if r.Pods.IsValid() {
		parts = append(parts, "network "+DefaultNetwork+" "+r.Pods.String())
	}
	if r.Services.IsValid() {
		parts = append(parts, "services "+r.Services.String(), "resolver "+r.DNS.String())
	}
	return strings.Join(parts, ", ")
}

// AutoRanges says which ranges a Nodefile leaves to a cluster that the node creates or joins.
type AutoRanges struct {
	Pods     bool `json:"pods,omitempty"`
	Services bool `json:"services,omitempty"`
}

// Of returns those of r that may be used.
func (a AutoRanges) Of(r Ranges) (usable Ranges) {
	if a.Pods {
		usable.Pods = r.Pods
	}
	if a.Services {
		usable.Services = r.Services
		usable.DNS = r.DNS
	}
	return usable
}

// autoMark begins the comment above a default range that is not the user's. The packaged Nodefile cannot omit its ranges:
// scripts edit them, or append networks. Nor can it use a new directive, which would prevent a downgrade.
const autoMark = "# auto-range"

// followCluster puts the cluster's ranges into the marked blocks, and notes them for the missing ones.
func (p *parser) followCluster(blocks []block) {
	standard := DefaultRanges()
	pods := p.marked(blocks, "network", DefaultNetwork, DefaultPrefix)
	services := p.marked(blocks, "services", DefaultServices)
	lacks := func(kind string) bool {
		return !slices.ContainsFunc(blocks, func(b block) bool { return b.keys[0] == kind })
	}
	unwritten := AutoRanges{Pods: pods != nil || lacks("network"), Services: services != nil || lacks("services")}
	c := &p.cfg.Cluster
	c.AutoRanges.Pods = unwritten.Pods && !reliesOn(blocks, standard.Pods)
	c.AutoRanges.Services = unwritten.Services && !reliesOn(blocks, standard.Services)
	if p.env.Ranges == nil {
		return
	}
	c.ChosenRanges = unwritten.Of(p.env.Ranges(stateDirOf(blocks)))
	if pods != nil && c.ChosenRanges.Pods.IsValid() {
		pods.keys[2] = c.ChosenRanges.Pods.String()
	}
	if services != nil && c.ChosenRanges.Services.IsValid() {
		services.keys[1] = c.ChosenRanges.Services.String()
		services.body = slices.DeleteFunc(services.body, isDefaultResolver)
	}
}

// marked returns the block that begins with some keys, if the line above it has autoMark.
func (p *parser) marked(blocks []block, keys ...string) *block {
	i := slices.IndexFunc(blocks, func(b block) bool {
		return len(b.keys) >= len(keys) && slices.Equal(b.keys[:len(keys)], keys)
	})
	if i < 0 || blocks[i].pos.File != p.cfg.File {
		return nil
	}
	number := 0
	for line := range bytes.Lines(p.text) {
		number++
		if number == blocks[i].pos.Line-1 && bytes.HasPrefix(bytes.TrimSpace(line), []byte(autoMark)) {
			return &blocks[i]
		}
	}
	return nil
}

func isDefaultResolver(d Directive) bool {
	return d.Name == "dns" && slices.Equal(d.Args, []string{DefaultRanges().DNS.String()})
}

// reliesOn reports whether the user has written an address of a default range, such as a `vip` or a `pin`.
func reliesOn(blocks []block, standard netip.Prefix) bool {
	inside := func(text string) bool {
		if !strings.HasPrefix(text, "10.") {
			return false
		}
		if p, err := netip.ParsePrefix(text); err == nil {
			return word.Inside(p, standard)
		}
		first := strings.FieldsFunc(text, func(c rune) bool { return c == ':' || c == '-' })[0]
		a, _ := netip.ParseAddr(first)
		return standard.Contains(a)
	}
	var names func(d Directive) bool
	names = func(d Directive) bool {
		return !isDefaultResolver(d) && slices.ContainsFunc(d.Args, inside) || slices.ContainsFunc(d.Block, names)
	}
	return slices.ContainsFunc(blocks, func(b block) bool {
		switch b.keys[0] {
		case "publish":
			return slices.ContainsFunc(b.keys, inside)
		case "network", "services", "service", "policy", "ingress":
			return slices.ContainsFunc(b.body, names)
		}
		return false
	})
}

// stateDirOf finds the state directory before the blocks are parsed.
func stateDirOf(blocks []block) string {
	for _, b := range blocks {
		for _, d := range b.body {
			if b.keys[0] == "node" && d.Name == "state_dir" && len(d.Args) == 1 {
				return d.Args[0]
			}
		}
	}
	return DefaultStateDir
}
