package main

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/spec"
)

// testCluster answers with a small cluster of node1, which is asked, and node2.
func testCluster(more map[string]any) map[string]any {
	answers := map[string]any{
		"GET /v1/status": api.Status{Node: "node1", Peers: []api.Peer{{Name: "node2"}}},
		"GET /v1/endpoints": []api.Endpoint{
			{Name: "web-1", Namespace: "apps", Node: "node1"}, {Name: "db", Namespace: "apps", Node: "node2"}, {ID: "nameless", Node: "node1"},
		},
		"GET /v1/services": []api.Service{{Service: spec.Service{Name: "web", Namespace: "apps"}}, {Service: spec.Service{Name: "db", Namespace: "apps"}}},
		"GET /v1/service": api.Service{Backends: []api.ServiceBackend{
			{Name: "web-1", Addr: netip.MustParseAddr("10.244.0.2")}, {Addr: netip.MustParseAddr("192.0.2.7")},
		}},
		"POST /v1/detach": api.Empty{},
	}
	for k, v := range more {
		answers[k] = v
	}
	return answers
}

// An unknown name is an error that lists the known ones, not an empty answer.
func TestMissing(t *testing.T) {
	d := newFakeDaemon(t, testCluster(nil))
	d.refuse = api.Error{Message: "no endpoint on this node", Code: api.CodeNotFound}
	for _, tt := range []struct{ line, want string }{
		{"detach nope", "no endpoint nope.default: 'nodectl endpoints' lists them"},
		{"detach web1.apps", "no endpoint web1.apps: did you mean web-1.apps?"},
		{"detach db.apps", "db.apps is not attached to this node: run this on node2"},
		{"detach --id nope", "no attachment with ID nope on this node"},
		{"endpoints --node nope", "no node nope: 'nodectl peers' lists them"},
		{"endpoints --node nod2", "no node nod2: did you mean node2?"},
		{"name add foo 1.2.3.4.5", "name foo: 1.2.3.4.5: neither an address nor a domain name"},
	} {
		if code, out, diag := d.call(strings.Fields(tt.line)...); code != exitError || out != "" || !strings.Contains(diag, tt.want) {
			t.Errorf("%s: exit status %d, output %q, %q, want %q", tt.line, code, out, diag, tt.want)
		}
	}
	if code, out, diag := d.call("endpoints", "--node", "node2"); code != exitOK || !strings.Contains(out, "db.apps") || strings.Contains(out, "web-1") {
		t.Errorf("endpoints of node2: exit status %d, %s%s", code, out, diag)
	}
}

func TestReplaced(t *testing.T) {
	web := api.Service{Service: spec.Service{Name: "web", Namespace: "apps"}}
	web.Backends = []api.ServiceBackend{{Addr: netip.MustParseAddr("192.0.2.7"), Port: 80}}
	d := newFakeDaemon(t, map[string]any{"GET /v1/service?name=web.apps&count=false": web, // a count would wait for all nodes
		"POST /v1/services": web, "POST /v1/backends": web})
	for line, want := range map[string]string{
		"service add web.apps --port 80":            "replaced service web.apps\n",
		"service add web --port 80":                 "",
		"service backend add web.apps 192.0.2.7:80": "replaced backend 192.0.2.7:80 of service web.apps\n",
		"service backend add web.apps 192.0.2.7":    "",
		"service backend rm web.apps 192.0.2.7:80":  "",
	} {
		if code, _, diag := d.call(strings.Fields(line)...); code != exitOK || diag != want {
			t.Errorf("%s: exit status %d, %q, want %q", line, code, diag, want)
		}
	}
	if slices.Contains(d.asked, "GET /v1/services") {
		t.Error("a command on one service listed them all")
	}
}

func TestComplete(t *testing.T) {
	d := newFakeDaemon(t, testCluster(nil))
	for line, want := range map[string]string{
		"service show ":             "db.apps web.apps",
		"service show w":            "web.apps",
		"service show web.apps ":    "",
		"service drain web.apps ":   "192.0.2.7 web-1",
		"service weight web x ":     "",
		"detach ":                   "db.apps web-1.apps",
		"node forget ":              "node1 node2",
		"endpoints --node ":         "node1 node2",
		"dns query web --from w":    "web-1.apps",
		"firewall integrate d":      "docker",
		"policy show ":              "", // the daemon refuses
		"service backend add web.a": "web.apps",
	} {
		words := strings.Split(line, " ")
		code, out, _ := d.call(append([]string{"__completeNoDesc"}, words...)...)
		out, _, _ = strings.Cut(out, ":") // the directive for the shell
		if got := strings.Join(strings.Fields(out), " "); code != exitOK || got != want {
			t.Errorf("%q: exit status %d, %q, want %q", line, code, got, want)
		}
	}
}

func TestArguments(t *testing.T) {
	type usage struct {
		Words string
		Need  int
	}
	for use, want := range map[string]usage{
		"ls":                              {"", 0},
		"rm NAME [TYPE [TARGET]]":         {"NAME [TYPE [TARGET]]", 1},
		"add [HOSTADDR:]PORT TARGET:PORT": {"[HOSTADDR:]PORT TARGET:PORT", 2},
		"heal [A [B]]":                    {"[A [B]]", 0},
		"trace ADDRESS --from ADDRESS":    {"ADDRESS", 1},
		"detach [ENDPOINT] [--id ID]":     {"[ENDPOINT]", 0},
	} {
		words, need := arguments(use)
		if diff := cmp.Diff(want, usage{strings.Join(words, " "), need}); diff != "" {
			t.Errorf("%s (-want +got):\n%s", use, diff)
		}
	}
}
