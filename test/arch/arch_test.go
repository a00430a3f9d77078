// Package arch holds the rules of who may import whom.
package arch

import (
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "nodenet"

// ours says which packages of this module a package may import, beside the
// packages below its own directory. A package that is not named here may
// import nothing of ours: a new one must be placed first.
//
//	cmd → node → controllers and components → state → spec
//
// Neither controllers nor components import one another: node connects them. The
// words that users declare things with (spec) and what every component is made of
// (base) may be used everywhere.
var ours = map[string][]string{
	"spec":              nil,
	"reconcile":         {"supervise"},
	"supervise":         nil,
	"atomicfile":        nil,
	"handover":          nil,
	"enter":             nil,
	"systemd":           nil,
	"capture":           nil,
	"api":               nil,
	"config":            nil,
	"state":             nil,
	"state/disk":        {"state"},
	"dns":               {"api", "state", "config"},
	"dhcp":              {"state"},
	"ipam":              {"api", "state"},
	"lb":                {"state"},
	"lb/announce":       {"state"},
	"ingress":           {"api", "state"},
	"ingress/certs":     {"api", "state", "controller"},
	"ingress/webroutes": {"api", "state", "controller"},
	"overlay":           {"api", "state"},
	"gossip":            {"state"},
	"paths":             {"api", "state", "controller"},
	"cni":               {"api", "config"},
	"netavark":          {"api", "config", "internal/driveropts"},
	"runtimes":          {"api", "cni"},
	"lab":               {"api", "config"},
	"controller":        {"api", "config", "state"},
	"service":           {"api", "state", "controller", "ipam", "internal/compat/oldlabels"},
	"publish":           {"api", "state", "controller", "publish/sockets"},
	"publish/sockets":   nil,
	"attach":            {"api", "state", "controller", "ipam"},
	"policy":            {"api", "state", "controller"},
	"docker":            {"api", "config", "state", "controller", "internal/driveropts"},
	"nomad":             {"api", "state", "controller"},
	"network":           {"api", "state", "controller", "ipam"},
	"doctor": {"api", "config", "state", "controller", "dns", "gossip", "lb", "lb/announce", "overlay", "publish/sockets",
		"service/check"},
	"node/control":            {"api", "state"},
	"node/versions":           {"api", "state", "controller"},
	"internal/compat/format1": {"api", "state", "state/disk"},
	"node/statedir":           {"state", "state/disk", "gossip"},
	"node/declare":            {"config", "state", "controller", "ipam"},
	"node/space":              {"api", "state", "controller", "ipam", "node/statedir"},
	"node/members":            {"api", "state", "controller", "gossip", "node/control"},
	"node/snapshot":           {"api", "state", "state/disk", "gossip", "node/statedir", "internal/compat/format1"},
	"node/names":              {"api", "state", "controller", "dns"},
	"node/rules":              {"api", "state", "controller", "lb"},
	"node/lans":               {"state", "controller", "lb/announce"},
	"node/hostdns":            {"config", "dns", "dns/forward", "dns/plugin"},
	"node/explain":            {"api", "state", "controller"},
	"node": {"api", "config", "state", "state/disk", "dns", "dhcp", "ipam", "lb", "lb/announce", "overlay", "gossip",
		"ingress", "ingress/certs", "ingress/webroutes", "paths", "controller", "service", "service/health", "publish",
		"publish/sockets", "attach", "policy", "network", "docker", "nomad", "doctor", "runtimes", "dns/forward",
		"node/control", "node/statedir", "node/declare", "node/space", "node/members", "node/snapshot",
		"node/names", "node/rules", "node/lans", "node/hostdns", "node/explain", "node/versions",
		"internal/compat/format1", "internal/compat/oldapi", "internal/compat/oldmetrics"},
	"cmd": {"api", "capture", "cni", "config", "lab", "netavark", "node", "runtimes", "internal/compat/oldcli",
		"internal/compat/oldjson"},

	"internal/driveropts":        nil,
	"internal/compat/oldapi":     {"api", "state", "controller", "node/control", "internal/compat/oldjson"},
	"internal/compat/oldcli":     nil,
	"internal/compat/oldjson":    {"api"},
	"internal/compat/oldlabels":  {"state"},
	"internal/compat/oldmetrics": nil,
}

// directives says what a package below dns may import of ours, beside dns/plugin,
// config and spec. Directives never import one another.
var directives = map[string][]string{
	"dns/cluster": {"state"},
	"dns/forward": {"dns/batch"},
	"dns/plugin":  {"dns/batch"},
}

// base may be imported by every package that is not in it.
var base = []string{"spec", "reconcile", "supervise", "atomicfile", "handover", "enter", "systemd"}

// theirs says who may import a library: what is behind it, others must not see.
var theirs = map[string][]string{
	"github.com/google/nftables":         {"lb"},
	"github.com/vishvananda/netlink":     {"overlay", "lab", "lb/announce", "lb/flowcache", "internal/compat/format1"},
	"github.com/cilium/ebpf":             {"lb/flowcache"},
	"github.com/vishvananda/netns":       {"overlay"},
	"github.com/hashicorp/memberlist":    {"gossip"},
	"github.com/google/btree":            {"state"},
	"go.etcd.io/bbolt":                   {"state/disk"},
	"github.com/coredns/caddy":           {"config"},
	"github.com/insomniacslk/dhcp":       {"dhcp"},
	"github.com/spf13/cobra":             {"cmd", "internal/compat/oldcli"},
	"github.com/google/go-cmp":           {}, // tests only
	"github.com/rogpeppe/go-internal":    {},
	"pgregory.net/rapid":                 {},
	"go.uber.org/goleak":                 {},
	"github.com/containernetworking/cni": {"cni"},
	"github.com/caddyserver/certmagic":   {"ingress/certs"},
	"github.com/pires/go-proxyproto":     {"ingress"},
}

type pkg struct {
	ImportPath string
	Imports    []string // not those of tests
}

// packages asks the go command, which knows build constraints.
func packages(t *testing.T) []pkg {
	t.Helper()
	cmd := exec.Command("go", "list", "-json=ImportPath,Imports", module+"/...")
	cmd.Dir = "../.."
	out, err := cmd.Output()
	if err != nil {
		var exit *exec.ExitError
		if errors.As(err, &exit) {
			t.Fatalf("go list: %v: %s", err, exit.Stderr)
		}
		t.Fatalf("go list: %v", err)
	}
	var pkgs []pkg
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p pkg
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return pkgs
		} else if err != nil {
			t.Fatal(err)
		}
		pkgs = append(pkgs, p)
	}
}

