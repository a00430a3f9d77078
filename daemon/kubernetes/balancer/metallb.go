package balancer

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/spec/word"
)

// The annotations of MetalLB, without their prefix. Their rules are those of its controller/service.go and
// internal/allocator.
const (
	metalAddresses = "loadBalancerIPs"
	metalPool      = "address-pool"
	MetalSharing   = "allow-shared-ip"
	metalFromPool  = "ip-allocated-from-pool" // MetalLB writes it
)

// metalAnnotation returns the value of an annotation. The newer spelling counts first, even if it is empty.
func metalAnnotation(svc *kubeapi.Service, name string) string {
	if value, ok := svc.Annotations["metallb.io/"+name]; ok {
		return value
	}
	return svc.Annotations["metallb.universe.tf/"+name]
}

// isForMetalLB reports whether a Service's class or annotations name MetalLB.
func isForMetalLB(svc *kubeapi.Service) bool {
	has := func(name string) bool { return metalAnnotation(svc, name) != "" }
	return strings.Contains(svc.Spec.LoadBalancerClass, "metallb") ||
		slices.ContainsFunc([]string{metalAddresses, metalPool, MetalSharing, metalFromPool}, has)
}

// addressRequest is what a LoadBalancer asks for. The zero value asks for any address of the pool.
type addressRequest struct {
	addrs []netip.Addr // sorted, at most one of each IP version
	field string       // that has addrs
	pool  string
	err   error // the field is unreadable
}

// requestOf reads the request of a Service. loadBalancerIP counts before the annotation.
func requestOf(svc *kubeapi.Service) addressRequest {
	q := addressRequest{field: metalAddresses, pool: metalAnnotation(svc, metalPool)}
	text := metalAnnotation(svc, metalAddresses)
	if svc.Spec.LoadBalancerIP != "" {
		q.field = "loadBalancerIP"
		text = svc.Spec.LoadBalancerIP
	}
	for _, item := range mirror.ListOf(text) {
		addr, err := netip.ParseAddr(item)
		if err != nil || !word.IsPlain(addr) || q.beside(addr).IsValid() {
			q.addrs = nil
			q.err = fmt.Errorf("%s %q, which is not one address, or one of each IP version", q.field, text)
			break
		}
		q.addrs = append(q.addrs, addr)
	}
	slices.SortFunc(q.addrs, netip.Addr.Compare)
	return q
}

// beside returns the requested address that has the IP version of another; invalid: there is none.
func (q addressRequest) beside(other netip.Addr) netip.Addr {
	for _, addr := range q.addrs {
		if addr.BitLen() == other.BitLen() {
			return addr
		}
	}
	return netip.Addr{}
}

// String is the same for all spellings of a request. Records have it.
func (q addressRequest) String() string { return fmt.Sprintf("%s %.253s", AddrList(q.addrs), q.pool) }

// whyNotShare returns why two Services may not have one address; empty: they may.
func whyNotShare(a, b *kubeapi.Service) string {
	key := metalAnnotation(a, MetalSharing)
	switch port := commonPort(a, b); {
	case key == "" || key != metalAnnotation(b, MetalSharing):
		return "they do not have the same value in metallb.io/" + MetalSharing
	case port != "":
		return "both have the port " + port
	case !maps.Equal(localPods(a), localPods(b)):
		return "with externalTrafficPolicy Local, both need that policy and the same selector"
	}
	return ""
}

// localPods selects the pods whose nodes alone may attract a Service's address; empty: any node may.
func localPods(svc *kubeapi.Service) map[string]string {
	if svc.Spec.ExternalTrafficPolicy != "Local" {
		return nil
	}
	return svc.Spec.Selector
}

// commonPort returns a port that both Services have; empty: there is none.
func commonPort(a, b *kubeapi.Service) string {
	for _, p := range a.Spec.Ports {
		if hasPort(b, mirror.ProtocolOf(p.Protocol), uint16(p.Port)) {
			return fmt.Sprintf("%d/%s", p.Port, mirror.ProtocolOf(p.Protocol))
		}
	}
	return ""
}

func hasPort(svc *kubeapi.Service, protocol string, port uint16) bool {
	return slices.ContainsFunc(svc.Spec.Ports, func(p kubeapi.ServicePort) bool {
		return mirror.ProtocolOf(p.Protocol) == protocol && uint16(p.Port) == port
	})
}

// OffersToShare reports whether a LoadBalancer asks for sharing, and has an address or asks for it. A sharing key alone
// must not get it the address of the ingress.
func OffersToShare(svc *kubeapi.Service, addr netip.Addr) bool {
	return svc.Spec.Type == "LoadBalancer" && metalAnnotation(svc, MetalSharing) != "" &&
		(slices.Contains(StatusAddrs(svc), addr) || slices.Contains(requestOf(svc).addrs, addr))
}
