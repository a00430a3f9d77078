package plugin_test

import (
	"errors"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"nodenet/config/usertext"
	"nodenet/dns/plugin"
	"nodenet/dns/plugin/plugintest"
	"nodenet/test/harness/replace"
)

// TestFileShared: directives of one server share what is read, whoever notices a
// change first; a faulty file leaves the content as it was.
func TestFileShared(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	plugintest.Write(t, path, "one")
	var (
		parsed  atomic.Int32
		problem atomic.Pointer[error]
		files   [3]*plugin.File[string]
	)
	env := plugin.Env{Note: func(_ string, err error, _ string) { problem.Store(&err) }}.Filled()
	for i := range files {
		files[i] = &plugin.File[string]{Path: path, Kind: usertext.Hosts, Parse: func(text []byte) (*string, error) {
			parsed.Add(1)
			if s := string(text); s != "faulty" {
				return &s, nil
			}
			return nil, errors.New("the text is faulty")
		}}
		files[i].Attach(env)
	}
	check := func(want string, times int32) {
		t.Helper()
		first := files[0].Wait(t.Context())
		for _, f := range files {
			if got := f.Wait(t.Context()); got != first || *got != want {
				t.Errorf("content %q, want %q, the same for all", *got, want)
			}
		}
		if n := parsed.Load(); n != times {
			t.Errorf("parsed %d times, want %d", n, times)
		}
	}
	refresh := func(text string) {
		plugintest.Write(t, path, text)
		for _, f := range files {
			f.Refresh()
		}
	}
	check("one", 1)
	refresh("two")
	check("two", 2)
	refresh("faulty")
	check("two", 3)
	if err := problem.Load(); err == nil || *err == nil {
		t.Error("the fault is not reported")
	}
	refresh("three")
	check("three", 4)
}

// TestFileSlow: Attach does not wait for the file, questions do.
func TestFileSlow(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	plugintest.Write(t, path, "text")
	release := make(chan struct{})
	f := &plugin.File[string]{Path: path, Kind: usertext.Hosts, Parse: func(text []byte) (*string, error) {
		<-release
		s := string(text)
		return &s, nil
	}}
	f.Attach(plugin.Env{}.Filled())
	if f.Now() != nil || !f.Reading() {
		t.Error("Attach has waited for the file")
	}
	close(release)
	if got := f.Wait(t.Context()); got == nil || *got != "text" {
		t.Errorf("content %v", got)
	}
}

// TestFileOptional: a file that was never there is no fault, and is read once it
// is made.
func TestFileOptional(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	env := plugin.Env{Note: func(_ string, err error, _ string) {
		if err != nil {
			t.Errorf("reported: %v", err)
		}
	}}.Filled()
	f := &plugin.File[string]{Path: path, Kind: usertext.Hosts, Optional: true,
		Parse: func(text []byte) (*string, error) { s := string(text); return &s, nil }}
	f.Attach(env)
	if got := f.Wait(t.Context()); got != nil {
		t.Errorf("content %q of no file", *got)
	}
	plugintest.Write(t, path, "text")
	f.Refresh()
	if got := f.Now(); got == nil || *got != "text" {
		t.Errorf("content %v once it is there", got)
	}
}

func TestFileReplaced(t *testing.T) {
	replace.Each(t, func(t *testing.T, f *replace.File) {
		file := &plugin.File[string]{Path: f.Path, Kind: usertext.Hosts, Parse: func(text []byte) (*string, error) {
			return new(strings.TrimSpace(string(text))), nil
		}}
		file.Check(plugin.Env{}.Filled())
		for _, want := range []string{"one", "two"} {
			f.Put(want)
			file.Refresh()
			got := file.Now()
			if *got != want {
				t.Errorf("content %q, want %q", *got, want)
			}
			file.Refresh()
			if file.Now() != got {
				t.Error("an unchanged file is parsed again")
			}
		}
	})
}
