package docker

import (
	"archive/tar"
	"errors"
	"io/fs"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestArchive(t *testing.T) {
	entries := map[string][]tar.Header{
		"/etc/a.yml":  {{Name: "a.yml", Size: 3}},
		"/etc/link":   {{Name: "link", Typeflag: tar.TypeSymlink, Linkname: "a.yml"}},
		"/loop":       {{Name: "loop", Typeflag: tar.TypeSymlink, Linkname: "/loop"}},
		"/large":      {{Name: "large", Size: maxFile + 1}},
		"/large-dir":  {{Name: "large-dir/", Typeflag: tar.TypeDir}, {Name: "large-dir/a", Size: maxDirectory - 1024}, {Name: "large-dir/b"}},
		"/linked-dir": {{Name: "linked-dir", Typeflag: tar.TypeSymlink, Linkname: "/dir"}},
		"/dir":        {{Name: "dir/", Typeflag: tar.TypeDir}, {Name: "dir/sub/", Typeflag: tar.TypeDir}, {Name: "dir/sub/b.yml"}},
	}
	socket := filepath.Join(t.TempDir(), "s")
	ln, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch name := r.URL.Query().Get("path"); {
		case name == "/broken":
			w.WriteHeader(http.StatusInternalServerError)
		case entries[name] == nil:
			w.WriteHeader(http.StatusNotFound)
		default:
			out := tar.NewWriter(w)
			for _, h := range entries[name] {
				_ = out.WriteHeader(&h) // the client hangs up on what is too large
				_, _ = out.Write(make([]byte, h.Size))
			}
			_ = out.Close()
		}
	})}
	go func() { _ = server.Serve(ln) }()
	t.Cleanup(func() { _ = server.Close() })
	a := &archive{ctx: t.Context(), client: newClient(socket), container: "c", tmpfs: []string{"/run/"}}

	if data, err := a.ReadFile("/etc/link"); len(data) != 3 || err != nil {
		t.Errorf("through a link: %q, %v", data, err)
	}
	if _, err := a.ReadFile("/missing"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
	for name, want := range map[string]string{"/loop": "too many symbolic links", "/large": "larger than 1 MiB",
		"/dir": "not a regular file", "/broken": "500", "/run/a.yml": "tmpfs"} {
		if _, err := a.ReadFile(name); err == nil || errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", name, err, want)
		}
	}
	if names, err := a.List("/linked-dir"); !slices.Equal(names, []string{"/linked-dir/sub/b.yml"}) || err != nil {
		t.Errorf("a directory: %q, %v", names, err)
	}
	if _, err := a.List("/large-dir"); err == nil || !strings.Contains(err.Error(), "larger than 64 MiB") {
		t.Errorf("a directory that is cut between two entries: %v", err)
	}
}
