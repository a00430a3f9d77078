package config

import (
	"slices"
	"testing"
)

func TestOnlyTheDefaultHostsLineIsNodenets(t *testing.T) {
	if !defaultServer().HasDefaultHosts() {
		t.Error("the default block has an explicit line")
	}
	edited := defaultServer()
	at := slices.IndexFunc(edited.Directives, func(d Directive) bool { return d.Name == "hosts" })
	pasted := Server{Directives: []Directive{edited.Directives[at], {Name: "forward"}}}
	edited.Directives[at].Args = nil
	if edited.HasDefaultHosts() || pasted.HasDefaultHosts() {
		t.Errorf("an edited line is the default: %t; one in a pasted block: %t", edited.HasDefaultHosts(), pasted.HasDefaultHosts())
	}
}
