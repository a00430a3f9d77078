package config

import (
	"errors"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"nodenet/spec"
	"nodenet/spec/word"
)

// ObjectFile is a file for `nodectl apply`.
type ObjectFile struct {
	Owner string // of its `owner` line; empty: it has none
	// ImportDirs are the directories in which imports with a wildcard looked for files. They may not exist.
	ImportDirs []string
	spec.Objects
}

// ParseObjects reads a file for `nodectl apply`. Its errors are those of Parse, and what Parse takes with a notice.
func ParseObjects(file string, r io.Reader, env Env) (*ObjectFile, error) {
	p := newParser(file, env)
	p.keywords = append(ObjectWords(), "owner")
	blocks, err := p.blocks(r)
	if err != nil {
		return nil, err
	}
	var f ObjectFile
	for _, b := range blocks {
		first := b.keys[0]
		switch i := slices.Index(p.keywords, first); {
		case first == "owner":
			p.owner(b, &f)
		case i >= 0:
			objectKinds[i].read(p, b, &f.Objects)
		case slices.Contains(reserved, first) || strings.ContainsAny(first, ".:"):
			p.faults.add(b.pos, b.name(), "belongs to one node, write it in the Nodefile there")
		default:
			p.faults.add(b.pos, b.name(), "unknown block%s", word.Meant(first, p.keywords))
		}
	}
	if err := errors.Join(p.faults.join(), p.notices.join()); err != nil {
		return nil, err
	}
	for _, pattern := range p.patterns {
		f.ImportDirs = append(f.ImportDirs, filepath.Dir(pattern[:strings.IndexAny(pattern, "*?[")]))
	}
	return &f, nil
}

func (p *parser) owner(b block, f *ObjectFile) {
	settings[ObjectFile](p, "owner", nil, b.body, nil)
	if p.hasKeys(b, &blockKind{word: "owner", keys: "NAME"}) &&
		p.once(b.pos, "owner", "owner", "already at %s, a file and its imports have one") {
		f.Owner = p.label(b, "owner", "name", b.keys[1])
	}
}

// ObjectBlock is an object as a file has it.
type ObjectBlock struct {
	Kind string // its first word
	Name string
	Text string // equal objects have equal texts
}

// ObjectBlocks returns the blocks of objects, kind by kind. The records of a name are one block of several lines.
func ObjectBlocks(o *spec.Objects) (all []ObjectBlock) {
	for _, k := range objectKinds {
		all = append(all, k.blocksIn(o)...)
	}
	return all
}

// Readable returns why a block would not be read as the same object, or nil. Commands take values that a file
// cannot hold, such as {$NAME} in a header, and earlier releases stored mistakes that are refused today.
func (b ObjectBlock) Readable() error {
	env := Env{LookupEnv: func(string) (string, bool) { return "", false }, Hostname: "host", FS: noFiles{}}
	f, err := ParseObjects("", strings.NewReader(b.Text), env)
	if e, ok := errors.AsType[*Error](err); ok {
		return errors.New(e.Text)
	}
	if err == nil && !slices.Equal(ObjectBlocks(&f.Objects), []ObjectBlock{b}) {
		return errors.New("a value has no form in a file")
	}
	return err
}

// noFiles is an FS from which nothing can be imported.
type noFiles struct{}

func (noFiles) ReadFile(string) ([]byte, error) { return nil, errors.ErrUnsupported }

func (noFiles) Glob(string) ([]string, error) { return nil, errors.ErrUnsupported }
