package apply

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// mark is the state.Applied of an object.
type mark struct {
	state.Applied
	// current: the object exists, and no command has replaced it since.
	current bool
}

func marksIn(sn *state.Snapshot, s *stored) map[ref]mark {
	marks := map[ref]mark{}
	for rec, a := range state.All[state.Applied](sn) {
		r := refTo(rec.ID.Object())
		written, exists := s.written[r]
		marks[r] = mark{*a, exists && !s.unreadable[r] && !s.ofCommand[r] && written <= rec.Version.HLC}
	}
	return marks
}

// owner returns the file to which an object belonged before the request, or "".
func (p *plan) owner(r ref) string {
	if m := p.marks[r]; m.current {
		return m.Owner
	}
	return ""
}

// compare lists the changes of the draft, refuses those to objects of others, and adds the marks.
func (p *plan) compare() error {
	p.after = p.storedIn(p.draft.Snapshot())
	blocks := blocksOf(p.after.Objects)
	var marks []state.Op
	foreign := map[string][]string{} // unchanged objects of the request, by their owner
	p.unchanged = len(p.wanted)
	for _, b := range blocks {
		r := refOf(b)
		if !p.wanted[r] {
			continue
		}
		c := api.ObjectChange{Action: api.ActionChange, Kind: r.kind, Name: r.name, Before: p.oldText[r], After: b.Text}
		owner := p.owner(r)
		switch {
		case c.Before == "":
			c.Action = api.ActionAdd
		case c.Before != c.After && owner != "" && owner != p.q.Owner && !p.q.Adopt && !p.command:
			return api.Errorf(api.CodeExists, "%s belongs to %s: change it there, or take it over with `apply --adopt`",
				r, owner)
		case c.Before != c.After:
		case owner == p.q.Owner:
			continue
		case p.q.Adopt:
			c.Action = api.ActionAdopt
		case owner == "" && p.marks[r].Owner == p.q.Owner: // a command changed it, and the file has caught up
			marks = append(marks, p.markOp(r))
			continue
		default:
			foreign[owner] = append(foreign[owner], r.String())
			continue
		}
		p.unchanged--
		p.changes, marks = append(p.changes, c), append(marks, p.markOp(r))
	}
	now := textsOf(blocks)
	for _, b := range p.old {
		r := refOf(b)
		if now[r] != "" || p.before.ofCommand[r] { // the latter ends with what it refers to
			continue
		}
		if !p.pruned[r] {
			return api.Errorf(api.CodeExists, "%s would be removed with its network: run `nodectl reserve rm %s` and "+
				"remove it from its file, or keep the network", r, r.name)
		}
		p.changes = append(p.changes, api.ObjectChange{Action: api.ActionRemove, Kind: r.kind, Name: r.name, Before: b.Text})
	}
	if p.command { // its records are newer than the marks
		return nil
	}
	p.warnOfForeign(foreign)
	marks = append(marks, p.release(now)...)
	return p.draft.Do(func(*state.Snapshot) ([]state.Op, error) { return marks, nil })
}

// markOp gives an object to the request's owner.
func (p *plan) markOp(r ref) state.Op {
	if p.q.Owner == "" {
		return state.Del(state.Cluster, state.KindApplied, r.String())
	}
	return state.Put(state.Cluster, state.KindApplied, r.String(),
		state.Applied{Owner: p.q.Owner, At: max(spec.TimeOf(p.Now()), p.marks[r].At+1)})
}

// release deletes the owner's marks that have no more use, and warns of its objects that the request lacks.
func (p *plan) release(exist map[ref]string) (ops []state.Op) {
	var left, replaced []string
	for r, m := range p.marks {
		switch {
		case m.Owner != p.q.Owner || p.wanted[r] || p.before.unreadable[r]:
			continue
		case exist[r] != "" && !p.q.Prune:
			if m.current {
				left = append(left, r.String())
			}
			continue
		case exist[r] != "":
			replaced = append(replaced, r.String())
		}
		ops = append(ops, state.Del(state.Cluster, state.KindApplied, r.String()))
	}
	p.warn("no longer in the file, and kept without --prune", left)
	p.warn("not pruned, because a command has changed it since the file created it", replaced)
	return ops
}

// markRest is the age from which the mark of a removed object is deleted. Until then its file can warn of it.
const markRest = 24 * time.Hour

// abandoned deletes the marks of objects that commands have removed, for files that may never be applied again. Only
// requests add marks, so this bounds their number. All members must be current, or one may still have the object.
func (p *plan) abandoned() (ops []state.Op) {
	for r, m := range p.marks {
		if _, exists := p.after.written[r]; !exists && !p.after.unreadable[r] && p.Now().Sub(m.At.Go()) > markRest {
			ops = append(ops, state.Del(state.Cluster, state.KindApplied, r.String()))
		}
	}
	return ops
}

// warnOfForeign names the objects that the request has but does not own.
func (p *plan) warnOfForeign(byOwner map[string][]string) {
	for _, owner := range slices.Sorted(maps.Keys(byOwner)) {
		if owner != "" && p.q.Owner != "" {
			p.warn("created by "+owner+", whose --prune can remove it, unless this file takes it over with --adopt", byOwner[owner])
		} else if p.q.Prune {
			p.warn("created by a command, so this file's --prune will never remove it without --adopt", byOwner[owner])
		}
	}
}

func (p *plan) warn(text string, objects []string) {
	if slices.Sort(objects); len(objects) > 0 {
		p.warnings = append(p.warnings, fmt.Sprintf("%s: %s", word.List(objects, maxListed), text))
	}
}

// answer describes a plan that has run.
func (p *plan) answer() *api.Applied {
	out := &api.Applied{Changes: append([]api.ObjectChange{}, p.changes...), Unchanged: p.unchanged, Warnings: p.warnings}
	for _, l := range p.lapses {
		out.Lapses = append(out.Lapses, l.Lapse)
		out.Warnings = append(out.Warnings, l.Text)
	}
	for _, k := range p.Kinds {
		out.Warnings = append(out.Warnings, k.warnings(p)...)
	}
	out.Warnings = slices.Compact(out.Warnings) // related kinds may have the same
	for _, problem := range p.problems(p.draft.Snapshot()) {
		if p.wanted[refTo(state.Object(problem.Subject))] {
			out.Problems = append(out.Problems, problem)
			out.Warnings = append(out.Warnings, problem.Text+": "+problem.Fix)
		}
	}
	return out
}

// answerWith is answer with the warning of Options.Compare, which may be empty.
func (p *plan) answerWith(warning string) *api.Applied {
	out := p.answer()
	if warning == "" {
		return out
	}
	out.Warnings = append(out.Warnings, warning)
	if p.unchanged > 0 {
		out.Warnings = append(out.Warnings, "without a majority, unchanged objects are not written again: "+
			"changes to them on the other nodes stay in force")
	}
	return out
}
