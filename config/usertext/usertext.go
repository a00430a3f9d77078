// Package usertext reads the text files and values that users supply. It reads UTF-8, and UTF-16 with a byte-order
// mark, with any line ends. docs/reference/files.md lists the files and the rules.
package usertext

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"os"

	"golang.org/x/text/encoding"
)

// Kind is a kind of file: its size limit, and enough of its syntax to tell words from comments and quoted text.
type Kind struct {
	Name  string // in messages, after "a"
	Limit int64  // bytes

	comment string // each of these characters begins a comment, up to the end of the line
	quotes  quoting

	imported bool              // read by a command that takes --encoding, so invalid bytes refuse the file
	encoding encoding.Encoding // of a file without a byte-order mark; nil: UTF-8
}

// In returns the kind for files that are in e unless a byte-order mark says otherwise. nil stands for UTF-8.
func (k Kind) In(e encoding.Encoding) Kind {
	k.encoding = e
	return k
}

// quoting says where a " begins text that is kept as it is.
type quoting int

const (
	noQuotes   quoting = iota
	wordQuotes         // at the start of a word
	anyQuotes          // anywhere, unless a backslash is before it
	allQuoted          // the whole file is such text, and a " is not special
)

const (
	kiB = 1 << 10
	miB = 1 << 20
)

// The kinds of files.
var (
	Nodefile   = Kind{Name: "Nodefile", Limit: 1 * miB, comment: "#", quotes: wordQuotes}
	Hosts      = Kind{Name: "hosts file", Limit: 256 * miB, comment: "#"}
	Blocklist  = Kind{Name: "blocklist", Limit: 256 * miB, comment: "#"}
	Zone       = Kind{Name: "zone file", Limit: 256 * miB, comment: ";", quotes: anyQuotes}
	Weights    = Kind{Name: "file of weights", Limit: 16 * miB, comment: "#"}
	ResolvConf = Kind{Name: "resolv.conf", Limit: 1 * miB, comment: "#;"}
	PEM        = Kind{Name: "PEM file", Limit: 16 * miB}
	JSON       = Kind{Name: "JSON file", Limit: 1 * miB, quotes: anyQuotes}
	Settings   = Kind{Name: "file of settings", Limit: 1 * miB, comment: "#", quotes: anyQuotes} // TOML, units, sysctls
	Leases     = Kind{Name: "file of a DHCP server", Limit: 64 * miB, comment: "#", quotes: anyQuotes, imported: true}
	Sheet      = Kind{Name: "CSV file", Limit: 8 * miB, quotes: allQuoted, imported: true} // its cells are free text
	Secret     = Kind{Name: "secret", Limit: 64 * kiB}
	TSIGKeys   = Kind{Name: "key file", Limit: 1 * miB, comment: "#"}
	Token      = Kind{Name: "token", Limit: 64 * kiB}
	Passphrase = Kind{Name: "passphrase file", Limit: 64 * kiB, quotes: allQuoted}
	Snapshot   = Kind{Name: "snapshot", Limit: 1024 * miB} // binary: for RawFile only
)

// Text is the content of a file as a plain editor on Linux would have saved it. Lines end in LF and keep their
// numbers. Outside of quotes, Unicode spaces are plain ones and invisible characters are gone.
type Text struct {
	Bytes []byte
	// Flaws are lines whose meaning is in doubt. Bytes has their characters unchanged. The caller refuses the file
	// or, where earlier releases used such a file, uses it and shows the flaws.
	Flaws Flaws
}

// Strict returns the bytes of a text, or its flaws as an error. Its arguments are the results of Read or ReadFile.
func Strict(t Text, err error) ([]byte, error) {
	if err == nil {
		err = t.Flaws.Err()
	}
	if err != nil {
		return nil, err
	}
	return t.Bytes, nil
}

// Refusal is the error for a file that is too long, or not text that can be decoded.
type Refusal string

func (r Refusal) Error() string { return string(r) }

// ReadFile reads a file. Errors are *fs.PathError.
func (k Kind) ReadFile(path string) (Text, error) {
	data, err := k.RawFile(path)
	if err != nil {
		return Text{}, err
	}
	t, err := k.Decode(data)
	return t, named(path, err)
}

// Read reads all of r.
func (k Kind) Read(r io.Reader) (Text, error) {
	data, err := k.Raw(r)
	if err != nil {
		return Text{}, err
	}
	return k.Decode(data)
}

// RawFile returns the bytes of a file unchanged, for a caller that decodes them later or writes them back.
// Errors are *fs.PathError.
func (k Kind) RawFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var size int64
	if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
		size = info.Size()
	}
	data, err := k.read(f, size)
	return data, named(path, err)
}

// Raw is RawFile for all of r.
func (k Kind) Raw(r io.Reader) ([]byte, error) { return k.read(r, 0) }

// read reads up to the limit. size is the expected one, or 0.
func (k Kind) read(r io.Reader, size int64) ([]byte, error) {
	if err := k.fits(size); err != nil {
		return nil, err
	}
	b := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
	n, err := b.ReadFrom(io.LimitReader(r, k.Limit+1))
	if err == nil {
		err = k.fits(n)
	}
	if err != nil {
		return nil, err
	}
	return b.Bytes(), nil
}

func (k Kind) fits(size int64) error {
	if size > k.Limit {
		return Refusal(fmt.Sprintf("longer than %d bytes, the limit for a %s", k.Limit, k.Name))
	}
	return nil
}

func named(path string, err error) error {
	if _, has := err.(*fs.PathError); has || err == nil {
		return err
	}
	return &fs.PathError{Op: "read", Path: path, Err: err}
}
