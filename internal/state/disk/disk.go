// Package disk keeps a store's records in a bbolt file: the durable side of
// package state.
//
//	records   key: kind NUL class owner NUL key    value: CBOR of state.Record
//	heads     key: owner                            value: CBOR of state.Head
//	meta      key: "format"                         value: state.Format in decimal
//	          key: "seal"                           value: see seal
//
// A batch is one bbolt transaction, synced before Commit returns. A second file can follow it: see DB.KeepCopy.
package disk

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"runtime/debug"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	bolt "go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"nodenet/internal/base/atomicfile"
	"nodenet/internal/state"
)

var (
	bucketRecords = []byte("records")
	bucketHeads   = []byte("heads")
	bucketMeta    = []byte("meta")
	keyFormat     = []byte("format")
	keySeal       = []byte("seal")
)

// DB is an open state file. It implements state.Log.
type DB struct {
	bolt    *bolt.DB
	path    string
	log     *slog.Logger
	format  atomic.Int64
	copyErr atomic.Pointer[error]

	mu   sync.Mutex
	sum  uint64  // see seal
	copy *copier // nil: none is kept
}

// ErrLocked means that another process has the file open.
var ErrLocked = errors.New("state file is in use by another process")

// Damaged is the error for a file whose content is not what was written.
type Damaged struct {
	Path   string
	Reason string
}

func (e *Damaged) Error() string { return e.Path + " is damaged: " + e.Reason }

// lockWait is how long Open waits for another process to close the file.
const lockWait = 2 * time.Second

// Open opens or creates the file. It changes none that is Damaged, has a newer format, or that the system refuses to
// open. An intact one is not written to either, so it opens on a full disk. The logger may be nil.
func Open(path string, logger *slog.Logger) (*DB, error) {
	d := &DB{path: path, log: cmp.Or(logger, slog.New(slog.DiscardHandler))}
	complete, err := d.verify()
	if err == nil {
		d.bolt, err = bolt.Open(path, 0o600, &bolt.Options{Timeout: lockWait})
	}
	if errors.Is(err, berrors.ErrTimeout) {
		err = ErrLocked
	}
	if _, damaged := errors.AsType[*Damaged](err); damaged {
		return nil, err
	}
	if _, newer := errors.AsType[*state.NewerFormat](err); newer {
		return nil, err
	}
	if err == nil && !complete {
		if err = d.bolt.Update(createBuckets); err != nil {
			err = errors.Join(err, d.bolt.Close())
		}
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	return d, nil
}

func createBuckets(tx *bolt.Tx) error {
	_, err1 := tx.CreateBucketIfNotExists(bucketRecords)
	_, err2 := tx.CreateBucketIfNotExists(bucketHeads)
	return errors.Join(err1, err2)
}

// verify checks the whole file, takes its format and sum, and reports whether both buckets are there.
func (d *DB) verify() (complete bool, err error) {
	f, err := os.Open(d.path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer f.Close()
	switch _, err := f.ReadAt(make([]byte, 1), 0); {
	case errors.Is(err, io.EOF):
		return false, &Damaged{d.path, "it is empty"}
	case errors.Is(err, syscall.EIO):
		return false, &Damaged{d.path, err.Error()}
	case err != nil:
		return false, err
	}
	// bbolt maps the file: a damaged one makes it panic, a truncated one fault.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = &Damaged{d.path, fmt.Sprint(r)}
		}
	}()
	b, err := bolt.Open(d.path, 0, &bolt.Options{Timeout: lockWait, ReadOnly: true}) // it reads only the meta pages
	if _, refused := errors.AsType[syscall.Errno](err); refused || errors.Is(err, berrors.ErrTimeout) {
		return false, err
	}
	if err != nil {
		return false, &Damaged{d.path, err.Error()}
	}
	defer b.Close()
	info, err := f.Stat()
	if err != nil {
		return false, err
	}
	if err = checkPages(f, info.Size(), b.Info().PageSize); err == nil {
		err = b.View(func(tx *bolt.Tx) error {
			complete = tx.Bucket(bucketRecords) != nil && tx.Bucket(bucketHeads) != nil
			return d.verifyContent(tx)
		})
	}
	switch {
	case err != nil:
		return false, &Damaged{d.path, err.Error()}
	case d.Format() > state.Format:
		return false, &state.NewerFormat{What: d.path, Format: d.Format()}
	}
	return complete, nil
}

func (d *DB) verifyContent(tx *bolt.Tx) error {
	if meta := tx.Bucket(bucketMeta); meta != nil {
		format, err := strconv.Atoi(string(meta.Get(keyFormat)))
		if err != nil {
			return errors.New("its format is unreadable")
		}
		d.format.Store(int64(format))
	}
	s, err := sealOf(tx)
	sealed := s != seal{} && s.txid == uint64(tx.ID())
	switch {
	case sealed && s.format != uint64(d.Format()):
		return errors.New("its format does not match its checksum")
	case d.Format() > state.Format:
		return nil
	case err != nil:
		return err
	case tx.ID() > 1 && tx.Bucket(bucketRecords) == nil: // the first write creates it
		return errors.New("its records are missing")
	}
	d.sum = eachEntry(tx, func(entry) {})
	if sealed && s.sum != d.sum {
		return errors.New("its content does not match its checksum")
	}
	return nil
}

