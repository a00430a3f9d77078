package robustness

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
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

// vaultPolicy denies the datagrams that sendDenied sends throughout.
const vaultPolicy = "policy vault {\nselect app=vault\ningress {\nport 7000/tcp\n}\n}\n"

// entrustVault makes the victim's Nodefile the only place of vaultPolicy. Once the victim is no member, its result
// finds the kept policy, and stores it by a command again.
func (r round) entrustVault() (undo func()) {
	if r.release != "" { // its nodes keep no protections
		return func() {}
	}
	node := r.Lab.Node(r.victim)
	file := filepath.Join(node.Dir, "Nodefile")
	plain, err := os.ReadFile(file)
	r.must(err)
	r.must(os.WriteFile(file, slices.Concat(plain, []byte(vaultPolicy)), 0o600))
	r.must(unix.Kill(node.Proc.PID, unix.SIGHUP))
	r.eventually(patience, func() error {
		list, err := r.run(r.victim, patience, "nodectl policy ls", "")
		if err == nil && !strings.Contains(list, "nodefile") {
			err = errors.New("the policy of the Nodefile is not in force")
		}
		return err
	})
	r.converge()
	r.nodectl(r.victim, "policy rm vault --wait all")
	return func() {
		r.must(os.WriteFile(file, plain, 0o600))
		r.nodectl(r.other, "policy show vault")
		r.perform(conditions{}, operation{node: r.other, cmdline: "nodectl policy add -f -", stdin: vaultPolicy})
	}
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
	return d.op(o.name+flags, w).unless(portTaken + "|" + missing + "|source is for external clients")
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
