package apply

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"maps"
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

// The kinds of objects are the first words of their blocks.
const (
	kindNetwork = "network"
	kindReserve = "reserve"
	kindService = "service"
	kindIngress = "ingress"
	kindPolicy  = "policy"
	kindName    = "name"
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
}

func storedIn(sn *state.Snapshot) *stored {
	s := &stored{written: map[ref]state.HLC{}, unreadable: map[ref]bool{}}
	for _, n := range collect[state.ClusterNetwork](s, sn) {
		if n.Source == spec.FromCommand { // container runtimes make theirs themselves
			s.Networks = append(s.Networks, spec.Network(n))
		}
	}
	s.Reservations = collect[spec.Reservation](s, sn)
	s.Services = collect[spec.Service](s, sn)
	s.Ingress = collect[spec.IngressRoute](s, sn)
	s.Policies = collect[spec.Policy](s, sn)
	s.Names = collect[spec.Name](s, sn)
	backends := backendsIn(sn)
	for i := range s.Services {
		x := &s.Services[i]
		x.Explicit = slices.Concat(x.Explicit, backends[x.Key()])
	}
	return s
}

// collect returns the valid values of the cluster's records of type T.
func collect[T any](s *stored, sn *state.Snapshot) (list []T) {
	for rec, v := range state.Claims[T](sn) {
		switch r := refTo(rec.ID.Object()); {
		case rec.ID.Class != state.Cluster:
		case rec.Invalid() != nil:
			s.unreadable[r] = true
		default:
			s.written[r] = max(s.written[r], rec.Version.HLC)
			list = append(list, *v)
		}
	}
	return list
}

// backendsIn returns the backends that commands added, by the key of their service.
func backendsIn(sn *state.Snapshot) map[string][]spec.Backend {
	backends := map[string][]spec.Backend{}
	for rec, b := range state.All[state.Backend](sn) {
		service, _ := state.SplitBackendKey(rec.ID.Key)
		x := b.Backend
		x.Workload = spec.Workload{} // of this cluster at this time
		backends[service] = append(backends[service], x)
	}
	return backends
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

// Export returns what commands have stored for the whole cluster.
func (a *Applier) Export(ctx context.Context) (*api.Export, error) {
	if err := a.WaitDeclared(ctx); err != nil { // or the tables may be empty still
		return nil, err
	}
	sn := a.Store.Snapshot()
	s := storedIn(sn)
	out := &api.Export{Objects: s.Objects}
	omit := func(what string, names []string) {
		if slices.Sort(names); len(names) > 0 {
			out.Omitted = append(out.Omitted, what+": "+word.List(slices.Compact(names), maxListed))
		}
	}
	var unreadable, devices, admins, published []string
	for r := range s.unreadable {
		unreadable = append(unreadable, r.String())
	}
	for rec := range state.All[state.Device](sn) {
		devices = append(devices, rec.ID.Key)
	}
	for _, x := range state.All[state.Admin](sn) {
		admins = append(admins, x.Namespace+"/"+x.Service)
	}
	for rec, p := range state.All[spec.Publish](sn) {
		if node := sn.View().NodeByID(rec.ID.Owner); node != nil && p.Source == spec.FromCommand {
			published = append(published, p.Key()+" on "+node.Name)
		}
	}
	backends := backendsIn(sn)
	for i := range s.Services {
		delete(backends, s.Services[i].Key())
	}
	omit("what this node cannot read, see `nodectl status`", unreadable)
	omit("backends added to services of Nodefiles or labels", slices.Collect(maps.Keys(backends)))
	omit("weights and drains in services", admins)
	omit("published ports", published)
	omit("devices", devices)
	return out, nil
}
