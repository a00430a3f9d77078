package leases

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/spec"
	"nodenet/spec/word"
)

// DNSKinds are the operations of the controllers whose objects an import adds.
type DNSKinds struct {
	Names      controller.Kind[spec.Name]
	Upstreams  controller.Kind[spec.DNSUpstream]
	Groups     controller.Kind[spec.ClientGroup]
	Blocklists controller.Kind[spec.Blocklist]
	Rules      controller.Kind[spec.DNSRule]
}

// maxSettings bounds the work of one import, during which other writes wait.
const maxSettings = 20000

// importKind says how the objects of one kind are imported.
type importKind[T any] struct {
	controller.Kind[T]
	word    string
	remove  string // the command for that
	of      func(*api.ForeignSetting) *T
	prepare func(*T) error // normalizes and validates
	// text describes an object. Those with the same unmasked text have the same effect.
	text func(*T, spec.Mask) string
	// excludes reports whether two objects of one subject cannot both exist; nil: they never can.
	excludes func(a, b *T, stored bool) bool
	subject  func(*T) string // nil: Kind.Name
	// needed returns the error for an invalid object whose subject has no other; nil: it is skipped.
	needed func(x *T, source, reason string) error
}

func unmasked(secret string) string { return secret }

func prepareDNS[T any, P spec.DNSObject[T]](settings []spec.Setting[T]) func(*T) error {
	return func(x *T) error {
		P(x).Complete()
		return cmp.Or(P(x).Validate(), spec.Typos(x, settings))
	}
}

// ruleText describes a list or a rule.
func ruleText(allow bool, what string, groups []string) string {
	text := (&spec.DNSRule{Allow: allow}).Action() + " " + what
	if len(groups) > 0 {
		text += " for " + strings.Join(groups, ", ")
	}
	return text
}

// addSettings adds the DNS objects that the cluster lacks to the plan.
func (p *importPlan) addSettings(list []api.ForeignSetting) error {
	if len(list) == 0 {
		return nil
	} else if len(list) > maxSettings {
		return api.Invalid("%d DNS settings, and the limit is %d: serve a large file with the directive `hosts`, or "+
			"subscribe to it with `nodectl dns blocklist add`", len(list), maxSettings)
	}
	p.result.Settings = make([]api.ImportedSetting, len(list))
	for _, add := range p.DNS.steps() {
		if err := add(p, list); err != nil {
			return err
		}
	}
	if i := slices.IndexFunc(p.result.Settings, func(s api.ImportedSetting) bool { return s.Kind == "" }); i >= 0 {
		return api.Invalid("setting %d has no object", i+1)
	}
	p.ops = append(p.ops, p.draft.Ops()...)
	return p.DNS.Groups.Verify(p.sn, p.draft.Snapshot())
}

func (k *DNSKinds) steps() []func(*importPlan, []api.ForeignSetting) error {
	names := importKind[spec.Name]{Kind: k.Names, word: api.ImportName, remove: "name rm",
		of: func(s *api.ForeignSetting) *spec.Name { return s.Name },
		prepare: func(n *spec.Name) (err error) {
			*n, err = spec.ParseName(n.Name, n.Type, n.Target)
			return cmp.Or(n.Typo(), err)
		},
		text: func(n *spec.Name, _ spec.Mask) string { return n.Name + " " + n.Type + " " + n.Target },
		// A host that has moved must not resolve to both its old and its new address.
		excludes: func(a, b *spec.Name, stored bool) bool {
			return a.Type == "CNAME" || b.Type == "CNAME" || stored && a.Type == b.Type
		},
	}
	upstreams := importKind[spec.DNSUpstream]{Kind: k.Upstreams, word: api.ImportUpstream, remove: "dns upstream rm",
		of:      func(s *api.ForeignSetting) *spec.DNSUpstream { return s.Upstream },
		prepare: prepareDNS(spec.DNSUpstreamSettings),
		needed:  lostUpstream,
		text: func(u *spec.DNSUpstream, mask spec.Mask) string {
			return strings.TrimSpace(u.Domain + " " + spec.HideUpstream(strings.Join(u.Servers, " "), mask))
		},
	}
	groups := importKind[spec.ClientGroup]{Kind: k.Groups, word: api.ImportGroup, remove: "dns group rm",
		of:      func(s *api.ForeignSetting) *spec.ClientGroup { return s.Group },
		prepare: prepareDNS(spec.ClientGroupSettings),
		text: func(g *spec.ClientGroup, _ spec.Mask) string {
			words := append([]string{g.Name}, g.Clients...)
			if g.Unfiltered {
				words = append(words, "(unfiltered)")
			}
			return strings.Join(words, " ")
		},
	}
	lists := importKind[spec.Blocklist]{Kind: k.Blocklists, word: api.ImportBlocklist, remove: "dns blocklist rm",
		of:      func(s *api.ForeignSetting) *spec.Blocklist { return s.Blocklist },
		prepare: prepareDNS(spec.BlocklistSettings),
		text: func(b *spec.Blocklist, mask spec.Mask) string {
			text := ruleText(b.Allow, spec.HideSource(b.Source, mask), b.Groups)
			if b.Syntax != spec.SyntaxPihole {
				text += " (not in Pi-hole's syntax)"
			}
			return text
		},
	}
	rules := importKind[spec.DNSRule]{Kind: k.Rules, word: api.ImportRule, remove: "dns rule rm",
		of:      func(s *api.ForeignSetting) *spec.DNSRule { return s.Rule },
		prepare: prepareDNS(spec.DNSRuleSettings),
		text:    func(r *spec.DNSRule, _ spec.Mask) string { return ruleText(r.Allow, r.Name, r.Groups) },
		subject: func(r *spec.DNSRule) string { return r.Name },
		excludes: func(a, b *spec.DNSRule, _ bool) bool {
			return a.Key() == b.Key() || a.Allow != b.Allow &&
				slices.ContainsFunc(a.Groups, func(g string) bool { return slices.Contains(b.Groups, g) })
		},
	}
	return []func(*importPlan, []api.ForeignSetting) error{names.add, upstreams.add, groups.add, lists.add, rules.add}
}

