package main

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config"
	"nodenet/config/usertext"
	"nodenet/spec"
	"nodenet/spec/word"
)

// applyFlags are those that `apply` and `diff` share.
type applyFlags struct {
	files    []string
	request  api.ApplyRequest
	warnings []string // about the file
}

func newApplyFlags(cmd *cobra.Command) *applyFlags {
	o, f := &applyFlags{}, cmd.Flags()
	f.StringArrayVarP(&o.files, "file", "f", nil, "`FILE` with the objects, or - for the standard input")
	f.BoolVar(&o.request.Prune, "prune", false, "remove objects that this file owns and no longer contains")
	f.BoolVar(&o.request.Adopt, "adopt", false, "take over the file's objects from commands and other files")
	return o
}

// read completes the request with the file's objects and its owner.
func (o *applyFlags) read(stdin io.Reader) error {
	if len(o.files) == 0 {
		return usagef("missing -f FILE")
	}
	if len(o.files) > 1 {
		return usagef("-f is given %d times: name one file, which may `import` others", len(o.files))
	}
	r, name, path := stdin, "standard input", ""
	if o.files[0] != "-" {
		name = o.files[0]
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		defer f.Close()
		if path, err = ownerPath(f); err != nil {
			return err
		}
		r = f
	}
	data, err := usertext.Nodefile.Raw(r)
	if err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	file, err := config.ParseObjects(name, bytes.NewReader(data), config.Env{})
	if err != nil {
		return err
	}
	q := &o.request
	q.Owner, q.Objects = cmp.Or(file.Owner, path), file.Objects
	if q.Owner == "" && (q.Prune || q.Adopt) {
		return usagef("--prune and --adopt need to identify the file, and %s has no path: add a line `owner NAME`", name)
	}
	if q.Prune && !q.Force && endsInsideLine(data) {
		return fmt.Errorf("%s ends in the middle of a line, so it may be cut off: end the line, or add --force", name)
	}
	return o.checkImports(name, file.ImportDirs)
}

// checkImports refuses to prune if the directory of an import cannot be read: it would count as an empty one.
func (o *applyFlags) checkImports(name string, dirs []string) error {
	for _, dir := range dirs {
		switch _, err := os.ReadDir(dir); {
		case err == nil:
		case o.request.Prune && !o.request.Force:
			return fmt.Errorf("%s: import: %w, so --prune would remove the objects of that directory: restore it, "+
				"remove the import, or add --force", name, err)
		default:
			o.warnings = append(o.warnings, fmt.Sprintf("%s: import: %v", name, err))
		}
	}
	return nil
}

// ownerPath returns the absolute path of a file, or "" for a pipe and the like: all of those have the same few names.
func ownerPath(f *os.File) (string, error) {
	info, err := f.Stat()
	if err != nil {
		return "", err
	}
	path, err := filepath.Abs(f.Name())
	if !info.Mode().IsRegular() || path == "/dev/stdin" || strings.HasPrefix(path, "/dev/fd/") ||
		strings.HasPrefix(path, "/proc/") {
		path = ""
	}
	drive := filepath.VolumeName(path) // shells on Windows differ in its case
	return strings.ToUpper(drive) + path[len(drive):], err
}

// endsInsideLine reports whether a file that can be decoded ends with neither a line nor a block.
func endsInsideLine(data []byte) bool {
	t, _ := usertext.Nodefile.Decode(data)
	text := t.Bytes
	return len(text) > 0 && !bytes.ContainsAny(text[len(text)-1:], "\n}")
}

// checkObjects is `check` of a file for apply.
func (c *cli) checkObjects(o applyFlags, full bool) error {
	err := o.read(c.in)
	if err == nil {
		err = config.CheckObjects(&o.request.Objects)
	}
	c.warnAll(o.warnings)
	if err != nil {
		return fmt.Errorf("%s is not valid for apply:\n%w", o.files[0], err)
	}
	return printAnswer(c, o.request.Objects, func(w io.Writer, all spec.Objects) {
		blocks := config.ObjectBlocks(&all)
		if !full {
			fmt.Fprintf(w, "%s is valid for apply: %s\n", o.files[0], word.Count(len(blocks), "object"))
			return
		}
		for _, b := range blocks {
			fmt.Fprint(c.out, b.Text)
		}
	})
}

// looksApplicable reports whether a file has an owner line, and whether apply could read it.
func looksApplicable(file string) (owned, valid bool) {
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() { // a pipe cannot be read again
		return false, false
	}
	t, err := usertext.Nodefile.ReadFile(file)
	if err != nil {
		return false, false
	}
	data := t.Bytes
	if objects, err := config.ParseObjects(file, bytes.NewReader(data), config.Env{}); err == nil {
		return objects.Owner != "", true
	}
	return regexp.MustCompile(`(?m)^owner[ \t]`).Match(data), false
}
