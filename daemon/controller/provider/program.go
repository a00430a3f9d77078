package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"nodenet/config"
	"nodenet/config/usertext"
	"nodenet/internal/base/program"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// verb is the program's first argument.
type verb string

const (
	verbHolder verb = "holder"
	verbTake   verb = "take"

	// Responses to verbHolder. Any other one names a machine.
	holderSelf = "self"
	holderNone = "none"

	exitRateLimit = 75 // EX_TEMPFAIL of sysexits.h
	programWait   = 30 * time.Second
	maxResponse   = 300 // bytes
	maxLog        = 1 << 20
)

var errRateLimit = errors.New("the provider's rate limit is used up")

// CheckFiles refuses a program that other users could change, and settings that they could read. p may be nil.
func CheckFiles(p *config.Provider) error {
	if p == nil {
		return nil
	}
	if err := program.Check(p.Program); err != nil || p.Settings == "" {
		return err
	}
	return usertext.CheckPrivate("settings", p.Settings)
}

// response keeps the start of a program's output.
type response []byte

func (r *response) Write(b []byte) (int, error) {
	*r = append(*r, b[:min(len(b), maxResponse-len(*r))]...)
	return len(b), nil
}

func (f *Failover) logFile() string { return filepath.Join(f.Dir, "cloud-provider.log") }

// runProgram returns the first line of standard output. Standard error may have credentials, so it goes to a file
// that only root can read.
func (f *Failover) runProgram(ctx context.Context, do verb, c state.ProviderClaim) (string, error) {
	p := f.Config.Provider
	if err := CheckFiles(p); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, programWait, fmt.Errorf("timed out after %s", programWait))
	defer cancel()
	var out response
	cmd := program.Command(ctx, p.Program, string(do), c.Target())
	cmd.Stdout = &out
	cmd.Env = append(cmd.Env, "NODENET_SETTINGS="+p.Settings, "NODENET_KIND="+string(c.Kind))
	if self := f.Store.Snapshot().View().NodeByID(f.Self); self != nil {
		cmd.Env = append(cmd.Env, "NODENET_NODE="+self.Name, "NODENET_ADDRESS="+self.Advertise.String())
	}
	flags := os.O_WRONLY | os.O_CREATE | os.O_APPEND
	if st, err := os.Stat(f.logFile()); err == nil && st.Size() > maxLog {
		flags |= os.O_TRUNC
	}
	if log, err := os.OpenFile(f.logFile(), flags, 0o600); err == nil { // a full disk must not prevent a failover
		defer log.Close()
		cmd.Stderr = log
	}
	err := cmd.Run()
	line, _, _ := strings.Cut(string(out), "\n")
	if line = strings.TrimSpace(line); line != "" {
		line = word.Shown(line)
	}
	var exit *exec.ExitError
	switch {
	case err == nil && (line != "" || do == verbTake):
		return line, nil
	case err == nil:
		err = errors.New("printed nothing, want `self`, `none` or the name of a machine")
	case errors.As(err, &exit) && exit.ExitCode() == exitRateLimit:
		err = errRateLimit
	case line != "":
		err = errors.New(line)
	}
	return "", fmt.Errorf("%s %s: %w", filepath.Base(p.Program), do, cmp.Or(context.Cause(ctx), err))
}
