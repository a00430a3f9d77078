package config

import (
	"cmp"
	"slices"

	"nodenet/spec"
)

// Kind describes how files have one kind of object. controller.Kind adds its operations.
type Kind[T any] struct {
	Word string // the first one of its block
	In   func(*spec.Objects) *[]T
	Name func(*T) string // unique within the kind

	keys     string // as in blockKind
	settings []spec.Setting[T]
	parse    func(*parser, block) *T // nil after a fault
	print    func(*printer, *T)
	// sort orders the lists of a copy, so that equal objects have equal texts; nil: there are none.
	sort func(*T)
	// part names a value, if all those with one Name are one object; nil: each value is one.
	part func(*T) string
	// validate and clash find what the cluster would refuse although it parses; see CheckObjects. Each may be nil.
	validate func(T) error
	clash    func(a, b *T) string
}

// objectKind is a Kind of any type.
type objectKind interface {
	word() string
	read(*parser, block, *spec.Objects)
	blocksIn(*spec.Objects) []ObjectBlock
	check(*spec.Objects) error
}

// ObjectWords returns the first words of the blocks of all kinds.
func ObjectWords() (words []string) {
	for _, k := range objectKinds {
		words = append(words, k.word())
	}
	return words
}

func (k *Kind[T]) word() string { return k.Word }

func (k *Kind[T]) read(p *parser, b block, o *spec.Objects) {
	if p.hasKeys(b, &blockKind{word: k.Word, keys: k.keys, directives: names(k.settings)}) {
		k.readInto(p, b, k.In(o))
	}
}

func (k *Kind[T]) readInto(p *parser, b block, list *[]T) {
	if x := k.parse(p, b); x != nil {
		*list = append(*list, *x)
	}
}

// inNodefile returns the kind's row of blockKinds.
func (k *Kind[T]) inNodefile(in func(*Config) *[]T) blockKind {
	return blockKind{k.Word, k.keys, names(k.settings),
		func(p *parser, b block) { k.readInto(p, b, in(&p.cfg)) },
		func(c *Config, w *printer) {
			for _, x := range *in(c) {
				k.print(w, &x)
			}
		}}
}

// Title names an object among those of all kinds: "service web.shop".
func (k *Kind[T]) Title(x *T) string { return k.Word + " " + k.Name(x) }

// Text returns an object as a file has it.
func (k *Kind[T]) Text(x T) string {
	if k.sort != nil {
		k.sort(&x)
	}
	var w printer
	k.print(&w, &x)
	return w.b.String()
}

func (k *Kind[T]) blocksIn(o *spec.Objects) (all []ObjectBlock) {
	list := *k.In(o)
	if k.part != nil {
		list = slices.SortedFunc(slices.Values(list), func(a, b T) int { return cmp.Compare(k.part(&a), k.part(&b)) })
	}
	for _, x := range list {
		if last := len(all) - 1; k.part != nil && last >= 0 && all[last].Name == k.Name(&x) {
			all[last].Text += k.Text(x)
		} else {
			all = append(all, ObjectBlock{k.Word, k.Name(&x), k.Text(x)})
		}
	}
	return all
}
