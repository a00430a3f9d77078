package state

import "nodenet/spec"

// protectionsOf returns those of a declaration.
func protectionsOf(r *Record) []string {
	switch x := r.val.(type) {
	case *spec.Service:
		return spec.Protections(x, spec.ServiceSettings)
	case *spec.IngressRoute:
		return spec.Protections(x, spec.IngressSettings)
	case *spec.Policy:
		return x.Protections()
	}
	return nil
}

// byOperator reports whether a declaration is from a Nodefile, a file or a command.
func byOperator(r *Record) bool { return r.ID.Class != Mirrored && !byLabels(r) }

// protectedFirst reorders some declarations of one key. The first yields to a later one that has all its protections
// and more, so a node that joins or restarts opens nothing.
func protectedFirst(list []*Record, among func(*Record) bool) {
	if len(list) < 2 {
		return
	}
	first, best := -1, -1
	var most []string
	for i, r := range list {
		if !among(r) {
			continue
		}
		if first < 0 {
			first = i
		}
		if names := protectionsOf(r); best < 0 || spec.Exceeds(names, most) {
			best = i
			most = names
		}
	}
	if best != first {
		winner := list[best]
		copy(list[first+1:], list[first:best])
		list[first] = winner
	}
}
