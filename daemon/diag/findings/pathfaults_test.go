package findings

import (
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/daemon/diag/describe"
	"nodenet/internal/health"
	"nodenet/spec"
)

func TestPathFaults(t *testing.T) {
	good := api.ServiceBackend{Name: "web1", Ready: true}
	down := api.ServiceBackend{Name: "web1", Why: "check failed"}
	cut := api.ServiceBackend{Name: "web2", Ready: true, PathFault: "the path to node2 is broken"}
	const named = "web2 (the path to node2 is broken)"
	for name, c := range map[string]struct {
		backends         []api.ServiceBackend
		cut, relays      bool
		code, text, note string
	}{
		"no fault": {backends: []api.ServiceBackend{good}},
		"another backend": {backends: []api.ServiceBackend{good, cut, cut}, cut: true,
			code: "backend-avoided", text: "web.apps: this node avoids " + named, note: "last resort: " + named},
		"no other": {backends: []api.ServiceBackend{down, cut}, cut: true, relays: true,
			code: "service-cut-off", text: "web.apps has no other ready backend than " + named,
			note: "web1: check failed; last resort: " + named},
		"no other, encrypted": {backends: []api.ServiceBackend{cut},
			code: "service-cut-off", text: "web.apps has no other ready backend than " + named, note: "last resort: " + named},
	} {
		s := api.Service{Service: spec.Service{Name: "web", Namespace: "apps"}, Total: len(c.backends), Backends: c.backends}
		var r health.Report
		AddPathFaults(&r, []api.Service{s}, c.cut)
		var got api.Problem
		if len(r.Problems) > 0 {
			got = r.Problems[0]
		}
		if got.Code != c.code || got.Text != c.text || strings.Contains(got.Fix, "relay around") != c.relays {
			t.Errorf("%s: got %+v", name, got)
		}
		if note := describe.BackendNotes(&s); note != c.note {
			t.Errorf("%s: the note is %q, want %q", name, note, c.note)
		}
	}
}
