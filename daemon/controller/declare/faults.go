package declare

import (
	"os"
	"strings"
	"time"

	"nodenet/internal/base/filestamp"
	"nodenet/internal/health"
	"nodenet/spec/word"
)

// The daemon looks at the Nodefile by itself, because `systemctl reload` sends no signal if `nodectl check` fails, and
// because a mistake that nobody has reloaded also stops the next start.
const (
	lookWait  = 100 * time.Millisecond // of the status, which a slow disk must not block
	loadEvery = 50 * time.Second       // although the file is unchanged: one that it imports may not be
)

// faults is what is wrong with the Nodefile on disk. The zero value: nothing.
type faults struct {
	file   error // why it cannot be loaded now
	reload error // why the last reload failed
}

// lastLook is the Nodefile as it was last loaded.
type lastLook struct {
	stamp filestamp.Stamp
	at    time.Time
}

// lookNow has Run look at the Nodefile, unless an earlier request is still waiting.
func (d *Declarer) lookNow() {
	if !d.IsDeclared() {
		return
	}
	done := make(chan struct{})
	select {
	case d.looks <- done:
	default:
		return
	}
	select {
	case <-done:
	case <-time.After(lookWait):
	}
}

// look loads the Nodefile if it may have changed, and notes its mistakes. It declares nothing.
func (d *Declarer) look(last *lastLook, now time.Time) {
	info, err := os.Stat(d.Config.File)
	if err == nil && !info.Mode().IsRegular() { // a pipe can be read only once
		return
	}
	stamp := filestamp.From(info)
	if stamp == last.stamp && now.Sub(last.at) < loadEvery {
		return
	}
	*last = lastLook{stamp, now}
	f := *d.faults.Load()
	was := f.file
	if _, f.file = d.Load(); f.file != nil && was == nil {
		d.Log.Error("the Nodefile has errors: the next start fails", "err", f.file)
	}
	d.faults.Store(&f)
}

var (
	nodefileInvalid = health.Failure("nodefile-invalid")
	notReloaded     = health.Failure("nodefile-not-reloaded")
)

// mark makes a line of the status red if there is a fault.
func (f *faults) mark(s *health.Report) {
	const reload = "run `systemctl reload nodenet`, or send the daemon SIGHUP"
	switch {
	case f.file != nil:
		s.Summary = "has errors: the daemon keeps its settings, but cannot start again"
		s.Add(nodefileInvalid, "", firstLines(f.file), "correct the file until `nodectl check` accepts it, then "+reload)
	case f.reload != nil:
		s.Summary = "not reloaded: the daemon keeps its settings"
		s.Add(notReloaded, "", "the last reload failed: "+firstLines(f.reload), "the file is valid now: "+reload)
	}
}

// firstLines shortens an error that has a line for each mistake.
func firstLines(err error) string { return word.List(strings.Split(err.Error(), "\n"), 2) }
