package dns

import (
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"nodenet/config"
)

// TestSlowFile: a file that takes long to read delays only questions for its names.
func TestSlowFile(t *testing.T) {
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	text := "up.example {\n whoami\n}\n"
	zones := []string{"a.example", "b.example", "c.example"}
	for _, z := range zones {
		text += z + " {\n hosts " + pipe + " {\n reload 0\n }\n}\n"
	}
	s, err := New(Options{Servers: servers(t, text)})
	if err != nil {
		t.Fatal(err)
	}
	launch(t, s, nil)
	if got := answers(ask(t, s, "up.example", "TXT")); got == "REFUSED" || got == "SERVFAIL" {
		t.Errorf("answer %s while the file is being read", got)
	}
	for _, z := range zones {
		waitFor(t, "the names of "+z, func() bool {
			if w, err := os.OpenFile(pipe, os.O_WRONLY|syscall.O_NONBLOCK, 0); err == nil { // somebody reads
				_, err := w.WriteString("0.0.0.0 www.a.example www.b.example www.c.example\n")
				if w.Close(); err != nil {
					t.Fatal(err)
				}
			}
			return answers(ask(t, s, "www."+z, "A")) == "0.0.0.0"
		})
	}
}

// TestReplacedBlockLeavesProblems: a server block that ends takes its own problems
// along and not those of its successor, which reads the same file.
func TestReplacedBlockLeavesProblems(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "db")
	var file atomic.Pointer[[]config.Server]
	set := func(rest string) {
		srv := servers(t, "example {\n file "+missing+"\n hosts "+missing+"\n forward . 127.0.0.1 {\n tls "+missing+"\n }\n "+rest+"\n}\n")
		file.Store(&srv)
	}
	set("")
	s, err := New(Options{Servers: *file.Load(), Load: func() ([]config.Server, error) { return *file.Load(), nil }})
	if err != nil {
		t.Fatal(err)
	}
	old := s.live.Load().blocks[0]
	old.reload = 20 * time.Millisecond
	start(t, s, nil)
	reported := func() bool { return strings.Count(s.Status().Line().Error, "no such file") == 3 }
	waitFor(t, "the missing file to be reported", reported)
	set("whoami")
	ended := func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return old.ended
	}
	waitFor(t, "the end of the old block", ended)
	waitFor(t, "the missing file to be reported again", reported)
}

// TestSkippedLinesInStatus: they are counted in a line that stays green, until the file is corrected.
func TestSkippedLinesInStatus(t *testing.T) {
	path := filepath.Join(t.TempDir(), "hosts")
	save := func(text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	save("\ufeff192.0.2.1 a.example\r\n192.0.2.300 b.example\r\nc.example\r\n")
	s := running(t, Options{Servers: servers(t, "example {\n hosts "+path+" {\n reload 1s\n }\n}\n")}, nil)
	if got := answers(ask(t, s, "a.example", "A")); got != "192.0.2.1" {
		t.Errorf("the first line gives %s", got)
	}
	if st := s.Status(); st.Line().Error != "" || !strings.Contains(st.Line().Detail, path+": 2 lines skipped: line 2:") {
		t.Errorf("status %q with the error %q", st.Line().Detail, st.Line().Error)
	}
	save("192.0.2.1 a.example\n")
	waitFor(t, "the end of the notice", func() bool { return !strings.Contains(s.Status().Line().Detail, "skipped") })
}
