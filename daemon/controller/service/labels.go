package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"nodenet/internal/controller"
	"nodenet/internal/controller/labeltypo"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// An endpoint declares a service of its namespace by labels. Each directive of a
// service block has one, with the arguments as its value:
//
//	nodenet.io/service=web               the service's name
//	nodenet.io/service-port=80:http      its ports, separated by commas
//	nodenet.io/service-check=http /up
//	nodenet.io/service-check-rise=3      a directive in the braces of check
//	nodenet.io/weight=3                  this endpoint's share; counts in every service that selects it
//
// Labels of a further service end in a dot and its name, such as
// nodenet.io/service-port.metrics=9100.

const labelCheck = state.LabelService + "-check"

// mayBeBlank has the settings whose label may come from an unset variable. None of them restricts access.
var mayBeBlank = []string{"port", "families", "check"}

// labelServices are the services that an endpoint's labels declare. The backends of each
// are all endpoints of the namespace with that label.
func labelServices(namespace string, labels map[string]string) (out []spec.Service, _ error) {
	if text, ok := labels[state.LabelWeight]; ok {
		if _, err := word.Number(text, 1, spec.MaxWeight); err != nil {
			return nil, fmt.Errorf("label %s=%w", state.LabelWeight, err)
		}
	}
	var suffixes []string
	for label := range labels {
		if rest, ok := strings.CutPrefix(label, state.LabelService); ok {
			_, name, dot := strings.Cut(rest, ".")
			if dot {
				name = "." + name
			}
			suffixes = append(suffixes, name)
		}
	}
	slices.Sort(suffixes)
	for _, suffix := range slices.Compact(suffixes) {
		s, err := labelService(namespace, labels, suffix)
		if err != nil {
			return nil, err
		}
		if s != nil {
			out = append(out, *s)
		}
	}
	return out, nil
}

// labelService is the service of the labels that end in a suffix; nil: none.
func labelService(namespace string, labels map[string]string, suffix string) (*spec.Service, error) {
	by := state.LabelService + suffix
	name := labels[by]
	s := &spec.Service{Namespace: cmp.Or(namespace, spec.DefaultNamespace), Name: name,
		Selector: map[string]string{by: name}, Source: spec.FromLabel}
	for label, setting := range spec.Labels(state.LabelService, spec.ServiceSettings) {
		label += suffix
		text, ok := labels[label]
		switch {
		case !ok:
		case strings.TrimSpace(text) == "" && slices.Contains(mayBeBlank, setting.Name):
		case name == "":
			return nil, fmt.Errorf("label %s without %s=NAME: add it", label, by)
		case setting.Name == "select":
			return nil, fmt.Errorf("label %s: the service has the endpoints with its own label, remove it", label)
		case strings.HasPrefix(label, labelCheck+"-") && s.Probe == nil:
			return nil, fmt.Errorf("label %s without %s=TYPE: add it", label, labelCheck+suffix)
		default:
			if err := setting.SetText(s, text); err != nil {
				return nil, fmt.Errorf("label %s: %w", label, err)
			}
		}
	}
	port := state.LabelService + "-port" + suffix
	switch {
	case name == "":
		return nil, nil
	case len(s.Ports) == 0:
		return nil, fmt.Errorf("label %s=%s: no port, add the label %s=PORT[:TARGET]", by, name, port)
	}
	if err := labeltypo.MisspeltRestriction(labels, state.LabelService+"-source",
		state.LabelService+"-node-port-addresses"); err != nil {
		return nil, err
	}
	if err := s.Validate(); err != nil {
		return nil, fmt.Errorf("labels of service %s: %w", s.FullName(), err)
	}
	return s, nil
}

// networkOf returns the only network on which labels declare their service s; empty: they declare it on all.
func networkOf(s *spec.Service, labels map[string]string) string {
	for by := range s.Selector { // it has one
		_, suffix := state.CutLabel(by)
		return labels[state.LabelServiceNetwork+suffix]
	}
	return ""
}

// CheckLabels returns what is wrong with the services that labels declare, in themselves
// and on this node.
func (ss *Services) CheckLabels(namespace string, labels map[string]string) error {
	list, err := labelServices(namespace, labels)
	for i := range list {
		err = cmp.Or(err, ss.faultsOf(ss.Store.Snapshot(), &list[i]))
	}
	return err
}

