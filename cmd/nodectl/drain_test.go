package main

import (
	"strings"
	"testing"
	"time"

	"nodenet/api"
)

func TestStatusOfDrainedNodes(t *testing.T) {
	var web api.Service
	web.Name, web.Namespace = "web", "apps"
	web.Backends = []api.ServiceBackend{{Node: "node1", Ready: true}, {Node: "node2", Draining: true}}
	var out strings.Builder
	statusText(&out, api.Status{Node: "node2", Drained: 1, Peers: []api.Peer{{Name: "node1", Drained: 2}},
		Services: []api.Service{web}}, time.Now())
	for text, want := range map[string]bool{
		"`nodectl node drain node2 --undo`":           true,
		"node1 is drained, but still serves web.apps": true,
		"node2 is drained, but":                       false,
	} {
		if strings.Contains(out.String(), text) != want {
			t.Errorf("%q, want %v in:\n%s", text, want, &out)
		}
	}
}
