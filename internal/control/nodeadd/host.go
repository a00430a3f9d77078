package nodeadd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/control/overssh"
	"nodenet/spec/word"
)

// host is a machine with an open shell.
type host struct {
	address overssh.Host
	name    string
	shell   *overssh.Shell
	report  func(progress string)
	result  Result
	// programs is a directory with a nodectl that is not installed; empty: none.
	programs string
	// hadNodenet says that it was installed before this run.
	hadNodenet bool
}

// privilege is what a login must be allowed to do.
type privilege int

const (
	needRoot   privilege = iota
	needSocket           // the group nodenet is enough
)

func (r *run) login(ctx context.Context, a overssh.Host, need privilege) (_ *host, err error) {
	h := &host{address: a, name: cmp.Or(a.Name, "this host"), result: Result{Host: a.String()}}
	if a.Port != "" {
		h.name += " port " + a.Port
	}
	h.report = func(text string) { r.Progress(h.name, text) }
	if a.Name != "" {
		h.report("logging in")
	}
	if h.shell, err = overssh.OpenShell(ctx, a, r.SSH); err != nil {
		return nil, fmt.Errorf("%s: %w", h.name, err)
	}
	r.shells = append(r.shells, h.shell)
	if need == needSocket && h.succeeds("test", "-w", h.socket()) {
		return h, nil
	}
	if err := h.shell.BecomeRoot(func() (string, error) { return r.SudoPassword(h.name) }); err != nil {
		return nil, fmt.Errorf("%s: %w", h.name, err)
	}
	return h, nil
}

func (h *host) socket() string { return cmp.Or(h.address.Socket, config.DefaultSocket) }

func (h *host) run(script string) (string, error) {
	if h.programs != "" {
		script = "PATH=" + word.ShellLine(h.programs) + `:"$PATH"; ` + script
	}
	return h.shell.Run(overssh.Script{Text: script})
}

// succeeds runs a command as a test. If the connection is lost, the next step reports that.
func (h *host) succeeds(command ...string) bool {
	_, err := h.run(word.ShellLine(command...))
	return err == nil
}

func (h *host) status() (api.Status, error) { return nodectl[api.Status](h, "status") }

// nodectl runs a command of the host's nodectl. It also returns the output of one that fails.
func nodectl[T any](h *host, args ...string) (v T, err error) {
	out, err := h.run(word.ShellLine(append([]string{"nodectl", "--socket", h.socket(), "-o", "json"}, args...)...))
	if bad := json.Unmarshal([]byte(out), &v); bad != nil && err == nil {
		return v, fmt.Errorf("decode the output of the command %s: %w", args[0], bad)
	}
	return v, nodectlError(err)
}

// nodectlError drops the program's name from an error, and the notices before it.
func nodectlError(err error) error {
	if err != nil {
		if _, text, ok := strings.Cut("\n"+err.Error(), "\nnodectl: "); ok {
			return overssh.ScriptError(text)
		}
	}
	return err
}
