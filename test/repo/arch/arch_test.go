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

// floors lists the groups of packages from the bottom up. A package belongs to the longest group that it is in; NAME/*
// makes a group of each directory in NAME. It may import its own group and lower floors. So neither components nor
// controllers import one another: daemon/node connects them.
var floors = [][]string{
	{"spec", "internal/base", "config/usertext"},
	{"api", "config", "internal/state"},
	{"internal/health", "internal/placement", "internal/importer"},
	{"internal/base/reconcile", "internal/redact", "internal/access"}, // they know types of api
	{"internal/controller"},
	{"internal/paths"},
	{"dns", "ipam", "dhcp", "lb", "overlay", "gossip", "ingress", "internal/control", "internal/lab"},
	{"daemon/statedir", "internal/upgrade"},
	{"daemon/controller/*", "ingress/certs", "ingress/webroutes", "daemon/runtime"},
	{"daemon/kubernetes"},
	{"daemon/diag/describe", "daemon/hostchange", "daemon/lostaccess"},
	{"daemon/diag/findings"},
	{"daemon/diag/*"},
	{"daemon/ui"},
	{"daemon/node"},
	{"cmd"},
}

// folders lists the top-level folders from the bottom up. Each imports only those of earlier rows.
var folders = [][]string{
	{"spec"},
	{"api", "config"},
	{"internal"},
	{"dns", "ipam", "dhcp", "lb", "overlay", "gossip", "ingress"},
	{"daemon"},
	{"cmd"},
}

// pointsDown reports whether an import stays in its top-level folder or goes to a lower one.
func pointsDown(from, to string) bool {
	from, _, _ = strings.Cut(from, "/")
	to, _, _ = strings.Cut(to, "/")
	row := func(folder string) int {
		return slices.IndexFunc(folders, func(row []string) bool { return slices.Contains(row, folder) })
	}
	return from == to || row(to) < row(from)
}

// theirs says who may import a library: what is behind it, others must not see.
var theirs = map[string][]string{
	"github.com/google/nftables":         {"lb/nft", "lb/hostfw", "internal/lab"},
	"github.com/vishvananda/netlink":     {"overlay", "internal/lab", "lb/announce", "lb/bgp/table", "lb/flowcache", "internal/upgrade/format1", "internal/base/rtnl", "internal/base/hostaddr", "internal/paths"},
	"golang.zx2c4.com/wireguard":         {"overlay/wireguard"},
	"github.com/cilium/ebpf":             {"internal/base/bpfasm", "lb/flowcache", "overlay/shortcut"},
	"github.com/vishvananda/netns":       {}, // internal/base/netns is the way into a namespace
	"github.com/mdlayher/arp":            {"internal/base/arp"},
	"github.com/hashicorp/memberlist":    {"gossip"},
	"github.com/osrg/gobgp":              {"lb/bgp"},
	"github.com/google/btree":            {"internal/state"},
	"go.etcd.io/bbolt":                   {"internal/state/disk"},
	"github.com/coredns/caddy":           {"config"},
	"github.com/insomniacslk/dhcp":       {"dhcp"},
	"github.com/spf13/cobra":             {"cmd"},
	"github.com/google/go-cmp":           {}, // tests only
	"github.com/rogpeppe/go-internal":    {},
	"github.com/getkin/kin-openapi":      {},
	"pgregory.net/rapid":                 {},
	"go.uber.org/goleak":                 {},
	"github.com/containernetworking/cni": {"daemon/runtime/cni"},
	"github.com/mholt/acmez":             {"ingress/certs"},
	"github.com/libdns":                  {"ingress/certs/dns01"},
	"github.com/tg123/go-htpasswd":       {"ingress"},
	"github.com/klauspost/compress":      {"ingress"},
	"k8s.io":                             {"daemon/kubernetes/kubeapi"},
	"github.com/pires/go-proxyproto":     {"ingress"},
}

type pkg struct {
	ImportPath string
	Imports    []string // not those of tests
	GoFiles    []string
}

