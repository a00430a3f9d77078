package kubernetes

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"nodenet/daemon/kubernetes/balancer"
	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
)

// syncServices writes the slices and Services that are due. Slices come first, so that a new service has its backends.
func (w *writer) syncServices(ctx context.Context) error {
	var drafts []*mirror.Draft
	w.markWatched()
	if w.Slices.Ready && (w.due.allSlices || len(w.due.slices) > 0) {
		d := w.newDraft(w.Slices.Version)
		if w.due.allSlices {
			markAll(w.due.slices, w.sliceOf, d.Snapshot.MirroredKeys(state.KindSlice, ""))
		}
		for key := range w.due.slices {
			mirror.Set(d, state.KindSlice, key, w.admitSlice(d.Snapshot, key))
		}
		w.due.slices = map[string]bool{}
		w.due.allSlices = false
		drafts = append(drafts, d)
	}
	// Without the settings, a LoadBalancer would seem to be outside the pool. Before the slices, it would have no backends.
	ready := w.Services.Ready && w.Settings.Ready && w.CIDRs.Ready && (w.Slices.Ready || w.Slices.Err != nil)
	if ready && (w.due.allServices || len(w.due.services) > 0) {
		d := w.newDraft(w.Services.Version)
		if w.due.allServices {
			markAll(w.due.services, w.Services.Objects, slices.Concat(d.Snapshot.MirroredKeys(state.KindService, ""),
				d.Snapshot.MirroredKeys(state.KindBalancer, ""), mirror.ReportedKeys(d.Snapshot, kubeapi.Services.Kind)))
		}
		maps.Copy(w.due.services, w.allocations.Sharers)
		clear(w.allocations.Sharers)
		for _, key := range w.allocations.InOrderOfAllocation(w.due.services) {
			w.syncService(d, key)
		}
		w.due.services = map[string]bool{}
		w.due.allServices = false
		drafts = append(drafts, d)
	}
	return w.commit(ctx, drafts...)
}

func markAll[T any](due map[string]bool, objects map[string]*T, stored []string) {
	for key := range objects {
		due[key] = true
	}
	for _, key := range stored {
		due[key] = true
	}
}

func (w *writer) syncService(d *mirror.Draft, key string) {
	svc := w.Services.Objects[key]
	delete(w.boundary.external, key)
	if svc == nil || mirror.IsForOtherProxy(svc) {
		delete(w.nameHeld, key)
		mirror.Set[spec.Service](d, state.KindService, key, nil)
		mirror.Set[state.Balancer](d, state.KindBalancer, key, nil)
		mirror.Set[state.ObjectProblems](d, state.KindObjectProblems, kubeapi.Services.Kind+" "+key, nil)
		return
	}
	var found mirror.Problems
	s := translateService(svc, &found)
	held, _ := state.Lookup[spec.Service](d.Snapshot, mirror.ID(state.KindService, key))
	a := admission{writer: w}
	a.Candidate = &balancer.Candidate{Snapshot: d.Snapshot, View: d.Snapshot.View(), Object: svc, Service: s, Held: held, Found: &found, Pool: &w.allocations}
	if s != nil && a.admitName() && a.admitVIPs() {
		a.admitPorts()
		a.admitAddresses()
		w.reportEndpoints(key, &found)
		dropUnused(s)
		if err := state.CheckMirrored(key, s); err != nil {
			found.Add(mirror.Refused, "is not served: "+err.Error(), "")
			s = nil
		}
	} else {
		s = nil
	}
	if a.balancerRecord != nil || svc.Spec.Type != "LoadBalancer" {
		mirror.Set(d, state.KindBalancer, key, a.balancerRecord)
	}
	if s != nil && len(s.Unpooled) > 0 {
		w.boundary.external[key] = true
	}
	mirror.Set(d, state.KindService, key, s)
	d.Report(kubeapi.Services.Reference(&svc.Meta), found)
}

