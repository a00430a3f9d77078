package mirror

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// ByAge sorts the oldest object first.
func ByAge(a, b *kubeapi.Meta) int {
	return cmp.Or(cmp.Compare(a.CreationTimestamp, b.CreationTimestamp), cmp.Compare(a.Key(), b.Key()))
}

func StatusOf(addrs []netip.Addr) (s kubeapi.Status) {
	for _, a := range addrs {
		s.LoadBalancer.Ingress = append(s.LoadBalancer.Ingress, kubeapi.StatusAddress{IP: a.String()})
	}
	return s
}

// ProtocolOf returns nodenet's word for a protocol of the API.
func ProtocolOf(protocol string) string {
	switch protocol {
	case "", "TCP":
		return "tcp"
	case "UDP":
		return "udp"
	}
	return strings.ToLower(protocol)
}

// IsForOtherProxy reports whether a Service has a label that makes kube-proxy skip it.
func IsForOtherProxy(svc *kubeapi.Service) bool {
	_, named := svc.Labels["service.kubernetes.io/service-proxy-name"]
	_, headless := svc.Labels["service.kubernetes.io/headless"]
	return (named || headless) && len(svc.Spec.ClusterIPs) > 0 && !IsHeadless(svc)
}

func IsHeadless(svc *kubeapi.Service) bool { return slices.Contains(svc.Spec.ClusterIPs, "None") }

func HasEnded(pod *kubeapi.Pod) bool {
	return pod.Status.Phase == "Succeeded" || pod.Status.Phase == "Failed"
}

func IsReserved(label string) bool {
	return slices.ContainsFunc(reservedPrefixes, func(prefix string) bool { return strings.HasPrefix(label, prefix) })
}

// NamedPorts returns the ports of a pod that a NetworkPolicy can name.
func NamedPorts(pod *kubeapi.Pod) (ports []spec.Port) {
	sidecars := slices.DeleteFunc(slices.Clone(pod.Spec.InitContainers),
		func(c kubeapi.Container) bool { return c.RestartPolicy != "Always" })
	for _, c := range slices.Concat(pod.Spec.Containers, sidecars) {
		for _, port := range c.Ports {
			if port.Name != "" && port.ContainerPort > 0 {
				ports = append(ports, spec.Port{Name: port.Name, Protocol: ProtocolOf(port.Protocol),
					Port: uint16(port.ContainerPort)})
			}
		}
	}
	return ports
}

// PolicyName returns the name of a NetworkPolicy's record. Both sides may have a policy called default-deny.
func PolicyName(name string) string {
	const prefix = state.MirroredPolicyPrefix
	if word.IsLabel(prefix + name) {
		return prefix + name
	}
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("%s%s-%x", prefix, word.AsLabel(name[:min(len(name), 42)]), sum[:8])
}

// Watchers returns the records of the members that are set up for Kubernetes.
func Watchers(sn *state.Snapshot) map[state.NodeID]*state.Watcher {
	all := map[state.NodeID]*state.Watcher{}
	for rec, w := range state.All[state.Watcher](sn) {
		if sn.View().NodeByID(rec.ID.Owner) != nil {
			all[rec.ID.Owner] = w
		}
	}
	return all
}

func Sorted(list []string) []string { return slices.Sorted(slices.Values(list)) }

// CNILabels begins the labels that the CNI plugin gives an endpoint.
const CNILabels = "cni.nodenet/"

// reservedPrefixes begin the labels that mean something to nodenet. A pod's own would let it declare services and
// routes, or join those of containers.
var reservedPrefixes = []string{"nodenet.io/", CNILabels, "kubernetes.nodenet/"}
