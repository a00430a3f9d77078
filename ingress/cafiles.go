package ingress

import (
	"fmt"
	"os"

	"nodenet/config/usertext/pemfile"
	"nodenet/spec"
)

// caFiles are the files of backend_ca, by path. A plan has their certificates, since the process that serves may not
// read them.
type caFiles map[string]caFile

type caFile struct {
	stamp fileStamp
	certs [][]byte // in DER; those of an earlier version if this one has none
	err   error
}

// fileStamp differs for each version of a file. It is zero for a missing one.
type fileStamp struct {
	changed, size int64
	mode          os.FileMode
}

func stampOf(path string) (fileStamp, error) {
	st, err := os.Stat(path)
	if err != nil {
		return fileStamp{}, fmt.Errorf("%w: every node needs the file", err)
	}
	return fileStamp{st.ModTime().UnixNano(), st.Size(), st.Mode()}, nil
}

const mostCABytes = 1 << 20

// read returns the file as it is now. Labels can name any path, so only certificates are taken from it, and nothing is
// opened that could block, such as a pipe or a file in /proc.
func (f caFile) read(path string) caFile {
	was := f.stamp
	stamp, err := stampOf(path)
	f.stamp = stamp
	switch {
	case err != nil:
		f.err = err
	case stamp == was:
	case !f.stamp.mode.IsRegular() || f.stamp.size == 0 || f.stamp.size > mostCABytes:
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
		if stamp, _ := stampOf(path); stamp != f.stamp { // a missing file has a stamp too
			return true
		}
	}
	return false
}
