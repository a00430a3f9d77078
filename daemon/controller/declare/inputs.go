package declare

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"nodenet/config"
	"nodenet/internal/base/filestamp"
)

// Inputs are what the result of loading a Nodefile depends on. Checking them costs a stat(2) for each file, whereas
// parsing a large Nodefile can double the heap. They do not change after Load, so they are safe for concurrent use.
//
// Variables are no input, because only a restart sets them.
type Inputs struct {
	env func() config.Env

	hostname   string
	files      map[string]filestamp.Stamp // missing ones too
	unreadable bool                       // a read failed, and may succeed without a change of the file
	globs      map[string][]string        // by pattern
	ports      map[string]config.Ports    // by state directory
	ranges     map[string]config.Ranges   // likewise
	checks     []serverCheck
}

// serverCheck is a call of config.Env.CheckServers, whose result may depend on further files.
type serverCheck struct {
	servers []config.Server
	result  string
}

// Load is config.Load that also returns the inputs, even with an error. env returns the current environment, whose FS
// is ignored: the files are those on disk.
func Load(path string, env func() config.Env) (*config.Config, *Inputs, error) {
	in := &Inputs{env: env, files: map[string]filestamp.Stamp{}, globs: map[string][]string{},
		ports: map[string]config.Ports{}, ranges: map[string]config.Ranges{}}
	cfg, err := config.Load(path, in.recording(env()))
	return cfg, in, err
}

// Changed reports whether another Load could have another result.
func (in *Inputs) Changed() bool {
	env := in.env()
	if in.unreadable || env.Hostname != in.hostname {
		return true
	}
	for pattern, names := range in.globs {
		if now, _ := (config.DiskFS{}).Glob(pattern); !slices.Equal(now, names) { // a bad pattern stays bad
			return true
		}
	}
	return anyDiffers(in.files, filestamp.Of) || anyDiffers(in.ports, env.Ports) || anyDiffers(in.ranges, env.Ranges) ||
		slices.ContainsFunc(in.checks, func(c serverCheck) bool {
			return fmt.Sprint(env.CheckServers(c.servers)) != c.result
		})
}

func anyDiffers[T comparable](recorded map[string]T, lookup func(string) T) bool {
	for key, was := range recorded {
		if lookup(key) != was {
			return true
		}
	}
	return false
}

// recording returns an environment that adds each lookup to the inputs.
func (in *Inputs) recording(env config.Env) config.Env {
	in.hostname = env.Hostname
	env.FS = recordingFS{in}
	env.Ports = recordInto(in.ports, env.Ports)
	env.Ranges = recordInto(in.ranges, env.Ranges)
	if check := env.CheckServers; check != nil {
		env.CheckServers = func(servers []config.Server) error {
			err := check(servers)
			in.checks = append(in.checks, serverCheck{servers, fmt.Sprint(err)})
			return err
		}
	}
	return env
}

// recordInto wraps a lookup, which may be nil.
func recordInto[T any](recorded map[string]T, lookup func(string) T) func(string) T {
	if lookup == nil {
		return nil
	}
	return func(key string) T {
		if _, known := recorded[key]; !known {
			recorded[key] = lookup(key)
		}
		return recorded[key]
	}
}

// recordingFS is config.DiskFS that adds each file and pattern to the inputs.
type recordingFS struct{ in *Inputs }

func (f recordingFS) ReadFile(name string) ([]byte, error) {
	if _, known := f.in.files[name]; !known { // the first stamp also reveals a write between two reads
		f.in.files[name] = filestamp.Of(name)
	}
	data, err := config.DiskFS{}.ReadFile(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.in.unreadable = true
	}
	return data, err
}

func (f recordingFS) Glob(pattern string) ([]string, error) {
	names, err := config.DiskFS{}.Glob(pattern)
	f.in.globs[pattern] = slices.Clone(names) // the parser sorts them
	return names, err
}