// translateService returns a Service without its external addresses; nil: it cannot be served.
func translateService(svc *kubeapi.Service, found *mirror.Problems) *spec.Service {
	in := &svc.Spec
	s := &spec.Service{Namespace: svc.Namespace, Name: svc.Name, Source: spec.FromKubernetes}
	if in.Type == "ExternalName" {
		s.External = strings.TrimSuffix(in.ExternalName, ".")
		return s
	}
	for _, p := range in.Ports {
		s.Ports = append(s.Ports, spec.ServicePort{Name: p.Name, Protocol: mirror.ProtocolOf(p.Protocol), Port: uint16(p.Port),
			NodePort: uint16(p.NodePort)})
	}
	if s.Headless = mirror.IsHeadless(svc); s.Headless {
		return s
	}
	for _, text := range in.ClusterIPs {
		a, err := netip.ParseAddr(text)
		switch {
		case err != nil:
			found.Add(mirror.Refused, fmt.Sprintf("is not served: its ClusterIP %q is no address", text), "")
			return nil
		case a.Is4():
			s.VIP = a
		default:
			s.VIP6 = a
		}
	}
	switch {
	case !s.VIP.IsValid() && !s.VIP6.IsValid():
		found.Add(mirror.Refused, "is not served: it has no ClusterIP", "")
		return nil
	case !s.VIP6.IsValid():
		s.Families = []string{spec.IPv4}
	case !s.VIP.IsValid():
		s.Families = []string{spec.IPv6}
	}
	if in.SessionAffinity == "ClientIP" {
		const defaultSeconds = 10800
		s.Affinity = spec.Duration(cmp.Or(in.SessionAffinityConfig.ClientIP.TimeoutSeconds, defaultSeconds)) * spec.Duration(time.Second)
	}
	s.Inside = policyOf(in.InternalTrafficPolicy, in.TrafficDistribution)
	s.Outside = policyOf(in.ExternalTrafficPolicy, in.TrafficDistribution)
	s.HealthPort = uint16(in.HealthCheckNodePort)
	s.Sources = sourcesOf(svc, found)
	return s
}

// policyOf returns the choice of backends under a traffic policy and a traffic distribution.
func policyOf(policy, distribution string) string {
	switch {
	case policy == "Local":
		return spec.PolicyLocal
	case distribution == "PreferSameNode":
		return spec.PolicyPreferNode
	case distribution == "PreferClose" || distribution == "PreferSameZone":
		return spec.PolicyPreferZone
	}
	return spec.PolicyAll
}

// nobody is a source that no client has.
var nobody = netip.MustParsePrefix("255.255.255.255/32")

// sourcesOf returns the clients that a LoadBalancer accepts; empty: all.
func sourcesOf(svc *kubeapi.Service, found *mirror.Problems) (sources []netip.Prefix) {
	texts := svc.Spec.LoadBalancerSourceRanges
	if len(texts) == 0 {
		texts = mirror.ListOf(svc.Annotations["service.beta.kubernetes.io/load-balancer-source-ranges"])
	}
	if svc.Spec.Type != "LoadBalancer" {
		return nil
	}
	for _, text := range texts {
		p, err := netip.ParsePrefix(strings.TrimSpace(text))
		if err != nil {
			found.Add(mirror.Refused, fmt.Sprintf("the source range %q admits no client", text), "write a prefix, such as 192.0.2.0/24")
			p = nobody
		}
		sources = append(sources, p.Masked())
	}
	slices.SortFunc(sources, netip.Prefix.Compare)
	return slices.Compact(sources)
}

// dropUnused removes the settings for external clients from a service that they cannot reach.
func dropUnused(s *spec.Service) {
	if len(s.Addresses) == 0 && !slices.ContainsFunc(s.Ports, func(p spec.ServicePort) bool { return p.NodePort != 0 }) {
		s.Outside = spec.PolicyAll
		s.Sources = nil
	}
}

// sliceKey returns the key of a slice's record; empty: it is nil, or has none.
func sliceKey(slice *kubeapi.EndpointSlice) string {
	if slice == nil || slice.AddressType == "FQDN" {
		return ""
	}
	service := slice.Labels["kubernetes.io/service-name"]
	if service == "" {
		return ""
	}
	return slice.Namespace + "/" + service + "/" + slice.Name
}

// translateSlice returns nil for a slice without backends, or for nil. It skips what no packet could be sent to.
func translateSlice(slice *kubeapi.EndpointSlice) *state.Slice {
	if slice == nil {
		return nil
	}
	out := new(state.Slice)
	for _, p := range slice.Ports {
		out.Ports = append(out.Ports, spec.Port{Name: p.Name, Protocol: mirror.ProtocolOf(p.Protocol), Port: uint16(p.Port)})
	}
	for _, e := range slice.Endpoints {
		if len(e.Addresses) == 0 {
			continue
		}
		a, _ := netip.ParseAddr(e.Addresses[0]) // the API defines no meaning for further ones
		c := e.Conditions
		b := state.SliceBackend{Addr: a, Hostname: e.Hostname, Ready: c.Ready == nil || *c.Ready, Pod: e.TargetRef.Kind == "Pod"}
		b.Draining = !b.Ready && c.Terminating != nil && *c.Terminating && (c.Serving == nil || *c.Serving)
		if alone := (state.Slice{Backends: []state.SliceBackend{b}}); alone.Validate() == nil && !a.IsLoopback() {
			out.Backends = append(out.Backends, b)
		}
	}
	if len(out.Backends) == 0 || out.Validate() != nil {
		return nil
	}
	slices.SortStableFunc(out.Backends, func(a, b state.SliceBackend) int { return a.Addr.Compare(b.Addr) })
	return out
}
