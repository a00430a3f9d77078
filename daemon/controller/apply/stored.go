package apply

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/redact"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// ref names an object.
type ref struct{ kind, name string }

func refOf(b config.ObjectBlock) ref { return ref{b.Kind, b.Name} }

func refTo(o state.Object) ref {
	kind, name, _ := strings.Cut(string(o), " ")
	return ref{kind, name}
}

func (r ref) object() state.Object { return state.Object(r.String()) }

// String is also the key of the object's state.Applied.
func (r ref) String() string { return r.kind + " " + r.name }

// stored is what commands have stored in the tables.
type stored struct {
	spec.Objects
	written    map[ref]state.HLC // of the object's newest record
	unreadable map[ref]bool      // it has an invalid record, perhaps of a newer version
	ofCommand  map[ref]bool      // see controller.Kind.OfCommands
}

func (a *Applier) storedIn(sn *state.Snapshot) *stored {
	s := &stored{written: map[ref]state.HLC{}, unreadable: map[ref]bool{}, ofCommand: map[ref]bool{}}
	for rec := range sn.Declarations() {
		if r := refTo(rec.ID.Object()); rec.Invalid() != nil {
			s.unreadable[r] = true
		} else {
			s.written[r] = max(s.written[r], rec.Version.HLC)
		}
	}
	for _, k := range a.Kinds {
		k.collect(sn, s)
	}
	return s
}

// blocksOf returns the blocks of objects, for comparing and showing. A digest stands for each secret, because the
// output of `diff` ends up in logs.
func blocksOf(o spec.Objects) []config.ObjectBlock {
	return config.ObjectBlocks(new(redact.With(o, digest)))
}

// digestKey keeps the reader of a digest from testing guesses.
var digestKey = sync.OnceValue(rand.Text)

func digest(secret string) string {
	mac := hmac.New(sha256.New, []byte(digestKey()))
	_, _ = mac.Write([]byte(secret)) // never fails
	return fmt.Sprintf("(hidden-%.6x)", mac.Sum(nil))
}

// textsOf returns the texts of blocks by object.
func textsOf(blocks []config.ObjectBlock) map[ref]string {
	texts := make(map[ref]string, len(blocks))
	for _, b := range blocks {
		texts[refOf(b)] = b.Text
	}
	return texts
}

// maxListed bounds how many objects a message names.
const maxListed = 5

// Export returns what commands have stored for the whole cluster. For the parameter all, see Kind.Unportable.
func (a *Applier) Export(ctx context.Context, q url.Values) (*api.Export, error) {
	if err := a.WaitDeclared(ctx); err != nil { // or the tables may be empty still
		return nil, err
	}
	sn := a.Store.Snapshot()
	s := a.storedIn(sn)
	out, omitted := &api.Export{Objects: s.Objects}, map[string][]string{}
	omit := func(what, name string) { omitted[what] = append(omitted[what], name) }
	for r := range s.unreadable {
		omit("what this node cannot read, see `nodectl status`", r.String())
	}
	marks := marksIn(sn, s)
	for _, k := range a.Kinds {
		k.omitted(sn, omit)
		if q.Get("all") != "true" {
			k.keepPortable(&out.Objects, marks, omit)
		}
	}
	for what, names := range omitted {
		slices.Sort(names)
		out.Omitted = append(out.Omitted, what+": "+word.List(slices.Compact(names), maxListed))
	}
	slices.Sort(out.Omitted)
	return out, nil
}
