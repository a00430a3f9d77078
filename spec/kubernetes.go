package spec

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"nodenet/spec/word"
)

// This file has what only objects from Kubernetes can use. Nodefiles and commands have no syntax for it.

// Labels of pods.
const (
	// LabelPod is on every pod. Its value is PodKnown or PodClosed.
	LabelPod = "kubernetes.nodenet/pod"
	// LabelPodUID carries a pod's UID from the CNI plugin to the daemon, which does not store it.
	LabelPodUID = "kubernetes.nodenet/uid"
)

// The values of LabelPod.
const (
	PodKnown  = "true"
	PodClosed = "closed" // its labels are not known yet
)

// IsClosedPod reports whether labels are those of a pod that may have no connections yet.
func IsClosedPod(labels map[string]string) bool { return labels[LabelPod] == PodClosed }

// SecretPrefix begins the Certificate of a route that has it from a Secret.
const SecretPrefix = "kubernetes/"

// HasSecret reports whether Certificate names the cluster's copy of a Secret.
func (r *IngressRoute) HasSecret() bool {
	return r.Source == FromKubernetes && strings.HasPrefix(r.Certificate, SecretPrefix)
}

// withoutLabelNames clears the names that Kubernetes allows for a Service's ports: any DNS label, such as 8080-80.
func withoutLabelNames(ports []ServicePort) []ServicePort {
	ports = slices.Clone(ports)
	for i := range ports {
		if word.IsLabel(ports[i].Name) {
			ports[i].Name = ""
		}
	}
	return ports
}

// LabelExpression is a condition on one label.
type LabelExpression struct {
	Key string `json:"key" cbor:"1,keyasint"`
	// Values are those of which the label must have one; empty: any value.
	Values []string `json:"values,omitempty" cbor:"2,keyasint,omitempty"`
	// Not inverts the condition. It holds for an endpoint without the label then.
	Not bool `json:"not,omitempty" cbor:"3,keyasint,omitempty"`
}

// MatchesAll reports whether labels meet all expressions.
func MatchesAll(expressions []LabelExpression, labels map[string]string) bool {
	for _, x := range expressions {
		value, has := labels[x.Key]
		holds := has && (len(x.Values) == 0 || slices.Contains(x.Values, value))
		if holds == x.Not {
			return false
		}
	}
	return true
}

// words returns the expression as kubectl prints it.
func (x LabelExpression) words() []string {
	values := "(" + strings.Join(x.Values, ",") + ")"
	switch {
	case len(x.Values) == 0 && x.Not:
		return []string{"!" + x.Key}
	case len(x.Values) == 0:
		return []string{x.Key}
	case x.Not:
		return []string{x.Key, "notin", values}
	}
	return []string{x.Key, "in", values}
}

// NamedPort is a port whose number depends on the endpoint.
type NamedPort struct {
	Name     string `json:"name" cbor:"1,keyasint"`
	Protocol string `json:"protocol" cbor:"2,keyasint"` // tcp, udp or sctp
}

// ResolvePorts returns the numbers that named ports have on an endpoint.
func ResolvePorts(named []NamedPort, of []Port) (out []PolicyPort) {
	for _, p := range of {
		if slices.Contains(named, NamedPort{p.Name, p.Protocol}) {
			out = append(out, PolicyPort{Protocol: p.Protocol, First: p.Port, Last: p.Port})
		}
	}
	return out
}

// OnlyNamedPorts reports whether the rule allows nothing besides its named ports.
func (r *PolicyRule) OnlyNamedPorts() bool { return len(r.Ports) == 0 && len(r.NamedPorts) > 0 }

// WithIngressPorts returns the policy with the numbers that the named ports of its ingress rules have on an endpoint.
// The names stay, so a rule without a match allows nothing.
func (p *Policy) WithIngressPorts(of []Port) *Policy {
	if !slices.ContainsFunc(p.Ingress, func(r PolicyRule) bool { return len(r.NamedPorts) > 0 }) {
		return p
	}
	out := *p
	out.Ingress = slices.Clone(p.Ingress)
	for i, r := range out.Ingress {
		out.Ingress[i].Ports = slices.Concat(r.Ports, ResolvePorts(r.NamedPorts, of))
	}
	return &out
}

// validateExtensions checks expressions and named ports. Only policies from Kubernetes may have them.
func (p *Policy) validateExtensions() error {
	used := len(p.Expressions) > 0
	for _, r := range slices.Concat(p.Ingress, p.Egress) {
		used = used || len(r.NamedPorts) > 0 ||
			slices.ContainsFunc(r.Peers, func(peer PolicyPeer) bool { return len(peer.Expressions) > 0 })
		for _, port := range r.NamedPorts {
			if port.Name == "" || !word.IsProtocol(port.Protocol) {
				return fmt.Errorf("port %q of %q: not a name and tcp, udp or sctp", port.Name, port.Protocol)
			}
		}
	}
	if used && p.Source != FromKubernetes {
		return errors.New("expressions and named ports are for a NetworkPolicy of Kubernetes: write labels and numbers")
	}
	return nil
}
