package declare

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"nodenet/config"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/test/harness/replace"
	"nodenet/test/harness/report"
)

type noPorts struct{}

func (noPorts) Withhold(*state.Snapshot, map[string]any) func() { return func() {} }
func (noPorts) Again() <-chan struct{}                          { return nil }

func node1() config.Env { return config.Env{Hostname: "node1"} }

// A Nodefile that would stop the next start is red with its line, also if no signal came.
func TestBrokenNodefile(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const good, bad = "import more\n", "import more\nnetwork vms 10.1.0.0/16 {\n dhcp {\n  leese 3m\n }\n}\n"
	write("Nodefile", good)
	write("more", "")
	load := func() (*config.Config, *Inputs, error) { return Load(filepath.Join(dir, "Nodefile"), node1) }
	cfg, inputs, err := load()
	if err != nil {
		t.Fatal(err)
	}
	store, err := state.NewStore(state.Options{Self: "syaahzptv7nhklhalgkqn3ck2y", Epoch: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	var servers []config.Server
	d := New(Options{Load: load, Inputs: inputs, Ports: noPorts{}, ReloadDNS: func(s []config.Server) { servers = s },
		Env:      controller.Env{Self: store.Self(), Store: store, Config: cfg, Log: slog.New(slog.DiscardHandler)},
		Node:     func(*config.Config) state.Node { return state.Node{Name: "node1"} },
		Networks: func(*state.Snapshot, map[string]any) []state.Op { return nil }})
	now := time.Now()
	want := func(step, text string) {
		t.Helper()
		d.look(now)
		s, shown := report.Shown(d.Status())
		if shown != (text != "") || s.OK == shown || !strings.Contains(s.Error+" "+s.Fix, text) {
			t.Errorf("%s: %+v, want %q", step, s, text)
		}
	}
	want("start", "")
	write("Nodefile", bad)
	want("no signal", "Nodefile:4: ")
	write("Nodefile", good)
	want("undone", "")

	write("Nodefile", bad)
	d.reload(t.Context())
	want("refused", "Nodefile:4: ")
	write("Nodefile", good)
	want("corrected", "the file is valid now")
	d.reload(t.Context())
	want("reloaded", "")

	for block, text := range map[string]string{"node": "node {\n ingress off\n}\n", "cluster": "cluster other {\n}\n",
		"services": "services 10.97.0.0/16\n"} {
		write("more", text+block+".test {\n whoami\n}\n")
		d.reload(t.Context())
		if p := d.Status().Problems; len(p) != 1 || p[0].Code != "restart-needed" || p[0].Subject != block ||
			servers[0].Keys[0] != block+".test" {
			t.Errorf("block %s: problems %+v, DNS blocks %+v", block, p, servers)
		}
	}
	write("more", "")
	d.reload(t.Context())
	want("as at the start", "")

	write("more", "network vms {\n leese\n}\n")
	now = now.Add(inputsEvery)
	want("an imported file", "more:2: ")
}

func TestReplacedNodefile(t *testing.T) {
	replace.Each(t, func(t *testing.T, f *replace.File) {
		loads := 0
		load := func() (*config.Config, *Inputs, error) {
			loads++
			return Load(f.Path, node1)
		}
		d := &Declarer{Options: Options{Load: load,
			Env: controller.Env{Config: &config.Config{File: f.Path}, Log: slog.New(slog.DiscardHandler)}}}
		d.faults.Store(&faults{})
		now := time.Now()
		for _, text := range []string{"network pods 10.1.0.0/16", "network pods 10.1.0.0/99"} {
			f.Put(text)
			d.look(now)
			d.look(now)
		}
		if err := d.faults.Load().file; err == nil || loads != 2 {
			t.Errorf("%d loads and the error %v, want 2 and that of the second version", loads, err)
		}
	})
}

func TestUnchangedNodefileIsNotParsedAgain(t *testing.T) {
	h := newHost(t)
	cfg, inputs, err := h.load()
	if err != nil {
		t.Fatal(err)
	}
	loads := 0
	d := New(Options{Inputs: inputs, Env: controller.Env{Config: cfg, Log: slog.New(slog.DiscardHandler)},
		Load: func() (*config.Config, *Inputs, error) {
			loads++
			return h.load()
		}})
	now := time.Now()
	want := func(step string, total int) {
		t.Helper()
		for range 3 {
			now = now.Add(inputsEvery)
			d.look(now)
		}
		if loads != total {
			t.Errorf("%s: %d loads so far, want %d", step, loads, total)
		}
	}
	want("start", 0)
	h.write("more", "# a comment\n")
	want("changed import", 1)
	h.write("Nodefile", "network pods 10.1.0.0/99\n")
	d.reload(t.Context())
	want("reload", 2)
}
