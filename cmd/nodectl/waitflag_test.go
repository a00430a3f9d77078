package main

import (
	"strings"
	"testing"

	"nodenet/api"
)

func TestWritersTakeWait(t *testing.T) {
	writers := []string{"apply", "network add", "network rm", "service add", "service rm", "service backend add",
		"service backend rm", "service weight", "service drain", "ingress add", "ingress rm", "ingress ca", "policy add",
		"policy rm", "name add", "name rm", "reserve add", "reserve rm", "device add", "device rm", "publish add",
		"publish ipv6 on", "publish ipv6 off",
		"publish rm", "trust add", "trust deny", "trust rm", "trust open", "trust close", "token revoke", "lease end",
		"lease import", "node drain", "node forget", "node readmit", "ingress set", "service set",
		"attach", "detach"}
	root := newRoot(&cli{})
	for _, name := range writers {
		if cmd, _, err := root.Find(strings.Fields(name)); err != nil || cmd.Flags().Lookup("wait") == nil {
			t.Errorf("%s has no --wait: %v", name, err)
		}
	}
}

func TestWaitForQuorum(t *testing.T) {
	oneDown := api.Progress{Done: true, Nodes: 2, Holding: 2, Dead: []string{"node3"}} // of an older daemon
	for _, tt := range []struct {
		args     string
		progress api.Progress
		code     int
		diag     string
	}{
		{"policy rm db --wait majority", oneDown, exitOK, ""},
		{"policy rm db --wait all", oneDown, exitError, "upgrade the daemon"},
		{"policy rm db --wait all", api.Progress{Error: "not within 30s"}, exitError, "is not undone"},
		{"policy rm db --wait most", oneDown, exitUsage, "want majority or all"},
		{"policy rm db --wait-timeout 1s", oneDown, exitUsage, "needs --wait"},
		{"wait --for all", oneDown, exitError, "node3"},
		{"wait --converged", api.Progress{Done: true, Warning: "alone"}, exitOK, "warning: alone"},
	} {
		d := newFakeDaemon(t, map[string]any{"DELETE " + api.PathPolicies: api.Empty{}, "GET " + api.PathWait: tt.progress})
		if code, _, diag := d.call(strings.Fields(tt.args)...); code != tt.code || !strings.Contains(diag, tt.diag) {
			t.Errorf("%s: exit status %d: %s", tt.args, code, diag)
		}
	}
}

// `name add` sends another request after its change.
func TestChangeOnIsolatedNodeWarns(t *testing.T) {
	d := newFakeDaemon(t, map[string]any{"POST " + api.PathNames: map[string]string{"name": "a.example", "type": "A"}})
	d.warning = "alone"
	if code, _, diag := d.call("name", "add", "a.example", "192.0.2.1"); code != exitOK || diag != "warning: alone\n" {
		t.Errorf("exit status %d: %s", code, diag)
	}
}
