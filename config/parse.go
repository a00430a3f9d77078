package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"nodenet/config/usertext"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Parse reads a Nodefile. file names it in errors and is where relative
// imports start. Missing directives have their defaults. The error joins
// every fault found (each an *Error); the Config is nil then.
func Parse(file string, r io.Reader, env Env) (*Config, error) {
	data, err := usertext.Nodefile.Raw(r)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", file, err)
	}
	p := newParser(file, env)
	cfg, err := p.parse(data)
	if err == nil {
		return cfg, nil
	}
	// Release 36ac6160 dropped every CR. A file that is valid only in that way has to start.
	if p.saved.loneCR != (Pos{}) {
		old := newParser(file, env)
		old.saved.dropCR = true
		first, _, _ := strings.Cut(err.Error(), "\n")
		old.notices.add(p.saved.loneCR, "", "a CR without LF is ignored, because the file is not valid if it ends "+
			"a line (%s): save the file with LF", first)
		if cfg, err := old.parse(data); err == nil {
			return cfg, nil
		}
	}
	return nil, err
}

func (p *parser) parse(data []byte) (*Config, error) {
	blocks, err := p.blocks(bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	p.followCluster(blocks)
	for _, b := range blocks {
		p.block(b)
	}
	return p.finish()
}

// ParsePolicies reads a file that has policy blocks and nothing else. Its
// errors are those of Parse, and what Parse takes with a notice.
func ParsePolicies(file string, r io.Reader, env Env) ([]spec.Policy, error) {
	p := newParser(file, env)
	blocks, err := p.blocks(r)
	if err != nil {
		return nil, err
	}
	for _, b := range blocks {
		if b.keys[0] != "policy" {
			p.faults.add(b.pos, b.name(), "not a policy, write `policy NAME[.NAMESPACE] { … }` only")
			continue
		}
		p.block(b)
	}
	if err := errors.Join(p.faults.join(), p.notices.join()); err != nil {
		return nil, err
	}
	return p.cfg.Policies, nil
}

// Load is Parse of a file. A missing DefaultFile is a valid configuration: a single
// node with the network, service range and DNS server that the constants name. Any
// other missing file is an error.
func Load(path string, env Env) (*Config, error) {
	data, err := env.filled().FS.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && path == DefaultFile:
		return newParser("", env).parse(nil)
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("read %s: no such file, write one or leave the path out to use %s", path, DefaultFile)
	case err != nil:
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return Parse(path, bytes.NewReader(data), env)
}

// parser builds a Config out of blocks.
type parser struct {
	env    Env
	faults faults
	// notices are mistakes that must not keep a node from starting; see Config.Notices.
	notices faults
	saved   saved
	cfg     Config
	text    []byte // of the file, decoded, without its imports
	// keywords begin a block beside the reserved words; see ParseObjects.
	keywords []string
	// By title of the block, and of the directive after it. Of a directive that may be
	// repeated only the lines that could be read count, as in the Config.
	lines map[string][]Pos
	bad   map[string]bool // a line could not be read

	published []Pos // of cfg.Publishes
	taken     map[resource]string
	patterns  []string // of imports
}

func newParser(file string, env Env) *parser {
	return &parser{env: env.filled(), cfg: Config{File: file}, lines: map[string][]Pos{},
		bad: map[string]bool{}, taken: map[resource]string{}}
}

// blocks reads a file and what it imports.
func (p *parser) blocks(r io.Reader) ([]block, error) {
	data, err := usertext.Nodefile.Raw(r)
	if err == nil {
		data, err = p.saved.decode(p.cfg.File, data)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", p.cfg.File, err)
	}
	p.text = data
	x := &expander{env: p.env, faults: &p.faults, saved: &p.saved, snippets: map[string][]token{},
		files: map[string][]token{}, globs: map[string][]string{}}
	p.faults.file(p.cfg.File)
	toks := lex(p.cfg.File, data)
	p.saved.cutWords(data, toks)
	x.expand(toks, []string{p.cfg.File})
	p.patterns = slices.Sorted(maps.Keys(x.globs))
	p.saved.report(&p.notices)
	return (&reader{toks: x.out, faults: &p.faults, keywords: p.keywords}).blocks(), nil
}

func (p *parser) finish() (*Config, error) {
	p.defaults()
	p.check()
	var servers error
	if p.env.CheckServers != nil {
		servers = p.env.CheckServers(slices.DeleteFunc(slices.Clone(p.cfg.Servers), hasUnset))
	}
	if len(p.faults.list) > 0 || servers != nil {
		p.saved.report(&p.faults)
	}
	err := p.faults.join()
	if servers != nil {
		err = errors.Join(err, servers)
	}
	if err != nil {
		return nil, err
	}
	if p.env.ServerTypos != nil {
		for _, e := range p.env.ServerTypos(p.cfg.Servers) {
			p.notices.add(e.Pos, e.Block, "%s", e.Text)
		}
	}
	for _, n := range p.notices.sorted() {
		p.cfg.Notices = append(p.cfg.Notices, n.Error())
	}
	cfg := p.cfg // a pointer into p would keep the places of all lines in memory
	return &cfg, nil
}

// once notes that title appears at pos; false, and a fault, when it has before.
// The fault's format takes the place where.
func (p *parser) once(pos Pos, block, title, format string) bool {
	if old := p.lines[title]; len(old) > 0 {
		p.faults.add(pos, block, format, old[0])
		return false
	}
	p.lines[title] = []Pos{pos}
	return true
}

// misspelt returns the reserved word that a block most likely means though
// its first key is not it. A zone may have any name, so the word alone proves
// nothing: its further keys are no zones, or its directives are that block's.
func misspelt(b block) string {
	meant := word.Nearest(b.keys[0], reserved)
	if meant == "" || strings.ContainsAny(b.keys[0], ".:/") {
		return ""
	}
	for _, k := range b.keys[1:] {
		if strings.Contains(k, "/") || !zoneKey().MatchString(k) {
			return meant
		}
	}
	for _, k := range blockKinds {
		if k.word == meant && slices.ContainsFunc(b.body, func(d Directive) bool {
			return slices.Contains(k.directives, d.Name)
		}) {
			return meant
		}
	}
	return ""
}
