package rules

import (
	"os"
	"path/filepath"
	"testing"
)

func TestAwaitsDocker(t *testing.T) {
	for name, c := range map[string]struct {
		file        string
		inUse, want bool
	}{
		"a new host":         {want: true},
		"Docker is in use":   {inUse: true},
		"ufw is integrated":  {file: `{"integrate": ["ufw"]}`, want: true},
		"all were removed":   {file: `{"integrate": null}`},
		"Docker was removed": {file: `{"integrate": ["ufw"], "awaitDocker": false}`},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if c.file != "" {
				if err := os.WriteFile(filepath.Join(dir, firewallFile), []byte(c.file), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			for _, inUse := range []bool{c.inUse, !c.inUse} { // the first decision stays
				got, err := AwaitsDocker(dir, func() bool { return inUse })
				if got != c.want || err != nil {
					t.Errorf("with Docker in use %t: %t, %v, want %t", inUse, got, err, c.want)
				}
			}
		})
	}
}
