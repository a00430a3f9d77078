package apply

import (
	"slices"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/spec"
)

// plan is one request on one snapshot.
type plan struct {
	*Applier
	q         api.ApplyRequest
	draft     *state.Draft
	rehearsal bool         // the draft will not be written
	made      []string     // networks that the founder has made for this request
	command   bool         // see Applier.Command
	remove    map[ref]bool // by that command

	first         *state.Snapshot // before the draft
	before, after *stored
	old           []config.ObjectBlock // of before, without the networks that were made
	oldText       map[ref]string
	marks         map[ref]mark
	wanted        map[ref]bool
	pruned        map[ref]bool
	written       spec.Objects // those of the request that differ from the stored ones
	changes       []api.ObjectChange
	lapses        []access.Lapse
	unchanged     int
	warnings      []string
}

// run fills the draft.
// Objects that are stored as the request has them are left alone: a backend keeps its workload, and an export is
// accepted even if today's rules would refuse a part of it.
func (p *plan) run() error {
	if p.q.Owner == "" && (p.q.Prune || p.q.Adopt) {
		return api.Invalid("prune and adopt need an owner: add a line `owner NAME` to the file")
	}
	sn := p.draft.Snapshot()
	p.first, p.before = sn, p.storedIn(sn)
	p.old = slices.DeleteFunc(blocksOf(p.before.Objects), func(b config.ObjectBlock) bool {
		return b.Kind == config.Networks.Word && slices.Contains(p.made, b.Name)
	})
	p.oldText, p.marks = textsOf(p.old), marksIn(sn, p.before)
	p.wanted, p.pruned = map[ref]bool{}, map[ref]bool{}
	p.q.Objects = withReservationsApart(p.q.Objects)
	for _, k := range p.Kinds {
		if err := k.plan(p); err != nil {
			return err
		}
	}
	for _, k := range p.Kinds {
		if err := k.verify(p); err != nil {
			return err
		}
	}
	if err := p.checkPruned(); err != nil {
		return err
	}
	if len(p.draft.Ops()) > 0 {
		p.lapses = access.Lapses(sn.View(), p.draft.Snapshot().View(), sn.View().Services())
	}
	return p.compare()
}

// withReservationsApart moves the reservations in the blocks of networks to the others.
func withReservationsApart(o spec.Objects) spec.Objects {
	o.Networks, o.Reservations = slices.Clone(o.Networks), slices.Clone(o.Reservations)
	for i, n := range o.Networks {
		for _, r := range n.Reserved {
			r.Network = n.Name
			o.Reservations = append(o.Reservations, r)
		}
		o.Networks[i].Reserved = nil
	}
	return o
}

// reach is what a node knows about the objects of the other members.
type reach uint8

const (
	minority reach = iota // most do not respond, and may have newer objects than the file
	majority              // some do not respond, or differ
	current               // all have the same
)

// reachOf reads the result of Options.Compare.
func reachOf(allCurrent bool, warning string) reach {
	switch {
	case warning != "":
		return minority
	case allCurrent:
		return current
	}
	return majority
}

// ops returns the write of a plan that has run. With a majority it covers the unchanged objects too, because another
// node may have changed or removed them. A minority leaves them alone: it would undo what the majority has decided.
func (p *plan) ops(known reach) []state.Op {
	ops := slices.Clone(p.draft.Ops())
	for _, c := range p.changes {
		if c.Action != api.ActionAdopt || known != minority {
			ops = append(ops, state.Whole(ref{c.Kind, c.Name}.object()))
		}
	}
	if len(p.changes) > 0 {
		ops = append(ops, p.draft.Snapshot().PinOps()...)
	}
	if known == majority {
		for r := range p.wanted {
			ops = append(ops, state.Whole(r.object()))
		}
	}
	if known == current {
		ops = append(ops, p.abandoned()...)
	}
	return ops
}

// want notes objects of the request, and returns those that differ from the stored ones.
func (p *plan) want(o spec.Objects) (differs map[ref]bool, _ error) {
	differs = map[ref]bool{}
	for _, b := range blocksOf(o) {
		r := refOf(b)
		if p.wanted[r] {
			return nil, api.Invalid("%s: given twice, keep one", r)
		}
		m, marked := p.marks[r]
		takesOver := p.before.ofCommand[r] && (p.q.Adopt || marked && m.Owner == p.q.Owner)
		p.wanted[r], differs[r] = true, b.Text != p.oldText[r] || takesOver
	}
	return differs, nil
}

// prune notes and returns the owner's objects of a kind that the request lacks.
func (p *plan) prune(kind string) (names []string) {
	for _, b := range p.old {
		if r := refOf(b); r.kind == kind && !p.wanted[r] && (p.remove[r] || p.q.Prune && p.owner(r) == p.q.Owner) {
			p.pruned[r], names = true, append(names, r.name)
		}
	}
	return names
}

// newNetworks returns the networks that the draft makes.
func (p *plan) newNetworks() []spec.Network {
	return slices.DeleteFunc(slices.Clone(p.after.Networks), func(n spec.Network) bool {
		_, existed := p.before.written[ref{config.Networks.Word, n.Name}]
		return existed
	})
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
