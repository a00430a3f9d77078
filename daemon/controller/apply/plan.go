package apply

import (
	"cmp"
	"errors"
	"slices"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
)

// plan is one request on one snapshot.
type plan struct {
	*Applier
	q         api.ApplyRequest
	draft     *state.Draft
	rehearsal bool     // the draft will not be written
	made      []string // networks that the founder has made for this request

	before, after *stored
	old           []config.ObjectBlock // of before, without the networks that were made
	oldText       map[ref]string
	marks         map[ref]mark
	wanted        map[ref]bool
	pruned        map[ref]bool
	written       spec.Objects // services, routes and policies of the request that differ from the stored ones
	changes       []api.ObjectChange
	unchanged     int
	warnings      []string
}

// run fills the draft. Within each kind it prunes first, so that a new object can take the place of an old one.
// Objects that are stored as the request has them are left alone: a backend keeps its workload, and an export is
// accepted even if today's rules would refuse a part of it.
func (p *plan) run() error {
	if p.q.Owner == "" && (p.q.Prune || p.q.Adopt) {
		return api.Invalid("prune and adopt need an owner: add a line `owner NAME` to the file")
	}
	sn := p.draft.Snapshot()
	p.before = storedIn(sn)
	p.old = slices.DeleteFunc(blocksOf(p.before.Objects), func(b config.ObjectBlock) bool {
		return b.Kind == kindNetwork && slices.Contains(p.made, b.Name)
	})
	p.oldText, p.marks = textsOf(p.old), marksIn(sn, p.before)
	p.wanted, p.pruned = map[ref]bool{}, map[ref]bool{}
	for _, step := range []func() error{
		p.networks, p.reservations, p.services, p.routes, p.policies, p.names, p.checkPruned, p.compare,
	} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// ops returns the write of a plan that has run. Unless all members are current, it covers the unchanged objects too:
// another node may have changed or removed them.
func (p *plan) ops(current bool) []state.Op {
	ops := slices.Clone(p.draft.Ops())
	for _, c := range p.changes {
		ops = append(ops, state.Whole(ref{c.Kind, c.Name}.object()))
	}
	if !current {
		for r := range p.wanted {
			ops = append(ops, state.Whole(r.object()))
		}
	} else {
		ops = append(ops, p.abandoned()...)
	}
	return ops
}

// want notes the objects of one kind that the request has, prunes the others, and returns the names of those that
// differ from the stored ones.
func (p *plan) want(kind string, o spec.Objects, remove removal) (differs map[string]bool, _ error) {
	differs = map[string]bool{}
	for _, b := range blocksOf(o) {
		r := refOf(b)
		if p.wanted[r] {
			return nil, api.Invalid("%s: given twice, keep one", r)
		}
		p.wanted[r], differs[r.name] = true, b.Text != p.oldText[r]
	}
	var gone []string
	for _, b := range p.old {
		if r := refOf(b); p.q.Prune && r.kind == kind && !p.wanted[r] && p.owner(r) == p.q.Owner {
			p.pruned[r], gone = true, append(gone, r.name)
		}
	}
	if len(gone) == 0 {
		return differs, nil
	}
	return differs, p.draft.Do(func(sn *state.Snapshot) ([]state.Op, error) { return remove(sn, gone...) })
}

// removal returns the ops that remove objects of one kind.
type removal func(sn *state.Snapshot, names ...string) ([]state.Op, error)

func oneByOne(remove func(*state.Snapshot, string) ([]state.Op, error)) removal {
	return func(sn *state.Snapshot, names ...string) ([]state.Op, error) {
		return controller.ForEach(names, func(sn *state.Snapshot, name *string) ([]state.Op, error) {
			return remove(sn, *name)
		})(sn)
	}
}

// only returns a copy of a list with the items whose names are in a set.
func only[T any](list []T, set map[string]bool, name func(*T) string) []T {
	return slices.DeleteFunc(slices.Clone(list), func(x T) bool { return !set[name(&x)] })
}

func (p *plan) networks() error {
	list := slices.Clone(p.q.Objects.Networks)
	for i := range list {
		list[i].Reserved = nil // see reservations
	}
	if _, err := p.want(kindNetwork, spec.Objects{Networks: list}, oneByOne(p.Networks.RemoveOps)); err != nil {
		return err
	}
	if len(list) == 0 && len(p.pruned) == 0 {
		return nil
	}
	return p.Networks.Plan(p.draft, list)
}

// newNetworks returns the networks that the draft makes.
func (p *plan) newNetworks() []spec.Network {
	return slices.DeleteFunc(slices.Clone(p.after.Networks), func(n spec.Network) bool {
		_, existed := p.before.written[ref{kindNetwork, n.Name}]
		return existed
	})
}

func (p *plan) reservations() error {
	list := slices.Clone(p.q.Objects.Reservations)
	for _, n := range p.q.Objects.Networks {
		for _, r := range n.Reserved {
			r.Network = n.Name
			list = append(list, r)
		}
	}
	for i := range list {
		if list[i].Network != "" {
			continue
		}
		if _, err := p.Leases.ReserveOps(p.draft.Snapshot(), &list[i]); err != nil { // finds the network
			return err
		}
	}
	differs, err := p.want(kindReserve, spec.Objects{Reservations: list},
		oneByOne(func(_ *state.Snapshot, key string) ([]state.Op, error) { // it may have gone with its network
			return []state.Op{state.Del(state.Cluster, state.KindReservation, key)}, nil
		}))
	if err != nil {
		return err
	}
	return p.draft.Do(controller.ForEach(only(list, differs, (*spec.Reservation).Key), p.Leases.ReserveOps))
}

func (p *plan) services() error {
	list := slices.Clone(p.q.Objects.Services)
	for i := range list {
		list[i].Complete()
	}
	differs, err := p.want(kindService, spec.Objects{Services: list}, p.Services.RemoveOps)
	if err != nil {
		return err
	}
	p.written.Services = only(list, differs, (*spec.Service).FullName)
	err = p.Services.Plan(p.draft, p.written.Services)
	if p.rehearsal && errors.Is(err, ipam.ErrNeedSpace) {
		return nil // the real write asks other nodes for it
	}
	return err
}

func (p *plan) routes() error {
	list := p.q.Objects.Ingress
	differs, err := p.want(kindIngress, spec.Objects{Ingress: list}, oneByOne(p.Routes.RemoveOps))
	if err != nil {
		return err
	}
	p.written.Ingress = only(list, differs, (*spec.IngressRoute).Key)
	return p.draft.Do(controller.ForEach(p.written.Ingress, p.Routes.AddOps))
}

func (p *plan) policies() error {
	list := slices.Clone(p.q.Objects.Policies)
	for i := range list {
		list[i].Namespace = cmp.Or(list[i].Namespace, spec.DefaultNamespace)
	}
	differs, err := p.want(kindPolicy, spec.Objects{Policies: list}, oneByOne(p.Policies.RemoveOps))
	if err != nil {
		return err
	}
	p.written.Policies = only(list, differs, (*spec.Policy).FullName)
	return p.draft.Do(controller.ForEach(p.written.Policies, p.Policies.AddOps))
}

func (p *plan) names() error {
	list := slices.Clone(p.q.Objects.Names)
	for i := range list {
		list[i].Name = spec.PlainName(list[i].Name)
	}
	differs, err := p.want(kindName, spec.Objects{Names: list}, oneByOne(p.Names.RemoveOps))
	if err != nil {
		return err
	}
	list = only(list, differs, func(n *spec.Name) string { return n.Name })
	return p.draft.Do(func(sn *state.Snapshot) ([]state.Op, error) { return p.Names.ReplaceOps(sn, list) })
}

// manyPruned is the number of objects above which the removal of most of a file's objects needs Force.
const manyPruned = 10

// checkPruned refuses to prune by a file that looks empty or cut off.
func (p *plan) checkPruned() error {
	owned := 0
	for r := range p.marks {
		if p.owner(r) == p.q.Owner {
			owned++
		}
	}
	if n := len(p.pruned); !p.q.Force && (n > 0 && len(p.wanted) == 0 || n > manyPruned && 2*n > owned) {
		return api.Invalid("prune would remove %d of the %d objects of %s: if the file is complete, add --force", n,
			owned, p.q.Owner)
	}
	return nil
}
