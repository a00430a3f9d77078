package ingress

import (
	"context"
	"reflect"
	"slices"
	"strings"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
)

// An upgrade opens no route. An Ingress that release 0.3.0 stored as closed stays closed until set-up's consent.

// Releases 0.3.0 and 0.4.0 stored that fact only as the beginning of a problem, and a writer of 0.4.0 reads it there.
const (
	textClosedBefore = "is closed, because nodenet does not support its annotation "
	textStaysClosed  = "stays closed, as with nodenet 0.3.0"
)

func ingressProblemsID(key string) state.ID {
	return mirror.ID(state.KindObjectProblems, kubeapi.Ingresses.Kind+" "+key)
}

// isStoredClosed reports whether an Ingress has one of those problems.
func isStoredClosed(sn *state.Snapshot, key string) bool {
	stored, ok := state.Lookup[state.ObjectProblems](sn, ingressProblemsID(key))
	return ok && slices.ContainsFunc(stored.Problems, func(p state.ObjectProblem) bool {
		return strings.HasPrefix(p.Text, textClosedBefore) || strings.HasPrefix(p.Text, textStaysClosed)
	})
}

// StoredClosed returns the keys of the Ingresses that the writer has not opened yet.
func StoredClosed(sn *state.Snapshot) []string {
	return slices.DeleteFunc(mirror.ReportedKeys(sn, kubeapi.Ingresses.Kind), func(key string) bool {
		return !isStoredClosed(sn, key)
	})
}

// Consent lets the writer open those Ingresses. It returns once that is stored.
func Consent(ctx context.Context, store *state.Store) error {
	_, err := store.Write(ctx, func(sn *state.Snapshot) (ops []state.Op, _ error) {
		for _, key := range StoredClosed(sn) {
			// The record is as new as the problem that it answers, so the writer can delete it with that.
			problems, _ := sn.Get(ingressProblemsID(key))
			old, _ := sn.Get(mirror.ID(state.KindIngressRules, key))
			rules := state.IngressRules{Epoch: sn.Kubernetes().Epoch, Opened: true}
			op := state.Put(state.Mirrored, state.KindIngressRules, key, rules)
			op.Gen = max(problems.Version.Gen, old.Version.Gen)
			ops = append(ops, op)
		}
		return ops, nil
	})
	return err
}

// routesInForce returns the routes of an Ingress, or closed ones while it awaits consent.
func (r *routing) routesInForce(o *outcome) []route {
	t := r.translate(o.Ingress, o.settings)
	if isStoredClosed(r.sn, o.Key()) && !hasConsent(r.sn, o.Key()) {
		waiting := settings{pathRules: o.settings.pathRules, closed: true, awaitsConsent: true, private: o.settings.private}
		if closed := r.translate(o.Ingress, &waiting); !sameRoutes(closed.list, t.list) {
			o.found.Add(mirror.Refused, textStaysClosed, "to apply its annotations, run `nodectl kubernetes setup --force`")
			t = closed
		}
	}
	o.found.AddAll(*t.found)
	return t.list
}

func hasConsent(sn *state.Snapshot, key string) bool {
	rules, ok := state.Lookup[state.IngressRules](sn, mirror.ID(state.KindIngressRules, key))
	return ok && rules.Opened && rules.Epoch == sn.Kubernetes().Epoch
}

func sameRoutes(a, b []route) bool {
	return slices.EqualFunc(a, b, func(x, y route) bool { return reflect.DeepEqual(x.IngressRoute, y.IngressRoute) })
}