// Format returns the format that the file names. It is 0 in files of releases 91ffd3da and 36ac6160,
// until the first Commit.
func (d *DB) Format() int { return int(d.format.Load()) }

// Path returns the name of the file.
func (d *DB) Path() string { return d.path }

// CopyTo writes a copy of the file, which is complete or absent after a crash.
func (d *DB) CopyTo(path string) error {
	var b bytes.Buffer
	if err := d.bolt.View(func(tx *bolt.Tx) error { _, err := tx.WriteTo(&b); return err }); err != nil {
		return fmt.Errorf("copy %s: %w", d.path, err)
	}
	return atomicfile.Write(path, b.Bytes(), 0o600)
}

// Close brings the copy up to date, and releases the file.
func (d *DB) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if c := d.copy; c != nil {
		if c.file != nil {
			d.noteCopy(d.writeCopy(synced))
		}
		c.stopTimer()
		c.close()
		d.copy = nil
	}
	return d.bolt.Close()
}

// Load returns all records and the heads kept beside them, signatures included. A record that
// cannot be decoded is reported in the error; the others are returned.
func (d *DB) Load() ([]state.Record, []state.Head, error) {
	var recs []state.Record
	var heads []state.Head
	var bad []error
	err := d.bolt.View(func(tx *bolt.Tx) error {
		bad = append(load(tx.Bucket(bucketRecords), &recs), load(tx.Bucket(bucketHeads), &heads)...)
		return nil
	})
	return recs, heads, errors.Join(append(bad, err)...)
}

// load appends the values of a bucket to a list.
func load[T any](b *bolt.Bucket, to *[]T) (bad []error) {
	_ = b.ForEach(func(k, v []byte) error {
		var x T
		if err := state.Decode(v, &x); err != nil {
			bad = append(bad, fmt.Errorf("%T %q: %w", x, k, err))
			return nil
		}
		*to = append(*to, x)
		return nil
	})
	return bad
}

// Commit implements state.Log.
func (d *DB) Commit(records []state.Record, heads []state.Head, remove []state.ID) error {
	changes, err := entriesOf(records, heads, remove)
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		err = d.write(changes, state.Format)
	}
	if err == nil && d.copy != nil {
		u := delayed
		for i := range records {
			u = max(u, urgencyOf(records[i].ID, d.copy.Self))
		}
		for _, id := range remove { // a whole set replaces another without tombstones
			u = max(u, urgencyOf(id, d.copy.Self))
		}
		err = d.copyChanges(changes, u)
	}
	// Errors of the operating system name the file already.
	var p *os.PathError
	if err == nil || errors.As(err, &p) && p.Path == d.path {
		return err
	}
	return fmt.Errorf("write %s: %w", d.path, err)
}

func entriesOf(records []state.Record, heads []state.Head, remove []state.ID) ([]entry, error) {
	list := make([]entry, 0, len(records)+len(heads)+len(remove))
	for i := range records {
		value, err := state.Encode(&records[i])
		if err != nil {
			return nil, err
		}
		list = append(list, entry{Key: records[i].ID.Bytes(), Value: value})
	}
	for i := range heads {
		e := entry{Head: true, Key: []byte(heads[i].Owner)}
		if !heads[i].Empty() {
			var err error
			if e.Value, err = state.Encode(&heads[i]); err != nil {
				return nil, err
			}
		}
		list = append(list, e)
	}
	for _, id := range remove {
		list = append(list, entry{Key: id.Bytes()})
	}
	return list, nil
}

// write applies changes in one transaction, and seals the file.
func (d *DB) write(changes []entry, format int) error {
	sum := d.sum
	err := d.bolt.Update(func(tx *bolt.Tx) error {
		// A commit whose last sync failed may be in the file all the same.
		if s, err := sealOf(tx); err == nil && s.txid == uint64(tx.ID()-1) {
			sum = s.sum
		}
		records, heads := tx.Bucket(bucketRecords), tx.Bucket(bucketHeads)
		for _, e := range changes {
			bucket := records
			if e.Head {
				bucket = heads
			}
			sum += e.checksum() - entry{Key: e.Key, Value: bucket.Get(e.Key)}.checksum()
			var err error
			if e.Value == nil {
				err = bucket.Delete(e.Key)
			} else {
				err = bucket.Put(e.Key, e.Value)
			}
			if err != nil {
				return err
			}
		}
		meta, err := tx.CreateBucketIfNotExists(bucketMeta)
		if err != nil {
			return err
		}
		return errors.Join(meta.Put(keyFormat, []byte(strconv.Itoa(format))),
			meta.Put(keySeal, seal{txid: uint64(tx.ID()), format: uint64(format), sum: sum}.encode()))
	})
	if err == nil {
		d.sum = sum
		d.format.Store(int64(format))
	}
	return err
}
