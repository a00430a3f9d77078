package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
)

// syncPolicies writes all policies.
func (w *writer) syncPolicies(ctx context.Context) error {
	d := w.newDraft(w.Policies.Version)
	namespaces := slices.SortedFunc(maps.Values(w.Namespaces.Objects), func(a, b *kubeapi.Plain) int { return mirror.ByAge(&a.Meta, &b.Meta) })
	want := map[string]*spec.Policy{}
	for _, np := range w.Policies.Objects {
		var found mirror.Problems
		p := translatePolicy(np, namespaces, &found)
		for rec := range state.Find[spec.Policy](d.Snapshot, state.ByKey(p.Key())) {
			if rec.ID.Class != state.Mirrored {
				found.Add(mirror.NotEnforced, "is not enforced: nodenet has a policy "+p.FullName()+" of its own", "rename one of the two")
			}
		}
		want[p.Key()] = p
		d.Report(kubeapi.NetworkPolicies.Reference(&np.Meta), found)
	}
	mirror.SetAll(d, state.KindPolicy, want)
	w.due.ingresses = w.due.ingresses || len(d.Ops) > 0 // see checkPolicies
	mirror.ForgetProblems(d, kubeapi.NetworkPolicies.Kind, w.Policies.Objects)
	return w.commit(ctx, d)
}

// translatePolicy returns a valid policy. If that of Kubernetes cannot be enforced, it allows nothing.
func translatePolicy(np *kubeapi.NetworkPolicy, namespaces []*kubeapi.Plain, found *mirror.Problems) *spec.Policy {
	closed := spec.Policy{Namespace: np.Namespace, Name: mirror.PolicyName(np.Name), Source: spec.FromKubernetes,
		Selector:    map[string]string{spec.LabelPod: spec.PodKnown},
		DenyIngress: slices.Contains(np.Spec.PolicyTypes, "Ingress") || !slices.Contains(np.Spec.PolicyTypes, "Egress"),
		DenyEgress:  slices.Contains(np.Spec.PolicyTypes, "Egress")}
	selector, expressions, err := podSelector(&np.Spec.PodSelector)
	if err == nil {
		selected := closed
		selected.Selector = selector
		selected.Expressions = expressions
		err = state.CheckMirrored(closed.Key(), &selected)
		if err == nil {
			closed = selected
		}
	}
	if err != nil {
		found.Add(mirror.NotEnforced, "cannot be enforced, and isolates all pods of its namespace: podSelector: "+err.Error(), "change the selector")
		return &closed
	}
	p := closed
	if p.DenyIngress {
		p.Ingress, err = translateRules(np.Spec.Ingress, namespaces)
	}
	if p.DenyEgress && err == nil {
		p.Egress, err = translateRules(np.Spec.Egress, namespaces)
	}
	if err == nil {
		err = state.CheckMirrored(p.Key(), &p)
	}
	if err != nil {
		found.Add(mirror.NotEnforced, "cannot be enforced, and allows nothing: "+err.Error(), "change its rules")
		return &closed
	}
	return &p
}

// podSelector translates a selector so that it selects only pods. Containers share their namespaces, but Kubernetes
// neither protects them nor vouches for their labels.
func podSelector(s *kubeapi.Selector) (map[string]string, []spec.LabelExpression, error) {
	labels := map[string]string{}
	maps.Copy(labels, s.MatchLabels)
	expressions, err := expressionsOf(s)
	keys := slices.Sorted(maps.Keys(labels))
	for _, x := range expressions {
		keys = append(keys, x.Key)
	}
	if i := slices.IndexFunc(keys, mirror.IsReserved); i >= 0 {
		err = fmt.Errorf("the label %s is reserved for nodenet", keys[i])
	}
	labels[spec.LabelPod] = spec.PodKnown
	return labels, expressions, err
}

func expressionsOf(s *kubeapi.Selector) (list []spec.LabelExpression, _ error) {
	for _, x := range s.MatchExpressions {
		switch {
		case (x.Operator == "In" || x.Operator == "NotIn") && len(x.Values) > 0:
			list = append(list, spec.LabelExpression{Key: x.Key, Values: x.Values, Not: x.Operator == "NotIn"})
		case x.Operator == "Exists" || x.Operator == "DoesNotExist":
			list = append(list, spec.LabelExpression{Key: x.Key, Not: x.Operator == "DoesNotExist"})
		default:
			return nil, fmt.Errorf("the operator %q of the label %s is unknown, or has no values", x.Operator, x.Key)
		}
	}
	return list, nil
}

func translateRules(rules []kubeapi.PolicyRule, namespaces []*kubeapi.Plain) (out []spec.PolicyRule, _ error) {
	for _, in := range rules {
		var r spec.PolicyRule
		peers := slices.Concat(in.From, in.To)
		for _, peer := range peers {
			some, err := translatePeer(peer, namespaces)
			if err != nil {
				return nil, err
			}
			r.Peers = append(r.Peers, some...)
		}
		for _, p := range in.Ports {
			protocol, first := mirror.ProtocolOf(p.Protocol), uint16(p.Port.Number)
			switch {
			case p.Port.Name != "":
				r.NamedPorts = append(r.NamedPorts, spec.NamedPort{Name: p.Port.Name, Protocol: protocol})
			case first == 0:
				r.Ports = append(r.Ports, spec.PolicyPort{Protocol: protocol, First: 1, Last: 65535})
			default:
				r.Ports = append(r.Ports, spec.PolicyPort{Protocol: protocol, First: first, Last: max(first, uint16(p.EndPort))})
			}
		}
		if len(r.Peers) > 0 || len(peers) == 0 { // without peers, it would allow everybody
			out = append(out, r)
		}
	}
	return out, nil
}

// translatePeer returns a peer for each namespace that one of Kubernetes selects.
func translatePeer(in kubeapi.PolicyPeer, namespaces []*kubeapi.Plain) (out []spec.PolicyPeer, err error) {
	var peer spec.PolicyPeer
	switch {
	case in.IPBlock != nil:
		return ipBlock(in.IPBlock.CIDR, in.IPBlock.Except)
	case in.PodSelector == nil && in.NamespaceSelector == nil:
		return nil, errors.New("a peer has none of podSelector, namespaceSelector and ipBlock")
	case in.PodSelector == nil:
		in.PodSelector = new(kubeapi.Selector)
	}
	if peer.Labels, peer.Expressions, err = podSelector(in.PodSelector); err != nil {
		return nil, err
	}
	of := in.NamespaceSelector
	if of == nil {
		return []spec.PolicyPeer{peer}, nil
	}
	if len(of.MatchLabels)+len(of.MatchExpressions) == 0 {
		peer.Namespace = spec.AnyNamespace
		return []spec.PolicyPeer{peer}, nil
	}
	expressions, err := expressionsOf(of)
	for _, ns := range namespaces {
		if spec.Matches(of.MatchLabels, ns.Labels) && spec.MatchesAll(expressions, ns.Labels) {
			peer.Namespace = ns.Name
			out = append(out, peer)
		}
	}
	return out, err
}

func ipBlock(cidr string, except []string) ([]spec.PolicyPeer, error) {
	var all []netip.Prefix
	for _, text := range append([]string{cidr}, except...) {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			return nil, fmt.Errorf("ipBlock %q is no prefix", text)
		}
		all = append(all, p.Masked()) // the API accepts 10.0.0.5/24
	}
	return []spec.PolicyPeer{{Prefix: all[0], Except: all[1:]}}, nil
}
