package filestamp

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"nodenet/test/harness/replace"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestEachVersionHasItsStamp(t *testing.T) {
	replace.Each(t, func(t *testing.T, f *replace.File) {
		last := Of(f.Path)
		if last != (Stamp{}) || From(nil) != last {
			t.Errorf("a missing file has the stamp %s", last)
		}
		for _, text := range []string{"one", "two", "one"} {
			f.Put(text)
			now := Of(f.Path)
			if now == last || now.String() == last.String() {
				t.Errorf("version %q keeps the stamp %s", text, now)
			}
			_, err := os.ReadFile(f.Path)
			must(t, err)
			if again := Of(f.Path); again != now {
				t.Errorf("reading changes the stamp from %s to %s", now, again)
			}
			last = now
		}
	})
}

// A rollback links to a file whose times are all earlier, or equal.
func TestLinkToOlderFile(t *testing.T) {
	dir := t.TempDir()
	link := filepath.Join(dir, "link")
	must(t, os.WriteFile(filepath.Join(dir, "old"), []byte("1"), 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "new"), []byte("2"), 0o600))
	via := func(target string) Stamp {
		must(t, os.RemoveAll(link))
		must(t, os.Symlink(target, link))
		return Of(link)
	}
	before := via("new")
	if via("old") == before {
		t.Error("another target has the same stamp")
	}
	if via("new") != before {
		t.Error("a new link to the same file has another stamp")
	}
	if via("none") != (Stamp{}) || via("link") != (Stamp{}) {
		t.Error("a dangling or circular link has a stamp")
	}
}

func TestNewMode(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(path, nil, 0))
	before := Of(path)
	must(t, os.Chmod(path, 0o600))
	if Of(path) == before {
		t.Error("a file that has become readable keeps its stamp")
	}
}

// Later kernels give each write after a stat its own time, so this tests the condition that earlier ones need.
func TestStampOutlastsTheTick(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	for range 10 {
		must(t, os.WriteFile(path, []byte("text"), 0o600))
		stamp := Of(path)
		changed := time.Unix(stamp.changed.Unix())
		if ahead := changed.Sub(coarseNow()); ahead >= 0 && ahead <= longestTick {
			t.Fatalf("another write could still get the time %s", changed)
		}
	}
}

type statInfo struct {
	os.FileInfo
	stat syscall.Stat_t
}

func (i statInfo) Sys() any { return &i.stat }

// In read-only images all times are equal. They may be in the future, for which From must not wait.
func TestImages(t *testing.T) {
	future := syscall.NsecToTimespec(time.Now().Add(24 * time.Hour).UnixNano())
	seen := map[Stamp]bool{}
	for _, stat := range []syscall.Stat_t{{Dev: 1, Ino: 1}, {Dev: 1, Ino: 2}, {Dev: 2, Ino: 1}} {
		stat.Ctim = future
		seen[From(statInfo{stat: stat})] = true
	}
	if len(seen) != 3 {
		t.Errorf("three files have the stamps %v", seen)
	}
}
