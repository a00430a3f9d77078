package setup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/BurntSushi/toml"

	"nodenet/config/usertext"
	"nodenet/daemon/runtime/cni"
)

const containerdConfig = "/etc/containerd/config.toml"

// criPlugins are the names of the section that has the settings for CNI, in versions 1 to 3 of the file.
var criPlugins = []string{"cri", "io.containerd.grpc.v1.cri", "io.containerd.cri.v1.runtime"}

type containerdFile struct {
	Imports []string
	Plugins map[string]struct {
		CNI struct {
			BinDir  string   `toml:"bin_dir"`
			BinDirs []string `toml:"bin_dirs"`
			ConfDir string   `toml:"conf_dir"`
		}
	}
}

// ContainerdDirs returns the directories for CNI that containerd's configuration names, below root. A file
// that it imports overrides it. Root is as in Options.
func ContainerdDirs(root string) (dirs cni.Dirs, _ error) {
	s := &setup{Options: Options{Root: root}}
	files := []string{s.at(containerdConfig)}
	for i := 0; i < len(files); i++ {
		var f containerdFile
		t, err := usertext.Settings.ReadFile(files[i])
		if err == nil {
			err = t.Flaws.Explain(toml.Unmarshal(t.Bytes, &f))
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return dirs, fmt.Errorf("read containerd's directories for CNI in %s: %w", s.shown(files[i]), err)
		}
		for _, name := range criPlugins {
			c := f.Plugins[name].CNI
			if len(c.BinDirs) > 0 { // it searches all
				c.BinDir = cmp.Or(c.BinDir, c.BinDirs[0])
			}
			if c.BinDir != "" {
				dirs.Bin = s.at(c.BinDir)
			}
			if c.ConfDir != "" {
				dirs.Conf = s.at(c.ConfDir)
			}
		}
		for _, pattern := range f.Imports {
			if !filepath.IsAbs(pattern) {
				pattern = filepath.Join(filepath.Dir(s.shown(files[i])), pattern)
			}
			found, _ := filepath.Glob(s.at(pattern)) // containerd does not start with a broken pattern
			files = append(files, slices.DeleteFunc(found, func(f string) bool { return slices.Contains(files, f) })...)
		}
	}
	return dirs, nil
}
