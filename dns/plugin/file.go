package plugin

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"weak"

	"nodenet/internal/base/usertext"
)

// File is a file whose content a directive uses as a T. It is read in the
// background, and again when it has changed. While it cannot be read or parsed,
// the content stays as it was and the server's status shows the fault. Set the
// exported fields before Attach.
type File[T any] struct {
	Path  string
	Kind  usertext.Kind
	Every time.Duration // between two looks at the file; 0: it is read once
	// Parse makes the content, which is immutable from then on. It may keep and
	// change the text.
	Parse func(text []byte) (*T, error)
	// Skipped returns what Parse left out of a content or has doubts about, or nil. It may be nil itself.
	Skipped func(*T) error
	// Variant distinguishes directives that parse the same file into the same type in
	// different ways.
	Variant string
	// Optional files may be missing from the start: that is no fault.
	Optional bool
	// Changed is called after the content was replaced, unless it is nil. The first
	// time, old is nil.
	Changed func(old, now *T)

	env     Env
	stamp   Stamp
	content atomic.Pointer[T]
	begun   time.Time
	read    chan struct{} // closed after the first attempt
}

// firstRead bounds the wait of questions for the first content.
const firstRead = 5 * time.Second

// Attach begins to read the file.
func (f *File[T]) Attach(e Env) {
	f.env, f.begun, f.read = e, time.Now(), make(chan struct{})
	go func() {
		defer close(f.read)
		f.Refresh()
	}()
}

// Check implements Checker. A File without a path has no faults.
func (f *File[T]) Check(e Env) {
	if f.env = e; f.Path != "" && !IsPipe(f.Path) {
		f.Refresh()
	}
}

// IsPipe reports a file that a check must leave alone, because it would wait for the text and take it from the server.
func IsPipe(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&fs.ModeNamedPipe != 0
}

// Run looks at the file until ctx ends.
func (f *File[T]) Run(ctx context.Context) {
	select {
	case <-ctx.Done():
		return
	case <-f.read:
	}
	if f.Every <= 0 {
		return
	}
	t := time.NewTicker(f.Every)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			f.Refresh()
		}
	}
}

// Now returns the content; nil: there is none, or not yet.
func (f *File[T]) Now() *T { return f.content.Load() }

// Wait is Now once the file was read for the first time, or that takes too long.
func (f *File[T]) Wait(ctx context.Context) *T {
	if c := f.content.Load(); c != nil {
		return c
	}
	ctx, cancel := context.WithDeadline(ctx, f.begun.Add(firstRead))
	defer cancel()
	select {
	case <-f.read:
	case <-ctx.Done():
	}
	return f.content.Load()
}

// Reading reports whether the first content may still come.
func (f *File[T]) Reading() bool {
	select {
	case <-f.read:
		return false
	default:
		return true
	}
}

// Refresh reads the file if it is another one than before. It is called by one
// goroutine at a time.
func (f *File[T]) Refresh() {
	stamp := StampOf(f.Path)
	if stamp == f.stamp && stamp != (Stamp{}) {
		return
	}
	now, notice, err := load(f, stamp)
	if f.Optional && f.Now() == nil && errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err != nil {
		f.note(err)
		f.stamp = Stamp{} // an error may end without a change of the file
		return
	}
	f.note(AsNotice(notice))
	f.stamp = stamp
	if old := f.content.Swap(now); f.Changed != nil {
		f.Changed(old, now)
	}
}

func (f *File[T]) note(err error) {
	f.env.Note("file "+strings.TrimSpace(f.Path+" "+f.Variant), err,
		"correct the file; until then its last good content counts")
}

// Forget ends the problem that the status shows, for a file that is not needed any more.
func (f *File[T]) Forget() { f.note(nil) }

// Files are the contents that directives of one server use, so that each file is
// parsed once for all of them. The zero value is ready.
type Files struct{ known sync.Map } // fileKey → *parsed[T]

type fileKey[T any] struct{ path, variant string }

// parsed is what became of a file. The content is gone when no directive uses it.
type parsed[T any] struct {
	sync.Mutex // held while the file is read: others wait for the result
	stamp      Stamp
	content    weak.Pointer[T]
	notice     error
	err        error
}

func load[T any](f *File[T], stamp Stamp) (content *T, notice, err error) {
	v, _ := f.env.Files.known.LoadOrStore(fileKey[T]{f.Path, f.Variant}, new(parsed[T]))
	p := v.(*parsed[T])
	p.Lock()
	defer p.Unlock()
	if stamp == p.stamp && stamp != (Stamp{}) {
		if c := p.content.Value(); c != nil || p.err != nil {
			return c, p.notice, p.err
		}
	}
	p.stamp, p.err = Stamp{}, nil
	data, err := f.Kind.RawFile(f.Path)
	if err != nil {
		return nil, nil, err
	}
	content, notice, err = f.decode(data)
	p.stamp, p.content, p.notice, p.err = stamp, weak.Make(content), notice, err
	return content, notice, err
}

// decode makes the content of the file's bytes. The notice is about lines that are skipped or in doubt.
func (f *File[T]) decode(data []byte) (content *T, notice, err error) {
	text, err := f.Kind.Decode(data)
	if err != nil {
		return nil, nil, err
	}
	if content, err = f.Parse(text.Bytes); err != nil {
		return nil, nil, text.Flaws.Explain(err)
	}
	if f.Skipped != nil {
		notice = f.Skipped(content)
	}
	return content, cmp.Or(notice, text.Flaws.Err()), nil
}

// Stamp tells one content of a file from another. The zero value is that of a
// file that is not there.
type Stamp struct {
	inode  uint64
	size   int64
	mtime  time.Time
	change syscall.Timespec // also of the owner and the mode
}

// StampOf looks at a file.
func StampOf(file string) Stamp {
	info, err := os.Stat(file)
	if err != nil {
		return Stamp{}
	}
	s := Stamp{size: info.Size(), mtime: info.ModTime()}
	if sys, ok := info.Sys().(*syscall.Stat_t); ok {
		s.inode, s.change = sys.Ino, sys.Ctim
	}
	return s
}
