package config

import (
	"cmp"
	"errors"
	"io"
	"maps"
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

// objectLine is a kind of block that a Nodefile has in another form, or not at all. There `name` is a DNS zone.
type objectLine struct {
	keys  string // as in blockKind
	parse func(*parser, block, *ObjectFile)
}

var objectLines = map[string]objectLine{
	"owner":   {"NAME", (*parser).owner},
	"network": {"NAME [RANGE] [RANGE6]", (*parser).clusterNetwork},
	"reserve": {"[NETWORK/]ADDRESS MACHINE [HOSTNAME]", (*parser).reserve},
	"name":    {"NAME [TYPE] TARGET", (*parser).name},
}

// sharedBlocks are the same in both kinds of file.
var sharedBlocks = []string{"service", "ingress", "policy"}

// ParseObjects reads a file for `nodectl apply`. Its errors are those of Parse, and what Parse takes with a notice.
func ParseObjects(file string, r io.Reader, env Env) (*ObjectFile, error) {
	p := newParser(file, env)
	p.keywords = slices.Sorted(maps.Keys(objectLines))
	blocks, err := p.blocks(r)
	if err != nil {
		return nil, err
	}
	var f ObjectFile
	for _, b := range blocks {
		first := b.keys[0]
		switch line, own := objectLines[first]; {
		case own:
			least, most := (&spec.Setting[any]{Args: line.keys}).Arity()
			if n := len(b.keys) - 1; n < least || n > most {
				p.faults.add(b.pos, b.name(), "%s after %s, write `%[2]s %s`", word.Count(n, "word"), first, line.keys)
				continue
			}
			line.parse(p, b, &f)
		case slices.Contains(sharedBlocks, first):
			p.block(b)
		case slices.Contains(reserved, first) || strings.ContainsAny(first, ".:"):
			p.faults.add(b.pos, b.name(), "belongs to one node, write it in the Nodefile there")
		default:
			p.faults.add(b.pos, b.name(), "unknown block%s", word.Meant(first, slices.Concat(p.keywords, sharedBlocks)))
		}
	}
	if err := errors.Join(p.faults.join(), p.notices.join()); err != nil {
		return nil, err
	}
	f.Services, f.Ingress, f.Policies = p.cfg.Services, p.cfg.Ingress, p.cfg.Policies
	for _, pattern := range p.patterns {
		f.ImportDirs = append(f.ImportDirs, filepath.Dir(pattern[:strings.IndexAny(pattern, "*?[")]))
	}
	return &f, nil
}

func (p *parser) owner(b block, f *ObjectFile) {
	settings[ObjectFile](p, "owner", nil, b.body, nil)
	if p.once(b.pos, "owner", "owner", "already at %s, a file and its imports have one") {
		f.Owner = p.label(b, "owner", "name", b.keys[1])
	}
}

// clusterNetwork reads a network as `network add` does: the cluster completes and checks it.
func (p *parser) clusterNetwork(b block, f *ObjectFile) {
	n, title := spec.Network{Name: b.keys[1]}, b.name()
	if !p.once(b.pos, title, title, "a network of this name is at %s, rename one") {
		return
	}
	ranges := append(slices.Clone(b.keys[2:]), "", "")
	n.Prefix, n.Prefix6 = p.rangesOf(b, title, ranges[0], ranges[1])
	settings(p, title, &n, b.body, spec.NetworkSettings)
	f.Networks = append(f.Networks, n)
}

func (p *parser) reserve(b block, f *ObjectFile) {
	settings[spec.Reservation](p, b.name(), nil, b.body, nil)
	network, addr, named := strings.Cut(b.keys[1], "/")
	if !named {
		network, addr = "", network
	}
	r, err := spec.ReadReservation(network, append([]string{addr}, b.keys[2:]...))
	if err = cmp.Or(err, r.Typo()); err != nil {
		p.faults.add(b.pos, b.name(), "%v", err)
	} else if p.once(b.pos, b.name(), b.name(), "already at %s, keep one") {
		f.Reservations = append(f.Reservations, r)
	}
}

func (p *parser) name(b block, f *ObjectFile) {
	settings[spec.Name](p, b.name(), nil, b.body, nil)
	last := len(b.keys) - 1
	n, err := spec.ParseName(b.keys[1], strings.Join(b.keys[2:last], ""), b.keys[last])
	if err = cmp.Or(n.Typo(), err); err != nil {
		p.faults.add(b.pos, b.name(), "%v", err)
	} else if p.once(b.pos, b.name(), "name "+n.Key(), "this record is already at %s, keep one") {
		f.Names = append(f.Names, n)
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
	add := func(kind, name string, write func(*printer)) {
		var w printer
		write(&w)
		all = append(all, ObjectBlock{kind, name, w.b.String()})
	}
	for _, n := range o.Networks {
		add("network", n.Name, func(w *printer) { w.network(&n) })
	}
	for _, r := range o.Reservations {
		args := append([]string{r.Key()}, r.Args()[1:]...)
		add("reserve", r.Key(), func(w *printer) { w.line(Directive{Name: "reserve", Args: args}) })
	}
	for _, s := range o.Services {
		s.Explicit = slices.SortedFunc(slices.Values(s.Explicit), func(a, b spec.Backend) int {
			return cmp.Or(a.Addr.Compare(b.Addr), cmp.Compare(a.Port, b.Port))
		})
		add("service", s.FullName(), func(w *printer) { w.service(&s) })
	}
	for _, r := range o.Ingress {
		add("ingress", r.Key(), func(w *printer) { w.ingress(&r) })
	}
	for _, p := range o.Policies {
		add("policy", p.FullName(), func(w *printer) { w.policy(&p) })
	}
	records := map[string][]spec.Name{}
	for _, n := range o.Names {
		records[n.Name] = append(records[n.Name], n)
	}
	for _, name := range slices.Sorted(maps.Keys(records)) {
		slices.SortFunc(records[name], func(a, b spec.Name) int { return strings.Compare(a.Key(), b.Key()) })
		add("name", name, func(w *printer) {
			for _, n := range records[name] {
				w.line(Directive{Name: "name", Args: []string{n.Name, n.Type, n.Target}})
			}
		})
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
