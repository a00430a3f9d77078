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
	"time"
	"weak"

	"nodenet/config/usertext"
	"nodenet/internal/base/filestamp"
	"nodenet/internal/base/reconcile"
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
	// ParseIncluding takes the place of Parse for a text that names further files. It reads them with
	// Stamps.Read, so that a change of any of them counts.
	ParseIncluding func(text []byte, stamps Stamps) (*T, error)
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
	stamps  Stamps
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
	for reconcile.Sleep(ctx, f.Every) {
		f.Refresh()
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

// Refresh reads the file if it, or a file that it includes, has changed. It is called by one
// goroutine at a time.
func (f *File[T]) Refresh() {
	if f.stamps.current() {
		return
	}
	now, stamps, notice, err := load(f)
	if f.Optional && f.Now() == nil && errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err != nil {
		f.note(err)
		f.stamps = nil // an error may end without a change of the file
		return
	}
	f.note(AsNotice(notice))
	f.stamps = stamps
	if old := f.content.Swap(now); f.Changed != nil {
		f.Changed(old, now)
	}
}

func (f *File[T]) note(err error) {
	f.env.Note("file "+strings.TrimSpace(f.Path+" "+f.Variant), err,
		"correct the file; until then its last good content is used")
}

// Forget ends the problem that the status shows, for a file that is not needed any more.
func (f *File[T]) Forget() { f.note(nil) }

// Files are the contents that directives of one server use, so that each file is
// parsed once for all of them. The zero value is ready.
type Files struct{ known sync.Map } // fileKey → *parsed[T]

type fileKey[T any] struct{ path, variant string }

// parsed is what became of a file. The content is gone when no directive uses it.
type parsed[T any] struct {
	sync.Mutex        // held while the file is read: others wait for the result
	stamps     Stamps // immutable
	content    weak.Pointer[T]
	notice     error
	err        error
}

func load[T any](f *File[T]) (content *T, stamps Stamps, notice, err error) {
	v, _ := f.env.Files.known.LoadOrStore(fileKey[T]{f.Path, f.Variant}, new(parsed[T]))
	p := v.(*parsed[T])
	p.Lock()
	defer p.Unlock()
	if p.stamps.current() {
		if c := p.content.Value(); c != nil || p.err != nil {
			return c, p.stamps, p.notice, p.err
		}
	}
	p.stamps, p.err = nil, nil
	stamps = make(Stamps)
	data, err := stamps.Read(f.Kind, f.Path)
	if err != nil {
		return nil, nil, nil, err
	}
	content, notice, err = f.decode(data, stamps)
	p.stamps, p.content, p.notice, p.err = stamps, weak.Make(content), notice, err
	return content, stamps, notice, err
}

// decode makes the content of the file's bytes. The notice is about lines that are skipped or in doubt.
func (f *File[T]) decode(data []byte, stamps Stamps) (content *T, notice, err error) {
	text, err := f.Kind.Decode(data)
	if err != nil {
		return nil, nil, err
	}
	if f.ParseIncluding != nil {
		content, err = f.ParseIncluding(text.Bytes, stamps)
	} else {
		content, err = f.Parse(text.Bytes)
	}
	if err != nil {
		return nil, nil, text.Flaws.Explain(err)
	}
	if f.Skipped != nil {
		notice = f.Skipped(content)
	}
	return content, cmp.Or(notice, text.Flaws.Err()), nil
}

// Stamps are those of the files that a content was made of, by path.
type Stamps map[string]filestamp.Stamp

// Read returns the bytes of a file and notes its stamp. The stamp is taken first, so that a change during the read
// is found later.
func (s Stamps) Read(kind usertext.Kind, path string) ([]byte, error) {
	if _, again := s[path]; !again {
		s[path] = filestamp.Of(path)
	}
	data, err := kind.RawFile(path)
	if err != nil {
		s[path] = filestamp.Stamp{} // the error may end without a change of the file
	}
	return data, err
}

// current reports whether all files were read and have not changed since.
func (s Stamps) current() bool {
	for path, stamp := range s {
		if stamp == (filestamp.Stamp{}) || stamp != filestamp.Of(path) {
			return false
		}
	}
	return len(s) > 0
}
