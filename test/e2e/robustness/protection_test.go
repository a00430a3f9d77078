package robustness

import (
	"slices"
	"strings"
)

// An allowlist for these clients keeps out all of the lab.
const (
	routeAllowlist   = "client 192.0.2.0/24"
	serviceAllowlist = "source 192.0.2.0/24"
)

// protections are the lines that keep clients out, by the kind of their object.
var protections = map[string][]string{
	"ingress": {routeAllowlist},
	"service": {serviceAllowlist},
	"policy":  {"deny ingress", "deny egress"},
}

const (
	dropAll = " --drop client,source,ingress,egress"
	widens  = `would widen access`
)

// lapsed returns a protection that an object has lost although no write asked for that, or "".
func lapsed(o object, was, got value, writes []write) string {
	if slices.ContainsFunc(writes, func(w write) bool { return w.opens }) {
		return ""
	}
	for _, line := range protections[o.kind] {
		if slices.Contains(was, line) && !slices.Contains(got, line) {
			return line
		}
	}
	return ""
}

// onRelease reports whether the command is that of the last release, which has neither the guard nor `set`.
func (d draw) onRelease() bool { return d.release != "" && d.node == d.size }

// perhaps returns a line half of the time.
func (d draw) perhaps(line string) []string { return pick(d.Rand, nil, []string{line}) }

// guarded completes a command that replaces an object. It names the loss of protections half of the time.
func (d draw) guarded(op operation) operation {
	asks := d.IntN(2) == 0
	if !asks && !d.onRelease() {
		return op.unless(strings.TrimPrefix(op.refusal+"|"+widens, "|"))
	}
	if !d.onRelease() {
		op.cmdline += dropAll
	}
	for i := range op.writes {
		op.writes[i].opens = true
	}
	return op
}

// set adds or removes the allowlist of a route or a service.
func (d draw) set() operation {
	if d.onRelease() {
		return operation{}
	}
	o := d.object(strings.Fields(d.command)[0])
	line := protections[o.kind][0]
	w, flags := addLine(o, line), " --"+line
	if d.IntN(2) == 0 {
		w, flags = removeLine(o, line), " --drop "+strings.Fields(line)[0]
		w.opens = true
	}
	w.edits = true
	return d.op(o.name+flags, w).unless(portTaken + "|" + missing)
}

// withEditsResolved replaces each write of `set` by the whole objects that it may have written: its node may have had
// any earlier value.
func withEditsResolved(was value, writes []write) (all []write) {
	bases := []write{{value: was}}
	for _, w := range writes {
		if w.line == "" {
			bases = append(bases, w)
		}
	}
	for _, w := range writes {
		if !w.edits {
			all = append(all, w)
			continue
		}
		for _, base := range bases {
			if base.step > w.step || base.value == nil {
				continue
			}
			kept := slices.DeleteFunc(slices.Clone(base.value), func(line string) bool { return line == w.line })
			whole := w
			whole.line = ""
			whole.value = lines(append(kept, w.value...)...)
			all = append(all, whole)
		}
	}
	return all
}
