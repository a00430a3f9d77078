// Package replace changes a file in each way that deployment tools do. All versions have the same size and
// modification time, so a test passes only if the code under test relies on neither.
package replace

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// size is that of each version. Newlines fill it up.
const size = 4096

// File is a path whose content a test replaces. It is missing until the first Put.
type File struct {
	Path string

	t       *testing.T
	root    string
	install func(f *File, text []byte)
	version int
}

var ways = []struct {
	name    string
	install func(f *File, text []byte)
}{
	{"in place", func(f *File, text []byte) { f.write(f.Path, text) }},
	{"rename", func(f *File, text []byte) {
		f.write(f.Path+".new", text)
		f.must(os.Rename(f.Path+".new", f.Path))
	}},
	{"remove and create", func(f *File, text []byte) { // ext4 reuses the inode
		f.must(os.RemoveAll(f.Path))
		f.write(f.Path, text)
	}},
	// niri-wm/niri#121: a link into the Nix store gets another target with the same time.
	{"link", func(f *File, text []byte) { f.link(filepath.Join(f.store(text), "file"), f.Path) }},
	{"target of a link", func(f *File, text []byte) {
		target := filepath.Join(f.root, "target")
		f.write(target, text)
		if f.version == 1 {
			f.link(target, f.Path)
		}
	}},
	// coredns/coredns#404: git-sync switches the link that is the file's directory.
	{"linked directory", func(f *File, text []byte) { f.link(f.store(text), filepath.Dir(f.Path)) }},
	{"renamed directory", func(f *File, text []byte) {
		next := f.store(text)
		f.must(os.RemoveAll(filepath.Dir(f.Path)))
		f.must(os.Rename(next, filepath.Dir(f.Path)))
	}},
	// processone/ejabberd#3318: in a volume of Kubernetes, the file's own link stays the same.
	{"Kubernetes volume", func(f *File, text []byte) {
		f.link(f.store(text), filepath.Join(filepath.Dir(f.Path), "..data"))
		if f.version == 1 {
			f.link("..data/file", f.Path)
		}
	}},
}

// Each runs a subtest for each way to replace a file.
func Each(t *testing.T, test func(*testing.T, *File)) {
	for _, way := range ways {
		t.Run(way.name, func(t *testing.T) {
			root := t.TempDir()
			test(t, &File{Path: filepath.Join(root, "etc", "file"), t: t, root: root, install: way.install})
		})
	}
}

// Put makes a text the file's content. Its mode is 0600.
func (f *File) Put(text string) {
	f.t.Helper()
	f.version++
	f.install(f, append([]byte(text), bytes.Repeat([]byte("\n"), size-len(text))...))
}

// store writes the file into a new directory, and returns that.
func (f *File) store(text []byte) string {
	dir := filepath.Join(f.root, fmt.Sprint("version", f.version))
	f.write(filepath.Join(dir, "file"), text)
	return dir
}

func (f *File) write(path string, text []byte) {
	nixTime := time.Unix(1, 0)
	f.must(os.MkdirAll(filepath.Dir(path), 0o700))
	f.must(errors.Join(os.WriteFile(path, text, 0o600), os.Chtimes(path, nixTime, nixTime)))
}

func (f *File) link(target, path string) {
	f.must(os.MkdirAll(filepath.Dir(path), 0o700))
	f.must(errors.Join(os.Symlink(target, path+".new"), os.Rename(path+".new", path)))
}

func (f *File) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}
