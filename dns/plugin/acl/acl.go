// Package acl allows and refuses questions by the client's address and the record type.
package acl

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/dns/plugin"
	"nodenet/spec"
	"nodenet/spec/word"
)

// action is the fate of a question that matches a rule.
type action uint8

const (
	allow  action = iota
	block         // REFUSED
	filter        // NOERROR without data
	drop          // no answer
)

var actions = []string{allow: "allow", block: "block", filter: "filter", drop: "drop"}

// acl is one directive: the first matching rule decides. Without one the question is
// allowed.
type acl struct {
	zones plugin.Zones
	rules []rule
	final bool // a query that it allows passes the block's other acl directives
}

// allowedKey is that of a context whose query a final directive has allowed. The value is the query.
type allowedKey struct{}

type rule struct {
	action action
	types  []uint16       // empty: all
	nets   []netip.Prefix // empty: all
}

const syntax = " [type TYPE...] [net PREFIX...]"

// Parse reads `acl [ZONE...] { ACTION [type TYPE...] [net PREFIX...] }`.
func Parse(s *plugin.Setup, d config.Directive) plugin.Plugin {
	a := new(acl)
	var options []plugin.Option
	for act, name := range actions {
		options = append(options, plugin.Args(name+syntax, func(args []string) error {
			r, err := parseRule(args)
			r.action = action(act)
			if r.action != allow && len(r.nets) > 0 {
				r.nets = append(r.nets, meantNets(args)...)
			}
			a.rules = append(a.rules, r)
			return err
		}))
	}
	s.Read(d, plugin.Args("acl [ZONE...]", func(args []string) (err error) {
		a.zones, err = s.ZonesOf(args)
		return err
	}), options...)
	if len(d.Block) == 0 {
		s.Errorf(d.Pos, "acl: no rule, write `acl { %s%s }`", strings.Join(actions, "|"), syntax)
	}
	if s.Count("acl") > 1 && slices.ContainsFunc(a.rules, func(r rule) bool { return r.action == allow }) {
		a.final = s.Deviates("a later `acl` may refuse what an earlier one allows")
	}
	return a
}

func parseRule(args []string) (r rule, err error) {
	for len(args) > 0 {
		kind, rest := args[0], args[1:]
		end := slices.IndexFunc(rest, func(w string) bool { return w == "type" || w == "net" })
		if end < 0 {
			end = len(rest)
		}
		words := rest[:end]
		args = rest[end:]
		switch {
		case kind != "type" && kind != "net":
			return r, fmt.Errorf("%s: neither type nor net, write one of them before it", kind)
		case len(words) == 0:
			return r, fmt.Errorf("%s: nothing follows, write a value or *", kind)
		case slices.Contains(words, "*"): // any
		case kind == "type":
			types, terr := plugin.Each(words, plugin.Code("record type", wire.StringToType))
			r.types, err = append(r.types, types...), errors.Join(err, terr)
		default:
			nets, nerr := plugin.Each(words, plugin.ParsePrefix)
			r.nets, err = append(r.nets, nets...), errors.Join(err, nerr)
		}
	}
	return r, err
}

// meantNets returns the prefixes that are written as an address and a netmask. Rules that refuse cover them too, so
// that the mistake leaves nothing open.
func meantNets(args []string) (nets []netip.Prefix) {
	for i := 1; i < len(args); i++ {
		if p, ok := word.MeantPrefix(args[i-1], args[i]); ok {
			nets = append(nets, p)
		}
	}
	return nets
}

func (r *rule) fits(q *plugin.Query) bool {
	if len(r.types) > 0 && !slices.Contains(r.types, q.Type) {
		return false
	}
	from := q.Client.Addr().Unmap().WithZone("")
	return len(r.nets) == 0 || spec.Within(from, r.nets)
}

// Allows reports whether a rule allows the question, and not only no rule forbids it.
func (a *acl) Allows(q *plugin.Query) bool {
	i := a.rule(q)
	return i >= 0 && a.rules[i].action == allow
}

// Refuses reports whether a rule forbids the query.
func (a *acl) Refuses(q *plugin.Query) bool { return a.rule(q) >= 0 && !a.Allows(q) }

// DecidesAll reports whether each query for some zones matches a rule.
func (a *acl) DecidesAll(zones plugin.Zones) bool {
	if slices.ContainsFunc(zones, func(zone string) bool { return a.zones.Match(zone) == "" }) {
		return false
	}
	return slices.ContainsFunc(a.rules, func(r rule) bool { return len(r.types) == 0 && len(r.nets) == 0 })
}

// Nets returns the prefixes of all rules.
func (a *acl) Nets() (nets []netip.Prefix) {
	for _, r := range a.rules {
		nets = append(nets, r.nets...)
	}
	return nets
}

// rule returns the rule that decides about a question, or -1.
func (a *acl) rule(q *plugin.Query) int {
	if a.zones.Match(q.Name) == "" {
		return -1
	}
	return slices.IndexFunc(a.rules, func(r rule) bool { return r.fits(q) })
}

func (a *acl) Serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	i := a.rule(q)
	switch {
	case i < 0, ctx.Value(allowedKey{}) == q:
		return next(ctx, q)
	case a.rules[i].action == allow && a.final:
		return next(context.WithValue(ctx, allowedKey{}, q), q)
	case a.rules[i].action == allow:
		return next(ctx, q)
	}
	q.Own, q.Source = true, "acl"
	switch a.rules[i].action {
	case block:
		q.Explain(wire.ExtendedErrorCodeProhibited, "")
		return plugin.Refusal(wire.RcodeRefused), nil
	case filter:
		q.Explain(wire.ExtendedErrorCodeFiltered, "")
		return new(wire.Msg), nil
	}
	return nil, plugin.ErrDrop
}

// Skips implements plugin.Bystander.
func (a *acl) Skips(name string, _ uint16) bool { return a.zones.Match(name) == "" }
