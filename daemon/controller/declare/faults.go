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
	lookWait    = 100 * time.Millisecond // of the status, which a slow disk must not block
	inputsEvery = 50 * time.Second       // between checks of all inputs, which may be thousands of imported files
)

// faults is what is wrong with the Nodefile on disk. The zero value: nothing.
type faults struct {
	file   error // why it cannot be loaded now
	reload error // why the last reload failed
}

// lastLook is the Nodefile as it was last loaded.
type lastLook struct {
	inputs  *Inputs   // nil: not known
	checked time.Time // when all inputs were last checked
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

// look loads the Nodefile if it or another input has changed, and notes its mistakes. It declares nothing.
func (d *Declarer) look(now time.Time) {
	info, err := os.Stat(d.Config.File)
	if err == nil && !info.Mode().IsRegular() { // a pipe can be read only once
		return
	}
	if in := d.last.inputs; in != nil && in.files[d.Config.File] == filestamp.From(info) {
		if now.Sub(d.last.checked) < inputsEvery {
			return
		}
		d.last.checked = now
		if !in.Changed() {
			return
		}
	}
	f := *d.faults.Load()
	_, inputs, err := d.Load()
	if err != nil && f.file == nil {
		d.Log.Error("the Nodefile has errors: the next start fails", "err", err)
	}
	d.last = lastLook{inputs: inputs, checked: now}
	f.file = err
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
