package release

import (
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// checksums: the published key verifies the list, and the list covers every download.
func checksums(t *testing.T, site string) {
	sh := newShell(t)
	sh.run("cd " + site + "; gpg --import nodenet.asc; gpg --verify SHA256SUMS.asc SHA256SUMS; sha256sum -c SHA256SUMS")
	files := sh.run("ls -p " + site + " | grep -v '/$\\|^SHA256SUMS' | sort")
	if d := cmp.Diff(files, sh.run("cut -c67- "+site+"/SHA256SUMS | sort")); d != "" {
		t.Errorf("-files +checksums:\n%s", d)
	}
}

// truncated: no proper prefix of install.sh runs a command.
func truncated(t *testing.T, site string) {
	// Without a PATH, a script that did start would stop at uname.
	out := newShell(t).run("cd " + site + `; for n in $(seq $(($(wc -l <install.sh) - 1))); do
		head -n $n install.sh | PATH=/nonexistent /bin/sh -x 2>&1 | grep '^+' || true; done`)
	if out != "" {
		t.Errorf("these commands ran:\n%s", out)
	}
}

// sbom: it has the checksum and exactly the modules of each program in the archives.
func sbom(t *testing.T, site string) {
	sh := newShell(t)
	var bom struct {
		Components []struct {
			Ref           string `json:"bom-ref"`
			Name, Version string
			Hashes        []struct{ Content string }
		}
		Dependencies []struct {
			Ref       string
			DependsOn []string
		}
	}
	must(t, json.Unmarshal([]byte(sh.run("cat "+site+"/*.cdx.json")), &bom))
	got, want, modules := map[string][]string{}, map[string][]string{}, map[string]string{}
	for _, c := range bom.Components {
		modules[c.Ref] = c.Name + " " + c.Version
		for _, h := range c.Hashes {
			got[c.Ref] = append(got[c.Ref], h.Content)
		}
	}
	for _, d := range bom.Dependencies {
		for _, ref := range d.DependsOn {
			got[d.Ref] = append(got[d.Ref], modules[ref])
		}
	}
	delete(got, "nodenet")

	sh.run("cd " + site + `; for f in *.tar.gz *.zip; do bsdtar -C $T -xf $f; done
		for client in $T/nodectl-*; do grep -q spf13/cobra $client/LICENSE.txt; done`)
	for file := range strings.FieldsSeq(sh.run("cd $T; find node* -type f -perm -u+x -name 'node*'")) {
		data, err := os.ReadFile(filepath.Join(sh.dir, file))
		must(t, err)
		info, err := buildinfo.ReadFile(filepath.Join(sh.dir, file))
		must(t, err)
		want[file] = []string{fmt.Sprintf("%x", sha256.Sum256(data)), "stdlib " + strings.TrimPrefix(info.GoVersion, "go")}
		for _, m := range info.Deps {
			want[file] = append(want[file], m.Path+" "+m.Version)
		}
	}
	if d := cmp.Diff(want, got); d != "" || len(want) != 10 {
		t.Errorf("%d programs, want 6 for Linux and 4 clients (-programs +SBOM):\n%s", len(want), d)
	}
}
