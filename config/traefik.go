package config

import (
	"slices"
	"strings"

	"nodenet/spec"
	"nodenet/spec/word"
)

const traefikWord = "traefik_labels"

func traefikDirectives() []string { return append(names(spec.TraefikSettings), spec.TraefikKinds...) }

func (p *parser) traefik(b block) {
	if !p.once(b.pos, traefikWord, traefikWord, "already at %s, merge the two") {
		return
	}
	t, complete := new(spec.TraefikLabels), true
	for _, d := range b.body {
		switch {
		case slices.Contains(spec.TraefikKinds, d.Name):
			if m := p.traefikMapping(d); m != nil {
				t.Mappings = append(t.Mappings, *m)
			} else {
				complete = false
			}
		case slices.Contains(traefikDirectives(), d.Name), slices.Contains(reserved, d.Name):
			settings(p, traefikWord, t, []Directive{d}, spec.TraefikSettings)
		default:
			p.faults.add(d.Pos, traefikWord, "unknown directive %s%s", d.Name, word.Meant(d.Name, traefikDirectives()))
		}
	}
	if err := t.Validate(); err != nil && complete {
		p.faults.add(p.where(traefikWord, "default_entrypoints", 0), traefikWord, "%v", err)
	}
	p.cfg.Traefik = t
}

// traefikMapping reads `KIND NAME [WORD...] { SETTINGS OF A ROUTE }`; nil: it has a fault.
func (p *parser) traefikMapping(d Directive) *spec.TraefikMapping {
	forms, usage := []string{""}, "NAME"
	switch d.Name {
	case spec.TraefikEntrypoint:
		forms = []string{"public", "private", "public http", "private http", "redirect"}
		usage = "NAME public|private [http]` or `entrypoint NAME redirect"
	case spec.TraefikMiddleware:
		forms, usage = []string{"", "redirect"}, "NAME [redirect]"
	}
	if len(d.Args) == 0 || d.Args[0] == "" || !slices.Contains(forms, strings.Join(d.Args[1:], " ")) {
		p.faults.add(d.Pos, traefikWord, "%s: write `%s %s`", shownLine(append([]string{d.Name}, d.Args...)), d.Name, usage)
		return nil
	}
	has := func(w string) bool { return slices.Contains(d.Args[1:], w) }
	m := &spec.TraefikMapping{Kind: d.Name, Name: d.Args[0], Redirect: has("redirect"),
		Settings: spec.IngressRoute{Public: has("public"), Private: has("private"), AllowHTTP: has("http")}}
	title := traefikWord + " " + m.Kind + " " + strings.TrimSuffix(m.Name, "@docker")
	if !p.once(d.Pos, title, title, "already at %s, keep one") {
		return nil
	}
	var own, ofRoute []Directive
	for _, line := range d.Block {
		if slices.Contains(names(spec.TraefikMappingSettings), line.Name) {
			own = append(own, line)
		} else {
			ofRoute = append(ofRoute, line)
		}
	}
	settings(p, title, m, own, spec.TraefikMappingSettings)
	settings(p, title, &m.Settings, ofRoute, spec.IngressSettings)
	if err := m.Validate(); err != nil {
		p.faults.add(d.Pos, title, "%v", err)
		return nil
	}
	return m
}

// PrintTraefik returns a block traefik_labels as the text of a Nodefile.
func PrintTraefik(t *spec.TraefikLabels) string {
	var w printer
	w.traefik(t)
	return w.b.String()
}

func (w *printer) traefik(t *spec.TraefikLabels) {
	if t == nil {
		return
	}
	body := spec.Print(t, spec.TraefikSettings)
	for _, m := range t.Mappings {
		args, r := []string{m.Name}, m.Settings
		switch {
		case m.Redirect:
			args = append(args, "redirect")
		case m.Kind != spec.TraefikEntrypoint:
		case r.Private:
			args, r.Private = append(args, "private"), false
		default:
			args, r.Public = append(args, "public"), false
		}
		if r.AllowHTTP {
			args, r.AllowHTTP = append(args, "http"), false
		}
		block := append(spec.Print(&r, spec.IngressSettings), spec.Print(&m, spec.TraefikMappingSettings)...)
		body = append(body, Directive{Name: m.Kind, Args: args, Block: block})
	}
	w.block(body, traefikWord)
}