// lostUpstream refuses an import that would send the queries of an upstream to other servers.
func lostUpstream(u *spec.DNSUpstream, source, reason string) error {
	command := "nodectl dns upstream set SERVER..."
	if u.Domain != "." {
		command += " --domain " + word.ShellLine(u.Domain)
	}
	return api.Invalid("%s: an upstream cannot be imported (%s), so its queries would go to other servers: "+
		"run `%s` first, or import with `--only dhcp`", source, reason, command)
}

// skipReason explains an invalid object. The reader knows why an upstream has no servers.
func skipReason(s *api.ForeignSetting, invalid error) string {
	if s.Upstream != nil && len(s.Upstream.Servers) == 0 && s.Note != "" {
		return s.Note
	}
	return invalid.Error()
}

// add plans the objects of this kind. One that contradicts the cluster or an earlier one is skipped.
func (k importKind[T]) add(p *importPlan, list []api.ForeignSetting) error {
	if k.subject == nil {
		k.subject = k.Name
	}
	type holder struct {
		object *T
		from   *api.ForeignSetting // nil: the cluster has it
	}
	exists, bySubject := map[string]bool{}, map[string][]holder{}
	hold := func(x *T, from *api.ForeignSetting) {
		exists[k.text(x, unmasked)], bySubject[k.subject(x)] = true, append(bySubject[k.subject(x)], holder{x, from})
	}
	stored := controller.Stored[T](p.sn)
	for i := range stored {
		hold(&stored[i], nil)
	}
	var put []T
	touched := map[string]bool{}
	for i := range list {
		s, out := &list[i], &p.result.Settings[i]
		if k.of(s) == nil {
			continue
		} else if out.Kind != "" {
			return api.Invalid("setting %d has more than one object", i+1)
		}
		x := new(*k.of(s))
		err := k.prepare(x)
		*out = api.ImportedSetting{Source: s.Source, Action: api.ActionSkip, Kind: k.word, Text: k.text(x, spec.Hide)}
		others := bySubject[k.subject(x)]
		rival := slices.IndexFunc(others, func(h holder) bool {
			return k.excludes == nil || k.excludes(x, h.object, h.from == nil)
		})
		switch {
		case err != nil && k.needed != nil && len(others) == 0:
			return k.needed(x, s.Source, skipReason(s, err))
		case err != nil:
			out.Note = skipReason(s, err)
		case exists[k.text(x, unmasked)]:
			out.Action = api.ActionKeep
		case rival >= 0 && others[rival].from != nil:
			out.Note = "it contradicts " + others[rival].from.Source
		case rival >= 0:
			out.Note = fmt.Sprintf("the cluster has %q: to replace that, use `nodectl %s` and import again",
				k.text(others[rival].object, spec.Hide), k.remove)
		default:
			out.Action, out.Note = api.ActionAdd, s.Note
			put, touched[k.Name(x)] = append(put, *x), true
			hold(x, s)
		}
	}
	// Put replaces all records of a name, so it gets the stored ones too.
	put = append(put, slices.DeleteFunc(stored, func(x T) bool { return !touched[k.Name(&x)] })...)
	if err := k.Put(p.draft, put); err != nil {
		return err
	}
	if k.Warnings != nil && len(put) > 0 {
		p.result.Warnings = slices.Compact(append(p.result.Warnings,
			k.Warnings(p.sn.View(), p.draft.Snapshot().View(), put)...))
	}
	return nil
}
