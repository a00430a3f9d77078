package config

import (
	"os"
	"path/filepath"

	"nodenet/config/usertext"
)

// Env is the part of the machine that a Nodefile can refer to. The zero value is the
// running process: its environment, its host name and its files. Tests fill it.
type Env struct {
	// LookupEnv resolves {$NAME} and {%NAME%}. nil: os.LookupEnv.
	LookupEnv func(string) (string, bool)
	// Hostname is the default of the node's name, and of {$HOSTNAME} where the
	// environment lacks it. "": os.Hostname.
	Hostname string
	// CheckServers checks the DNS server blocks, whose directives package dns
	// defines. Its errors join those of the Nodefile. nil: no check.
	CheckServers func([]Server) error
	// ServerTypos finds typing mistakes in valid server blocks. They join Config.Notices. nil: no search.
	ServerTypos func([]Server) []Error
	// FS reads the files that import names. nil: the disk.
	FS FS
	// Ports returns those of the cluster in a state directory. nil: the default ones.
	Ports func(stateDir string) Ports
	// Ranges is the same for address ranges.
	Ranges func(stateDir string) Ranges
}

// FS is the part of a file system that import needs. Names are paths as
// filepath.Join makes them, absolute or relative to the working directory.
type FS interface {
	ReadFile(name string) ([]byte, error)
	Glob(pattern string) ([]string, error)
}

// DiskFS is the FS of the running process.
type DiskFS struct{}

// ReadFile implements FS.
func (DiskFS) ReadFile(name string) ([]byte, error) { return usertext.Nodefile.RawFile(name) }

// Glob implements FS.
func (DiskFS) Glob(pattern string) ([]string, error) { return filepath.Glob(pattern) }

// filled returns e with every nil field but those for servers and ports replaced by the process's own.
func (e Env) filled() Env {
	if e.LookupEnv == nil {
		e.LookupEnv = os.LookupEnv
	}
	if e.Hostname == "" {
		// Without a host name the Nodefile must name the node: see checkNode.
		e.Hostname, _ = os.Hostname()
	}
	if e.FS == nil {
		e.FS = DiskFS{}
	}
	return e
}

// lookup is LookupEnv with the host name standing in for a missing HOSTNAME,
// which shells set but service managers do not.
func (e Env) lookup(name string) (string, bool) {
	if v, ok := e.LookupEnv(name); ok {
		return v, true
	}
	if name == "HOSTNAME" && e.Hostname != "" {
		return e.Hostname, true
	}
	return "", false
}