// within reports whether a path is root or below it.
func within(path, root string) bool {
	return path == root || strings.HasPrefix(path, root+"/")
}

// home returns the longest entry of ours that a package is within.
func home(path string) (string, bool) {
	best, found := "", false
	for root := range ours {
		if within(path, root) && len(root) >= len(best) {
			best, found = root, true
		}
	}
	return best, found
}

// allowed reports whether a package may import another of ours.
func allowed(from, to string) bool {
	root, ok := home(from)
	if !ok {
		return false
	}
	toRoot, _ := home(to)
	if toRoot == root || slices.Contains(base, toRoot) && !slices.Contains(base, root) {
		return true
	}
	return slices.Contains(ours[root], to)
}

func TestImports(t *testing.T) {
	seen := map[string]bool{}
	for _, p := range packages(t) {
		from := strings.TrimPrefix(p.ImportPath, module+"/")
		if from == module || within(from, "test") {
			continue // no product code
		}
		if root, ok := home(from); !ok {
			t.Errorf("package %s has no place in the order: give it one in %s", from, "test/arch")
		} else {
			seen[root] = true
		}
		for _, imp := range p.Imports {
			if to, ok := strings.CutPrefix(imp, module+"/"); ok && within(from, "dns") && from != "dns" &&
				!within(to, "dns/plugin") && to != "config" && !within(to, "spec") && !slices.Contains(directives[from], to) {
				t.Errorf("%s imports %s: a directive may import dns/plugin, config, spec and %v", from, to, directives[from])
			}
			if to, ok := strings.CutPrefix(imp, module+"/"); ok && !allowed(from, to) {
				t.Errorf("%s imports %s: it may import %v", from, to, ours[from])
			}
			for lib, users := range theirs {
				if within(imp, lib) && !slices.ContainsFunc(users, func(u string) bool { return within(from, u) }) {
					t.Errorf("%s imports %s: only %v may", from, imp, users)
				}
			}
			if imp == "log" && from != "gossip" { // memberlist asks for a *log.Logger
				t.Errorf("%s imports log: take a *slog.Logger", from)
			}
		}
	}
	for root := range ours {
		if !seen[root] {
			t.Errorf("the rules name package %s, which does not exist", root)
		}
	}
}

func TestAllowed(t *testing.T) {
	for _, tt := range []struct {
		from, to string
		want     bool
	}{
		{"dns", "state", true},
		{"dns", "lb", false},
		{"dns/internal/x", "dns", true},
		{"state", "state/disk", false},
		{"state/disk", "state", true},
		{"cmd/nodectl", "node", true},
		{"cmd/nodectl", "overlay", false},
		{"newcomer", "state", false},
	} {
		if got := allowed(tt.from, tt.to); got != tt.want {
			t.Errorf("%s imports %s: allowed %t, want %t", tt.from, tt.to, got, tt.want)
		}
	}
}
