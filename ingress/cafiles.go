package ingress

import (
	"fmt"
	"os"

	"nodenet/config/usertext/pemfile"
	"nodenet/internal/base/filestamp"
	"nodenet/spec"
)

// caFiles are the files of backend_ca, by path. A plan has their certificates, since the process that serves may not
// read them.
type caFiles map[string]caFile

type caFile struct {
	stamp filestamp.Stamp
	certs [][]byte // in DER; those of an earlier version if this one has none
	err   error
}

const mostCABytes = 1 << 20

// read returns the file as it is now. Labels can name any path, so only certificates are taken from it, and nothing is
// opened that could block, such as a pipe or a file in /proc.
func (f caFile) read(path string) caFile {
	was := f.stamp
	info, err := os.Stat(path)
	f.stamp = filestamp.From(info)
	switch {
	case err != nil:
		f.err = fmt.Errorf("%w: every node needs the file", err)
	case f.stamp == was:
	case !info.Mode().IsRegular() || info.Size() == 0 || info.Size() > mostCABytes:
		f.err = fmt.Errorf("%s: not a file with certificates in PEM, of at most 1 MiB", path)
	default:
		certs, err := pemfile.LoadCertificates(path)
		f.err = err
		if err == nil {
			f.certs = certs
		}
	}
	return f
}

// CheckCAFile returns the fault that the status would show for the file of a route's backend_ca, or nil.
func CheckCAFile(r *spec.IngressRoute) error {
	if r.BackendCA == "" {
		return nil
	}
	if err := (caFile{}).read(r.BackendCA).err; err != nil {
		return fmt.Errorf("backend_ca: %w", err)
	}
	return nil
}

// stale reports whether a file has changed since it was read.
func (c caFiles) stale() bool {
	for path, f := range c {
		if filestamp.Of(path) != f.stamp { // a missing file has a stamp too
			return true
		}
	}
	return false
}
