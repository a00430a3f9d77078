package declare

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"nodenet/config"
)

// host has a valid Nodefile with imports, and all else that loading it depends on.
type host struct {
	t       *testing.T
	dir     string
	name    string
	choices config.Choices
	servers error // the result of checking the server blocks
}

func newHost(t *testing.T) *host {
	h := &host{t: t, dir: t.TempDir(), name: "node1"}
	h.write("Nodefile", "import more\nimport *.conf\n")
	h.write("more", "import nested\n")
	h.write("nested", "")
	h.write("a.conf", "")
	return h
}

func (h *host) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *host) path(name string) string { return filepath.Join(h.dir, name) }

func (h *host) write(name, text string) { h.must(os.WriteFile(h.path(name), []byte(text), 0o600)) }

func (h *host) remove(name string) { h.must(os.Remove(h.path(name))) }

func (h *host) load() (*config.Config, *Inputs, error) {
	return Load(h.path("Nodefile"), func() config.Env {
		return config.Env{
			Hostname:     h.name,
			Ports:        func(string) config.Ports { return h.choices.Ports },
			Ranges:       func(string) config.Ranges { return h.choices.Ranges },
			CheckServers: func([]config.Server) error { return h.servers },
		}
	})
}

func TestEachInputIsNoticed(t *testing.T) {
	for name, c := range map[string]struct{ prepare, change func(*host) }{
		"Nodefile":           {change: func(h *host) { h.write("Nodefile", "") }},
		"import":             {change: func(h *host) { h.write("more", "") }},
		"nested import":      {change: func(h *host) { h.write("nested", "#") }},
		"removed import":     {change: func(h *host) { h.remove("nested") }},
		"mode of an import":  {change: func(h *host) { h.must(os.Chmod(h.path("more"), 0)) }},
		"match of a pattern": {change: func(h *host) { h.write("a.conf", "#") }},
		"new match":          {change: func(h *host) { h.write("b.conf", "") }},
		"removed match":      {change: func(h *host) { h.remove("a.conf") }},
		"host name":          {change: func(h *host) { h.name = "node2" }},
		"cluster's ports":    {change: func(h *host) { h.choices.Gossip = 7000 }},
		"cluster's ranges":   {change: func(h *host) { h.choices.Ranges.Pods = netip.MustParsePrefix("10.9.0.0/16") }},
		"server blocks":      {change: func(h *host) { h.servers = errors.New("no longer valid") }},
		"missing import": {
			prepare: func(h *host) { h.remove("nested") },
			change:  func(h *host) { h.write("nested", "") },
		},
		"missing Nodefile": {
			prepare: func(h *host) { h.remove("Nodefile") },
			change:  func(h *host) { h.write("Nodefile", "") },
		},
		"invalid server blocks": {
			prepare: func(h *host) { h.servers = errors.New("not valid yet") },
			change:  func(h *host) { h.servers = nil },
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			if c.prepare != nil {
				c.prepare(h)
			}
			_, inputs, err := h.load()
			if (err != nil) != (c.prepare != nil) {
				t.Fatalf("load: %v", err)
			}
			h.write("unrelated", "")
			if inputs.Changed() {
				t.Error("changed too early")
			}
			c.change(h)
			if !inputs.Changed() {
				t.Error("the change is not noticed")
			}
		})
	}
}

// An error such as EIO or EMFILE can end without a change of the file.
func TestFailedReadIsRepeated(t *testing.T) {
	h := newHost(t)
	h.must(os.Mkdir(h.path("b.conf"), 0o700))
	if _, inputs, err := h.load(); err == nil || !inputs.Changed() {
		t.Errorf("error %v, changed: %t; want an error and a change", err, inputs.Changed())
	}
}
