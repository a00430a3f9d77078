package node

import (
	"os"
	"path/filepath"
	"testing"
)

func TestDNSReloadParsesOnlyAChangedNodefile(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("Nodefile", "node {\n name node1\n}\nimport zones\n")
	write("zones", "a.test {\n whoami\n}\n")
	o := Options{ConfigFile: filepath.Join(dir, "Nodefile"), StateDir: dir}
	cfg, inputs, err := loadWithInputs(o)
	if err != nil {
		t.Fatal(err)
	}
	blocks := &serverBlocks{opts: o, inputs: inputs, servers: cfg.Servers}
	if servers, err := blocks.load(); err != nil || &servers[0] != &cfg.Servers[0] {
		t.Errorf("unchanged: error %v, want the very blocks of the start", err)
	}

	write("zones", "a.test {\n whoamy\n}\n")
	for range 2 {
		if _, err := blocks.load(); err == nil {
			t.Error("invalid import: no error")
		}
	}

	write("zones", "b.test {\n whoami\n}\n")
	if servers, err := blocks.load(); err != nil || servers[0].Keys[0] != "b.test" {
		t.Errorf("corrected import: %+v, %v; want b.test", servers, err)
	}
}
