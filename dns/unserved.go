package dns

import (
	"context"
	"errors"
	"slices"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
)

// unserved ends the chain of a block with corednsCompat. CoreDNS fails a query that no directive takes, unless the last
// one is `file` or `secondary` and the name is in none of its zones. An alias to such a name stays in its response.
type unserved struct {
	last zoneFiles // nil: the last directive is another one
}

// zoneFiles is implemented by `file` and `secondary`.
type zoneFiles interface{ HasZoneOf(name string) bool }

var errUnserved = errors.New("no directive responds for this name")

// Serve implements plugin.Plugin.
func (u unserved) Serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	if q.Depth > 0 || u.last != nil && !u.last.HasZoneOf(q.Name) {
		return next(ctx, q)
	}
	return nil, errUnserved
}

// failUnserved appends unserved to the chain, if a query can get there.
func (p *parser) failUnserved() {
	b := p.block
	names := b.zones
	if p.Renames {
		names = plugin.Zones{"."}
	}
	takesAll := func(n plugin.Named) bool {
		t, ok := n.Plugin.(interface{ TakesAll(plugin.Zones) bool })
		return ok && t.TakesAll(names) || n.Name == "whoami"
	}
	if slices.ContainsFunc(b.plugins, takesAll) || !p.Deviates("a name that no directive has gets REFUSED, not SERVFAIL") {
		return
	}
	var end unserved
	for _, n := range b.plugins {
		switch n.Name {
		case "local": // CoreDNS has it in front
		case "auto":
			end.last = nil
		default:
			end.last, _ = n.Plugin.(zoneFiles)
		}
	}
	if p.Count("view") > 0 { // in CoreDNS it is the last of the chain
		end.last = nil
	}
	b.plugins = append(b.plugins, plugin.Named{Name: corednsCompat, Plugin: end})
}
