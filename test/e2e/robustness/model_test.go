package robustness

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// object is something that commands write, such as {"service", "s1.default"}.
type object struct{ kind, name string }

func (o object) String() string { return o.kind + " " + o.name }

// value is the sorted lines of an object. An object without lines does not exist.
type value []string

func lines(l ...string) value { return slices.Compact(slices.Sorted(slices.Values(l))) }

func (v value) String() string { return "{" + strings.Join(v, "; ") + "}" }

// after returns the rest of each line that has a prefix.
func (v value) after(prefix string) (rests []string) {
	for _, line := range v {
		if rest, ok := strings.CutPrefix(line, prefix); ok {
			rests = append(rests, rest)
		}
	}
	return rests
}

// contents is all objects that exist.
type contents map[object]value

func (c contents) add(o object, line string) { c[o] = lines(append(c[o], line)...) }

func (c contents) sorted() []object {
	return slices.SortedFunc(maps.Keys(c), func(a, b object) int { return strings.Compare(a.String(), b.String()) })
}

// write is what one command did to one object.
type write struct {
	object
	value value
	line  string // if set, only this line changes: it is added if value has it, and else removed
	edits bool   // with line: the other lines are written too, as its node has them
	opens bool   // it asks for the loss of protections

	node    int
	step    int  // writes of one step run at the same time
	unknown bool // it failed or was interrupted, so it may take effect at any time, or never
	cutOff  bool // its node was partitioned from all nodes whose writes lack this mark
}

func put(o object, l ...string) write     { return write{object: o, value: lines(l...)} }
func remove(o object) write               { return write{object: o, opens: true} }
func addLine(o object, l string) write    { return write{object: o, line: l, value: value{l}} }
func removeLine(o object, l string) write { return write{object: o, line: l} }

// model has the contents on which all nodes last agreed, and the writes since then. The nodes of a lab share one
// clock, so the write of a later step is the later write.
type model struct {
	agreed contents
	writes []write
}

// violation is a failed check. The history is shortened to the commands that mention its subject.
type violation struct{ subject, text string }

func (v violation) Error() string { return v.text }

func violated(subject, format string, args ...any) error {
	return violation{subject, fmt.Sprintf(format, args...)}
}

// check reports an object that the writes do not explain. conflicts is the text of all nodes' conflicts.
func (m *model) check(got contents, conflicts string) error {
	all, writes := contents{}, map[object][]write{}
	maps.Copy(all, m.agreed)
	maps.Copy(all, got)
	for _, w := range m.writes {
		all[w.object], writes[w.object] = nil, append(writes[w.object], w)
	}
	for _, o := range all.sorted() {
		name := strings.TrimSuffix(o.name, ".default")
		if line := lapsed(o, m.agreed[o], got[o], writes[o]); line != "" {
			return violated(name, "%s has lost `%s`, and no operation asked for that", o, line)
		}
		if why := m.judge(m.agreed[o], got[o], writes[o], strings.Contains(conflicts, name)); why != "" {
			return violated(name, "%s was %s and is %s: %s", o, m.agreed[o], got[o], why)
		}
	}
	return nil
}

const (
	lost       = "an acknowledged write is lost"
	merged     = "nobody wrote this value"
	unreported = "both sides of a partition wrote it, and no node shows a conflict"
)

// judge returns why an object cannot have changed from was to got, or "" if it can.
func (m *model) judge(was, got value, writes []write, reported bool) string {
	whole, partial := []write{{value: was}}, map[string][]write{}
	for _, w := range withEditsResolved(was, writes) {
		if w.line == "" {
			whole = append(whole, w)
		} else {
			partial[w.line] = append(partial[w.line], w)
		}
	}
	explains := func(w write) bool { return w.explains(got, partial, reported) }
	switch {
	case slices.ContainsFunc(latest(whole), explains):
	case len(partial) > 0 || slices.ContainsFunc(whole, explains):
		return lost
	default:
		return merged
	}
	// A further write may settle a conflict, so only that of exactly two must still be listed.
	if len(writes) == 2 && len(partial) == 0 && !reported && slices.Contains(fileKinds, writes[0].kind) {
		a, b := writes[0], writes[1]
		known := !a.unknown && !b.unknown && !a.edits && !b.edits
		if a.cutOff != b.cutOff && known && !slices.Equal(a.value, b.value) {
			return unreported
		}
	}
	return ""
}

func (w write) has(line string) bool { return slices.Contains(w.value, line) }

// latest returns the writes that no acknowledged write is known to follow.
func latest(writes []write) []write {
	return slices.DeleteFunc(slices.Clone(writes), func(w write) bool {
		return !w.unknown && slices.ContainsFunc(writes, func(z write) bool { return !z.unknown && z.step > w.step })
	})
}

// explains reports whether got can result from w, a write of the whole object, and the writes of single lines.
func (w write) explains(got value, partial map[string][]write, reported bool) bool {
	for _, line := range slices.Concat(got, w.value, slices.Collect(maps.Keys(partial))) {
		possible := latest(append([]write{w}, partial[line]...))
		for _, p := range partial[line] {
			switch {
			case w.edits && p.step <= w.step: // w keeps the line, if it has seen it
				possible = append(possible, p)
			case w.step == 0 || p.node == w.node:
			case p.step < w.step: // w may not have seen the line
				possible = append(possible, p)
			case reported: // p changed a version that lost
				possible = append(possible, w)
			}
		}
		if !slices.ContainsFunc(possible, func(p write) bool { return p.has(line) == slices.Contains(got, line) }) {
			return false
		}
	}
	return true
}
