package blocklist

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"nodenet/dns/plugin/plugintest"
)

func TestDamagedCopy(t *testing.T) {
	var down atomic.Bool
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if down.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("ETag", `"1"`)
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader("a.test\nb.test\nc.test\n"))
	}))
	defer srv.Close()
	damaged := func(t *testing.T, damage func([]byte) []byte) (dir, path string) {
		dir = t.TempDir()
		down.Store(false)
		l, stop := start(t, dir, srv.URL)
		plugintest.WaitFor(t, "the list", func() bool { return l.Status()[0].Entries == 3 })
		stop()
		path = l.current.Load().subs[0].path
		b, err := os.ReadFile(path)
		must(t, err)
		must(t, os.WriteFile(path, damage(b), 0o600))
		return dir, path
	}
	truncate := func(b []byte) []byte { return bytes.TrimSuffix(b, []byte("c.test\n")) }
	for name, damage := range map[string]func([]byte) []byte{
		"empty":     func([]byte) []byte { return nil },
		"truncated": truncate,
		"flipped":   func(b []byte) []byte { return bytes.Replace(b, []byte("c.test"), []byte("g.test"), 1) },
	} {
		t.Run(name, func(t *testing.T) {
			dir, _ := damaged(t, damage)
			down.Store(true)
			l, stop := start(t, dir, srv.URL)
			plugintest.WaitFor(t, "the failure", func() bool { return l.Report().Failed() })
			stop()
			down.Store(false)
			l, stop = start(t, dir, srv.URL)
			defer stop()
			plugintest.WaitFor(t, "the download", func() bool { return l.blocks("c.test.") })
		})
	}
	t.Run("of an earlier release", func(t *testing.T) {
		dir, path := damaged(t, func(b []byte) []byte {
			return regexp.MustCompile(`,"sum":"\w+"`).ReplaceAll(truncate(b), nil)
		})
		l, stop := start(t, dir, srv.URL)
		plugintest.WaitFor(t, "the saved copy", func() bool { return l.blocks("a.test.") })
		stop()
		must(t, os.Chtimes(path, time.Time{}, time.Now().Add(-25*time.Hour)))
		l, stop = start(t, dir, srv.URL)
		defer stop()
		plugintest.WaitFor(t, "the download", func() bool { return l.blocks("c.test.") })
	})
}
