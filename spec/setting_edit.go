package spec

import (
	"fmt"
	"maps"
	"slices"

	"nodenet/spec/word"
)

// Edit changes some settings of an object, and keeps the others. Its names are those of flags: rate-limit,
// check-interval.
type Edit struct {
	// Set has the text of each setting's flag. It replaces all lines of that setting, and those in its braces.
	Set map[string]string `json:"set,omitempty"`
	// Drop has the settings to remove.
	Drop []string `json:"drop,omitempty"`
}

// Names returns the settings that the edit sets or removes.
func (e Edit) Names() []string { return slices.AppendSeq(slices.Clone(e.Drop), maps.Keys(e.Set)) }

// Has reports whether the edit sets or removes a setting.
func (e Edit) Has(name string) bool { return slices.Contains(e.Names(), name) }

// ApplyEdit gives t, which has no settings yet, those of old after an edit.
func ApplyEdit[T any](t, old *T, e Edit, settings []Setting[T]) error {
	var known []string
	for label := range Labels("", settings) {
		known = append(known, label[len("-"):])
	}
	for _, name := range e.Names() {
		if !slices.Contains(known, name) {
			return fmt.Errorf("%s: unknown setting%s", word.Shown(name), word.Meant(name, known))
		}
		if _, set := e.Set[name]; set && slices.Contains(e.Drop, name) {
			return fmt.Errorf("%s: both set and dropped, keep one", name)
		}
	}
	return editSettings(t, Print(old, settings), e, settings, "")
}

// editSettings is ApplyEdit for the lines of one block. prefix begins the names of its flags.
func editSettings[T any](t *T, old []Directive, e Edit, settings []Setting[T], prefix string) error {
	for i := range settings {
		s := &settings[i]
		name := prefix + s.Flag()
		var kept []Directive
		for _, line := range old {
			if line.Name != s.Name || e.Has(name) {
				continue
			}
			if err := s.Set(t, line.Args); err != nil {
				return fmt.Errorf("%s %w", name, err)
			}
			kept = append(kept, line.Block...)
		}
		if text, given := e.Set[name]; given {
			if err := s.SetText(t, text); err != nil {
				return fmt.Errorf("%s %w", name, err)
			}
		}
		for j := range s.Block {
			inner := name + "-" + s.Block[j].Flag()
			if _, given := e.Set[inner]; given && len(s.Lines(t)) == 0 {
				return fmt.Errorf("%s without %s", inner, name)
			}
		}
		if err := editSettings(t, kept, e, s.Block, name+"-"); err != nil {
			return err
		}
	}
	return nil
}

// Edited returns the route after an edit. Each of private and public replaces the other.
func (r *IngressRoute) Edited(e Edit) (IngressRoute, error) {
	old := *r
	if _, given := e.Set["private"]; given {
		old.Public = false
	}
	if _, given := e.Set["public"]; given {
		old.Private = false
	}
	if slices.Contains(e.Drop, "forward-auth") { // they need it
		old.AuthHeaders = nil
		old.AuthLogin = ""
	}
	next := IngressRoute{Host: r.Host, Name: r.Name, Path: r.Path, Exact: r.Exact,
		Service: r.Service, Port: r.Port, PortName: r.PortName}
	err := ApplyEdit(&next, &old, e, IngressSettings)
	return next, err
}

// Edited returns the service after an edit. A port keeps its node port unless the edit names node ports.
func (s *Service) Edited(e Edit) (Service, error) {
	old := *s
	old.Ports = slices.Clone(s.Ports)
	for i := range old.Ports {
		old.Ports[i].NodePort = 0
	}
	next := Service{Name: s.Name, Namespace: s.Namespace}
	if err := ApplyEdit(&next, &old, e, ServiceSettings); err != nil || e.Has("node-port") {
		return next, err
	}
	for i := range next.Ports {
		p := &next.Ports[i]
		same := func(was ServicePort) bool { return was.Port == p.Port && was.Protocol == p.Protocol }
		if j := slices.IndexFunc(s.Ports, same); j >= 0 && p.NodePort == 0 {
			p.NodePort = s.Ports[j].NodePort
		}
	}
	return next, nil
}