var (
	labelUnknown = health.Warning("label-unknown")
	labelNetwork = health.Failure("label-network")
	labelInvalid = health.Failure("label-invalid")
)

// LabelStatus shows the labels of this node's workloads that look like nodenet's but have no effect.
func (ss *Services) LabelStatus(v *state.View) (r health.Report) {
	var warnings, unused, invalid []string
	for e := range v.EndpointsOf(ss.Self) {
		if _, err := labelServices(e.Namespace, e.Labels); err != nil { // another version has attached it
			invalid = append(invalid, fmt.Sprintf("%s declares no service: %v", e.Title(), err))
		}
		unused = append(unused, missingNetworks(v, e)...)
		for _, typo := range labeltypo.Find(e.Labels) {
			warnings = append(warnings, e.Title()+": "+typo.Error())
		}
	}
	slices.Sort(warnings)
	r.AddEach(labelUnknown, slices.Compact(warnings), "correct the label, and create the workload again")
	slices.Sort(invalid)
	r.AddEach(labelInvalid, slices.Compact(invalid), "correct the label, and create the workload again")
	slices.Sort(unused)
	r.AddEach(labelNetwork, slices.Compact(unused), "connect the workload to that network, or correct the label")
	return r
}

// missingNetworks describes the labels of an endpoint that name a network to which its workload is not attached.
func missingNetworks(v *state.View, e *state.EndpointView) (list []string) {
	for label, network := range e.Labels {
		if base, _ := state.CutLabel(label); base != state.LabelServiceNetwork && base != state.LabelIngressNetwork {
			continue
		}
		interfaces := append(slices.Collect(v.Interfaces(e.Owner, spec.AttachmentID(e.ID))), e)
		if !slices.ContainsFunc(interfaces, func(i *state.EndpointView) bool { return i.Network == network }) {
			list = append(list, fmt.Sprintf("%s: label %s=%s: it is not on that network",
				e.Title(), label, word.Shown(network)))
		}
	}
	return list
}

// RunLabels keeps the services that this node's endpoints declare by labels as
// its own records. Equal ones of several nodes are one service; it goes with
// the last endpoint that declares it.
func (ss *Services) RunLabels(ctx context.Context) error {
	return ss.Keep(ctx, controller.Task{
		Name: "services that labels declare", Do: ss.declareLabels,
		// A Nodefile that no longer has a service may leave one to labels.
		Only: func(r *state.Record) bool {
			return r.ID.Owner == ss.Self && (r.ID.Kind == state.KindEndpoint || r.ID.Kind == state.KindService)
		},
	})
}

// declareLabels writes what differs. Of a service that this node's Nodefile
// has, labels declare nothing: the record is the Nodefile's.
func (ss *Services) declareLabels(ctx context.Context) error {
	return ss.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
		return controller.LabelOps(sn, ss.Self, state.KindService, ss.declared(sn), func(s *spec.Service) string { return s.Source })
	})
}

// declared are the services that this node's endpoints declare by labels, by key.
// Where two declare one differently, the one with further protections counts, and else that of the older endpoint.
func (ss *Services) declared(sn *state.Snapshot) map[string]spec.Service {
	want, by := map[string]spec.Service{}, map[string]*state.Endpoint{}
	for _, e := range sn.OwnEndpoints(state.WithOwnLabels) {
		list, _ := labelServices(e.Namespace, e.Labels) // LabelStatus reports errors
		for _, s := range list {
			if only := networkOf(&s, e.Labels); only != "" && only != e.Network {
				continue
			}
			old, rival := by[s.Key()], want[s.Key()]
			if old == nil || cmp.Or(byProtections(&s, &rival), cmp.Compare(e.Created, old.Created), strings.Compare(e.ID, old.ID)) < 0 {
				by[s.Key()], want[s.Key()] = e.Endpoint, s
			}
		}
	}
	return want
}

// byProtections puts first the declaration that has the other's protections and more.
func byProtections(a, b *spec.Service) int {
	ofA, ofB := spec.Protections(a, spec.ServiceSettings), spec.Protections(b, spec.ServiceSettings)
	switch {
	case spec.Exceeds(ofA, ofB):
		return -1
	case spec.Exceeds(ofB, ofA):
		return 1
	}
	return 0
}
