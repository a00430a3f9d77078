package state

// damp takes the backends on dead nodes out of a service that has others, and those on flapping nodes unless they are
// more than half of its capacity. A backend that may go away again is better than none, or than an overloaded one.
func (v *View) damp(sv *ServiceView) {
	unsteady := func(b *BackendOf) *NodeView {
		if n := v.NodeByID(b.Node); b.Ready && n != nil && (n.Flapping() || n.Verdict.Standing == LastResort) && !n.Self {
			return n
		}
		return nil
	}
	steady := 0
	flapping := 0
	for i := range sv.Backends {
		switch b := &sv.Backends[i]; {
		case !b.Ready:
		case unsteady(b) == nil:
			steady += b.Capacity()
		case unsteady(b).Flapping():
			flapping += b.Capacity()
		}
	}
	for i := range sv.Backends {
		b := &sv.Backends[i]
		switch n := unsteady(b); {
		case n == nil || steady+flapping == 0:
		case n.Verdict.Standing == LastResort:
			b.Ready = false
			b.Why = n.Name + " " + n.Verdict.Reason
		case flapping <= steady:
			b.Ready = false
			b.Suspected = true
			b.Why = n.Name + " " + n.Verdict.Reason
		}
	}
}

// Capacity is the backend's part of its service's capacity: its weight once it has started.
func (b *BackendOf) Capacity() int {
	if b.Declared > 0 {
		return int(b.Declared)
	}
	return max(1, int(b.Weight))
}
