package state

import (
	"slices"

	"nodenet/spec"
)

// Isolation is what limits an endpoint's connections in one direction. The zero value is nothing.
//
// Stored policies add up. The label's policy never adds to them, nor they to it: a connection needs both. Otherwise a
// label, which may come with an image, could lift an operator's default deny.
type Isolation struct {
	Unknown bool           // it admits nobody until its labels arrive
	Label   *spec.Policy   // of its LabelAllowFrom; nil: it has none
	Stored  []*spec.Policy // that select it
	Awaited []*spec.Policy // that may select it once its labels arrive; they allow nothing so far
}

// IsolationBy returns the endpoint's isolation by some policies of a view. View.IsolationOf takes all.
func (e *Endpoint) IsolationBy(policies []*spec.Policy, d spec.Direction) (is Isolation) {
	if e.IsClosedPod() || d == spec.Ingress && e.labelsAwaited() {
		return Isolation{Unknown: true}
	}
	for _, p := range policies {
		if _, isolates := p.Rules(d); !isolates {
			continue
		}
		selects := p.Selects(e.Namespace, e.Labels)
		switch {
		case p.Source == spec.FromLabel && selects:
			is.Label = p
		case p.Source == spec.FromLabel:
		case selects:
			is.Stored = append(is.Stored, p)
		case e.MayBeSelected(p):
			is.Awaited = append(is.Awaited, p)
		}
	}
	return is
}

// ByStored reports whether a connection needs a rule of Stored.
func (is *Isolation) ByStored() bool { return len(is.Stored)+len(is.Awaited) > 0 }

// Any reports whether anything is limited.
func (is *Isolation) Any() bool { return is.Unknown || is.Label != nil || is.ByStored() }

// LabelAllows reports whether the label, if there is one, allows a connection.
func (is *Isolation) LabelAllows(f *PolicyFlow) bool {
	return is.Label == nil || f.AllowedBy(is.Label, spec.Ingress) >= 0
}

// StoredAllow reports whether the stored policies, if any isolate the endpoint, allow a connection.
func (is *Isolation) StoredAllow(f *PolicyFlow, d spec.Direction) bool {
	return !is.ByStored() || slices.ContainsFunc(is.Stored, func(p *spec.Policy) bool { return f.AllowedBy(p, d) >= 0 })
}
