package blocklist

import (
	"bufio"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strings"

	"nodenet/dns/namelist"
	"nodenet/internal/base/atomicfile"
)

// A saved copy is one line with its header in JSON, and then the text of the list. The file's name is
// LIST.ACTION.HASH, and its modification time is that of the last check.

// failureSuffix names the file beside a copy that has the error of the last attempt.
const failureSuffix = "-failed"

type header struct {
	version
	Source string `json:"source"` // the hash of where the text is from
	// Sum is the CRC-32 of the text, in eight digits. Earlier releases wrote none.
	Sum string `json:"sum,omitempty"`
}

func sumText(sum hash.Hash32) string { return fmt.Sprintf("%08x", sum.Sum32()) }

// version has the validators of a conditional request (RFC 9110 section 8.8).
type version struct {
	ETag     string `json:"etag,omitempty"` // of a file: its stamp
	Modified string `json:"modified,omitempty"`
}

func (s *subscription) sourceHash() string {
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(s.source)))
}

func (s *subscription) action() string {
	if s.allow {
		return "allow"
	}
	return "block"
}

// inherit takes over the copy from before a change of the list's source or action. After a change of both, that copy
// would do the opposite of what it was meant for.
func (s *subscription) inherit() {
	dir, hash := filepath.Dir(s.path), s.sourceHash()
	files, _ := os.ReadDir(dir) // restore reports the error
	for _, f := range files {
		rest, ok := strings.CutPrefix(f.Name(), s.name+".")
		action, from, _ := strings.Cut(rest, ".")
		if ok && len(from) == len(hash) && (action == s.action() || from == hash) {
			_ = os.Rename(filepath.Join(dir, f.Name()), s.path) // otherwise the list waits for its download
		}
	}
}

// saveFailure keeps a stale list stale over a restart.
func (s *subscription) saveFailure() {
	switch {
	case s.path == "":
	case s.err == nil:
		os.Remove(s.path + failureSuffix)
	default:
		_ = os.WriteFile(s.path+failureSuffix, []byte(s.err.Error()), 0o600) // otherwise the next refresh finds it
	}
}

// restore loads the saved copy.
func (s *subscription) restore() error {
	if s.path == "" {
		return nil
	}
	drafts, _ := filepath.Glob(s.path + ".*") // after a crash
	for _, d := range drafts {
		os.Remove(d)
	}
	if _, err := os.Stat(s.path); err != nil {
		s.inherit()
	}
	f, err := os.Open(s.path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	in := bufio.NewReader(f)
	var h header
	head, err := in.ReadBytes('\n')
	if err = cmp.Or(err, json.Unmarshal(head, &h)); err != nil {
		return err
	}
	sum := crc32.NewIEEE()
	t, err := namelist.Read(io.TeeReader(in, sum), s.format())
	if err != nil {
		return err
	}
	if h.Sum != "" && h.Sum != sumText(sum) {
		return errors.New("it does not match its checksum")
	}
	// Without a version, a copy that cannot be verified is replaced at its next check.
	if s.own = h.Source == s.sourceHash(); s.own && h.Sum != "" {
		s.version = h.version
	}
	if text, err := os.ReadFile(s.path + failureSuffix); err == nil {
		s.err = errors.New(cmp.Or(string(text), "its last update failed"))
	}
	s.use(t, info.ModTime())
	return nil
}

// draft is the next saved copy. It keeps its error until commit, so that a list can be used on a full disk.
type draft struct {
	path   string
	file   *os.File // nil: nothing is saved
	err    error
	header header
	sum    hash.Hash32
}

func newDraft(path string, h header) *draft {
	d := &draft{path: path, header: h, sum: crc32.NewIEEE()}
	if path != "" {
		dir, name := filepath.Split(path)
		if d.err = os.MkdirAll(dir, 0o700); d.err == nil {
			d.file, d.err = os.CreateTemp(dir, name+".*")
		}
		if d.err == nil {
			d.err = d.writeHeader()
		}
	}
	return d
}

// writeHeader writes the first line, whose length does not depend on the sum.
func (d *draft) writeHeader() error {
	d.header.Sum = sumText(d.sum)
	if _, err := d.file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	return json.NewEncoder(d.file).Encode(d.header)
}

func (d *draft) Write(b []byte) (int, error) {
	if d.file != nil && d.err == nil {
		d.sum.Write(b)
		_, d.err = d.file.Write(b)
	}
	return len(b), nil
}

func (d *draft) commit() error {
	if d.file == nil || d.err != nil {
		return d.err
	}
	if err := cmp.Or(d.writeHeader(), d.file.Sync()); err != nil {
		return err
	}
	return cmp.Or(os.Rename(d.file.Name(), d.path), atomicfile.SyncDir(filepath.Dir(d.path)))
}

func (d *draft) discard() {
	if d.file != nil {
		d.file.Close()
		os.Remove(d.file.Name())
	}
}

// cause strips the operation and its path or URL from an error.
func cause(err error) error { return cmp.Or(errors.Unwrap(err), err) }