// packages asks the go command, which knows build constraints.
func packages(t *testing.T) []pkg {
	t.Helper()
	cmd := exec.Command("go", "list", "-json=ImportPath,Imports,GoFiles", module+"/...")
	cmd.Dir = "../../.."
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

// place returns the group of a package and its floor. The floor is -1 for a package that has no place.
func place(path string) (group string, floor int) {
	floor = -1
	for i, groups := range floors {
		for _, g := range groups {
			if parent, each := strings.CutSuffix(g, "*"); each {
				rest, below := strings.CutPrefix(path, parent)
				if !below {
					continue
				}
				name, _, _ := strings.Cut(rest, "/")
				g = parent + name
			}
			if within(path, g) && len(g) > len(group) {
				group, floor = g, i
			}
		}
	}
	return group, floor
}

// shared are the packages below dns/plugin that are no directive.
var shared = []string{"dns/plugin/expr", "dns/plugin/packed", "dns/plugin/plugintest"}

func isDirective(path string) bool {
	return strings.HasPrefix(path, "dns/plugin/") && !slices.Contains(shared, path)
}

// allowed reports whether a package may import another of ours. A DNS directive imports no other, and not the server.
func allowed(from, to string) bool {
	if isDirective(from) && (isDirective(to) || to == "dns") {
		return false
	}
	group, floor := place(from)
	toGroup, toFloor := place(to)
	return pointsDown(from, to) && toFloor >= 0 && (toGroup == group || toFloor < floor)
}

func TestImports(t *testing.T) {
	for _, p := range packages(t) {
		from := strings.TrimPrefix(p.ImportPath, module+"/")
		if within(from, "test") {
			continue // no product code
		}
		if _, floor := place(from); floor < 0 {
			t.Errorf("package %s is on no floor: see CONTRIBUTING.md for where it belongs", from)
		}
		for _, imp := range p.Imports {
			if to, ok := strings.CutPrefix(imp, module+"/"); ok && !allowed(from, to) {
				t.Errorf("%s imports %s: declare an interface instead, and connect the two in daemon/node", from, to)
			}
			for lib, users := range theirs {
				if within(imp, lib) && !slices.ContainsFunc(users, func(u string) bool { return within(from, u) }) {
					t.Errorf("%s imports %s: only %v may", from, imp, users)
				}
			}
			// As in podman#11398, a client on Windows would reject the node's /etc/hosts as a relative path.
			if imp == "path/filepath" && (within(from, "spec") || from == "api") {
				t.Errorf("%s imports path/filepath: use path, because its paths are on a Linux node", from)
			}
			if imp == "log" && from != "gossip" { // memberlist asks for a *log.Logger
				t.Errorf("%s imports log: take a *slog.Logger", from)
			}
		}
	}
}

func TestAllowed(t *testing.T) {
	want := map[bool][][2]string{
		true: {
			{"dns", "internal/state"},
			{"dns", "dns/plugin/cache"},
			{"dns/plugin/cache", "dns/plugin/packed"},
			{"daemon/controller/attach", "ipam"},
			{"daemon/controller/attach", "internal/controller"},
			{"daemon/controller/service/health", "daemon/controller/service/check"},
			{"cmd/nodectl", "daemon/node"},
		},
		false: {
			{"dns", "lb"},
			{"dns/plugin/cache", "dns/plugin/forward"},
			{"ingress", "ingress/certs"},
			{"internal/controller", "daemon/controller/attach"},
			{"daemon/controller/attach", "daemon/controller/service"},
			{"api", "internal/state"},
			{"config", "internal/base/backoff"},
			{"internal/upgrade/format1", "gossip"},
			{"newcomer", "spec"},
			{"cmd/nodectl", "newcomer"},
		},
	}
	for ok, imports := range want {
		for _, i := range imports {
			if allowed(i[0], i[1]) != ok {
				t.Errorf("%s imports %s: want allowed %t", i[0], i[1], ok)
			}
		}
	}
}
