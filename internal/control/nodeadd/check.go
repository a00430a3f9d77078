package nodeadd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"nodenet/config"
	"nodenet/internal/control/overssh"
	"nodenet/spec/word"
)

// This file runs a host's own checks before the host joins, and is all that a dry run does.

// hostPlan is the output of `nodectl host-check`.
type hostPlan struct {
	Notices  []string
	Runtimes []runtime
}

// refusal returns the errors of the runtimes.
func (p hostPlan) refusal() error {
	var errs []error
	for _, rt := range p.Runtimes {
		if rt.Error != "" {
			errs = append(errs, fmt.Errorf("%s: %s", rt.Name, rt.Error))
		}
	}
	return errors.Join(errs...)
}

// checkWithNodefile takes the text of a Nodefile, and further arguments.
const checkWithNodefile = `file=$(mktemp); trap 'rm "$file"' EXIT; printf %s "$1" >"$file"; shift
nodectl host-check -c "$file" "$@"`

func (h *host) plan(nodefile string, flags ...string) (p hostPlan, _ error) {
	flags = append(flags, "--socket", h.socket(), "-o", "json")
	script := word.ShellLine(append([]string{"nodectl", "host-check"}, flags...)...)
	if nodefile != "" {
		script = withArgs(checkWithNodefile, append([]string{nodefile}, flags...)...)
	}
	out, err := h.run(script)
	if err != nil {
		return p, nodectlError(err)
	}
	if err := json.Unmarshal([]byte(out), &p); err != nil {
		return p, fmt.Errorf("decode the result of the host's check: %w", err)
	}
	return p, nil
}

// check returns an error if the remaining steps would break something. nodefile is the one that the host will get; empty:
// it keeps its own. choices are those of the cluster that it will join; nil: it joins none.
func (r *run) check(h *host, nodefile string, choices *config.Choices) error {
	var flags []string
	if r.DryRun && choices != nil { // `nodectl join` checks these itself
		text, err := json.Marshal(choices)
		if err != nil {
			return err
		}
		flags = []string{"--joining", string(text)}
	}
	p, err := h.plan(nodefile, append(flags, r.dockerFlag(h))...)
	if err == nil {
		err = p.refusal()
	}
	if err != nil || !r.DryRun {
		return err
	}
	for _, notice := range p.Notices {
		h.report(notice)
	}
	for _, rt := range p.Runtimes {
		h.reportRuntime(rt)
		h.result.Runtimes = append(h.result.Runtimes, rt.Name)
	}
	return nil
}

// unpack takes the format of the package on its input, and prints the directory that has its files.
const unpack = `dir=$(mktemp -d); cd "$dir"; trap 'rm -rf "$dir"' EXIT; cat >package
if [ $1 = deb ]; then dpkg-deb -x package .; else rpm2cpio package | cpio -id --quiet; fi
usr/bin/nodectl version >/dev/null; trap - EXIT; echo "$dir"`

// preview is add for a dry run. A host without nodenet is checked by the program in the package.
func (r *run) preview(ctx context.Context, h *host) error {
	found, err := h.run(inspect)
	if err != nil {
		return err
	}
	h.result.Outcome = Planned
	if format, arch, _ := strings.Cut(found, " "); format != "installed" {
		if len(r.Source.files) == 0 {
			site, err := r.site()
			if err == nil {
				h.report("would install from " + site + ", and then check the host; with --package, a dry run checks it now")
			}
			return err
		}
		dir, err := r.unpack(h, format, arch)
		if err != nil {
			return err
		}
		h.programs = dir + "/usr/bin"
		defer h.succeeds("rm", "-rf", dir)
	}
	if _, down := r.member.status(); h == r.member || down != nil { // with --init, there is no cluster to compare with yet
		return r.check(h, "", nil)
	}
	outcome, err := r.join(ctx, h)
	if outcome == Member {
		h.result.Outcome = Member
		return r.check(h, "", nil)
	}
	return err
}

func (r *run) unpack(h *host, format, arch string) (dir string, _ error) {
	file, err := r.Source.fileFor(format, arch)
	if err != nil {
		return "", err
	}
	content, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	h.report("would install " + filepath.Base(file))
	if dir, err = h.shell.Run(overssh.Script{Text: withArgs(unpack, format), Input: content}); err != nil {
		return "", fmt.Errorf("run the package's nodectl from a temporary directory: %w", err)
	}
	return strings.TrimSpace(dir), nil
}
