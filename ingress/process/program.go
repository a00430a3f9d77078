package process

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"time"

	"nodenet/internal/base/filestamp"
)

// Installed is the Program at a path.
type Installed struct {
	path  string
	probe []string
	ran   os.FileInfo

	probed filestamp.Stamp // LacksEntry's own
}

// ThisProgram returns the program of this process. With the arguments probe, a release that has an entry succeeds,
// and others report wrong usage.
func ThisProgram(probe ...string) (*Installed, error) {
	path, err := os.Executable()
	if err != nil {
		return nil, err
	}
	ran, err := os.Stat("/proc/self/exe")
	return &Installed{path: path, probe: probe, ran: ran, probed: filestamp.From(ran)}, err
}

// Replaced implements Program. A file that is missing could not be started.
func (i *Installed) Replaced() bool {
	now, err := os.Stat(i.path)
	return err == nil && !os.SameFile(now, i.ran)
}

// LacksEntry implements Program, for one goroutine. It runs each new file once.
func (i *Installed) LacksEntry(ctx context.Context) bool {
	now := filestamp.Of(i.path)
	if now == (filestamp.Stamp{}) || now == i.probed {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	err := exec.CommandContext(ctx, i.path, i.probe...).Run()
	exit, ended := errors.AsType[*exec.ExitError](err)
	if err == nil || ended { // otherwise it may still be written
		i.probed = now
	}
	const wrongUsage = 2
	return ended && exit.ExitCode() == wrongUsage
}
