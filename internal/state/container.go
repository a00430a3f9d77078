package state

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec"
	"nodenet/spec/word"
)

// Container is the part of an endpoint that only containers of Docker, Podman and Nomad have. An older node
// may skip all of it: policies are enforced on the endpoint's own node, and Endpoint.Why keeps a container
// that stops out of services.
type Container struct {
	// Names are its names on this network, as the user wrote them. The container's own comes first.
	Names []string `cbor:"1,keyasint,omitempty"`
	// Pending is set until its labels arrive; see Endpoint.MayBeSelected.
	Pending bool `cbor:"2,keyasint,omitempty"`
	// Stopping is set when it has got its stop signal and is otherwise ready. It drains.
	Stopping bool `cbor:"3,keyasint,omitempty"`
	// Unproven is set when no health check of its runtime shows that it is ready. Services then prefer other
	// backends for each TCP port that is not in Accepted.
	Unproven bool     `cbor:"4,keyasint,omitempty"`
	Accepted []uint16 `cbor:"5,keyasint,omitempty"` // ports that have accepted a connection, sorted
	Netns    string   `cbor:"6,keyasint,omitempty"` // path of its network namespace, on its node
	// Uplink is set when its default route is on a network of its runtime, such as Docker's bridge.
	Uplink bool `cbor:"7,keyasint,omitempty"`
	// NoAPI is set with Pending if its runtime had no API to ask. Its labels may never arrive, so only stored policies
	// close it.
	NoAPI bool `cbor:"8,keyasint,omitempty"`
	// Resolver is nil if the container has only the names of the cluster, and no search domain.
	Resolver *ContainerResolver `cbor:"9,keyasint,omitempty"`
	// Exposes is set if its image or its runtime declares a port.
	Exposes bool `cbor:"10,keyasint,omitempty"`
}

// ContainerResolver has what else decides the meaning of names in a container.
type ContainerResolver struct {
	Networks []string          `cbor:"1,keyasint,omitempty"` // of its runtime's own, sorted
	Links    map[string]string `cbor:"2,keyasint,omitempty"` // containers by their aliases of --link
	Search   []string          `cbor:"3,keyasint,omitempty"` // domains
}

func (c *Container) validate() error { return checkContainerNames(c.Names) }

func checkContainerNames(names []string) error {
	for _, name := range names {
		if !word.IsContainerName(name) {
			return fmt.Errorf("container name %q: want letters, digits, '-', '_' and dots", name)
		}
	}
	return nil
}

// Names returns the names of a container on the endpoint's network, as the user wrote them.
func (e *Endpoint) Names() []string {
	if e.Container == nil {
		return nil
	}
	return e.Container.Names
}

// Title names the endpoint for people: a container as its runtime does, any other by FullName.
func (e *Endpoint) Title() string {
	if names := e.Names(); len(names) > 0 {
		return names[0]
	}
	return e.FullName()
}

// Called returns what people may call the endpoint by.
func (e *Endpoint) Called() spec.Called {
	return spec.Called{ID: e.ID, Name: e.Name, Namespace: e.Namespace, Network: e.Network, Names: e.Names()}
}

// Pending reports whether labels of the endpoint are still to come.
func (e *Endpoint) Pending() bool { return e.Container != nil && e.Container.Pending }

// IsOneOff reports whether `compose run` has created the container. It has the labels of its Compose service, but
// neither declares a service or a route, nor is a backend.
func (e *Endpoint) IsOneOff() bool { return e.Labels[LabelComposeOneOff] == "True" }

// Unproven reports whether services wait for the endpoint's ports; see Container.Unproven.
func (e *Endpoint) Unproven() bool { return e.Container != nil && e.Container.Unproven }

// MayBeSelected reports whether a policy selects the endpoint, or could once its labels have arrived. Such a
// policy closes its directions, but its rules allow something only when it does select the endpoint.
func (e *Endpoint) MayBeSelected(p *spec.Policy) bool {
	if !e.Pending() || p.Namespace != e.Namespace {
		return p.Selects(e.Namespace, e.Labels)
	}
	for label, want := range p.Selector {
		// Nomad passes all labels to the CNI plugin but those of services.
		mayCome := e.Kind != EndpointCNI || strings.HasPrefix(label, LabelService)
		if value, has := e.Labels[label]; has && value != want || !has && !mayCome {
			return false
		}
	}
	return true
}

// Awaited returns the ports of a backend that have yet to accept their first connection, as indexes of the
// service's ports. In a service with a check, its first result counts instead. A range is not waited for,
// because programs open most of its ports on demand.
func (s *ServiceView) Awaited(b *BackendOf, e *Endpoint) (ports []int) {
	if s.Probe != nil || !e.Unproven() {
		return nil
	}
	for i, p := range s.Ports {
		if p.Protocol == "tcp" && p.Last <= p.Port && b.Targets[i] != 0 &&
			!slices.Contains(e.Container.Accepted, b.Targets[i]) {
			ports = append(ports, i)
		}
	}
	return ports
}

// PassedOver reports whether the backend gets no new connections on the i-th port of its service, although
// it is ready.
func (b *BackendOf) PassedOver(i int) bool { return slices.Contains(b.Closed, i) }

// stopping makes a container drain that has got its stop signal. If it fails its check meanwhile, its
// connections may still finish.
func stopping(b *BackendOf, e *EndpointView) {
	b.Ready, b.Draining, b.Failed, b.Why = false, b.Ready, false, e.Why
}

// passOver keeps new connections away from containers that are not known to accept them yet, as long as
// another backend is. containers has their endpoints, by the keys of their backends.
func (d *derivation) passOver(sv *ServiceView, containers map[string]*Endpoint) {
	if len(containers) == 0 {
		return
	}
	closed := map[*BackendOf][]int{}
	served := make([]bool, len(sv.Ports))  // by a backend that is known to accept
	first := make([]string, len(sv.Ports)) // the key of a container that is
	for i := range sv.Backends {
		b := &sv.Backends[i]
		if !b.Ready {
			continue
		}
		e := containers[b.Key]
		if e != nil && e.Unproven() {
			closed[b] = d.unprovenPorts(sv, b, e)
		}
		for p := range served {
			if b.Targets[p] == 0 || slices.Contains(closed[b], p) {
				continue
			}
			served[p] = true
			switch {
			case e == nil || sv.Ports[p].Protocol != "tcp" || slices.Contains(sv.Spare, p):
			case first[p] == "":
				first[p] = b.Key
			case first[p] != b.Key:
				sv.Spare = append(sv.Spare, p)
			}
		}
	}
	for b, ports := range closed {
		ports = slices.DeleteFunc(ports, func(p int) bool { return !served[p] })
		if len(ports) == 0 {
			continue
		}
		b.Why = fmt.Sprintf("its port %d accepts no connections yet", b.Targets[ports[0]])
		if sv.Probe != nil {
			b.Why = "its check has no result yet"
		}
		if b.Ready = len(ports) < len(sv.Ports); b.Ready {
			b.Closed = ports
		}
	}
}

// unprovenPorts is Awaited, or all ports until the service's check has its first result.
func (d *derivation) unprovenPorts(sv *ServiceView, b *BackendOf, e *Endpoint) (ports []int) {
	if sv.Probe == nil {
		return sv.Awaited(b, e)
	}
	if d.HealthOf(d.sn, sv, b) == nil {
		for i := range sv.Ports {
			ports = append(ports, i)
		}
	}
	return ports
}

// secondary returns the further interfaces that a container has in the namespace of its primary one.
func (d *derivation) secondary(e *EndpointView) (list []*EndpointView) {
	for i := range d.Interfaces(e.Owner, spec.AttachmentID(e.ID)) {
		if i.Secondary && i.Serving && i.Namespace == e.Namespace && i.Network != e.Network && !i.Pending() {
			list = append(list, i)
		}
	}
	return list
}

// places returns an address of each interface, of the same IP version as like.
func places(interfaces []*EndpointView, like netip.Addr) (list []Place) {
	for _, e := range interfaces {
		if i := slices.IndexFunc(e.Addrs, func(a netip.Addr) bool { return a.Is4() == like.Is4() }); i >= 0 {
			list = append(list, Place{e.Network, e.Addrs[i]})
		}
	}
	return list
}

// VIPsOn returns the virtual addresses of the services that select an endpoint on a network, sorted.
func (v *View) VIPsOn(network string) (list []netip.Addr) {
	for s := range ascend(v.selecting, selecting{network: network}, func(s selecting) bool { return s.network == network }) {
		sv := v.service(s.namespace, s.name)
		list = append(list, sv.VIP, sv.VIP6)
	}
	slices.SortFunc(list, netip.Addr.Compare)
	return slices.DeleteFunc(slices.Compact(list), func(a netip.Addr) bool { return !a.IsValid() })
}

// selecting is a service under a network on which it selects an endpoint.
type selecting struct{ network, namespace, name string }

func compareSelecting(a, b selecting) int {
	return cmp.Or(cmp.Compare(a.network, b.network), compareKeys(a.namespace, a.name, b.namespace, b.name))
}

// MovesVIPs reports whether VIPsOn may differ for any network.
func (c *Changes) MovesVIPs() bool {
	return c.All || slices.ContainsFunc(c.Services, func(s Change[ServiceView]) bool {
		was, is := cmp.Or(s.Old, new(ServiceView)), cmp.Or(s.New, new(ServiceView))
		return !slices.Equal(was.networks, is.networks) || len(is.networks) > 0 && (was.VIP != is.VIP || was.VIP6 != is.VIP6)
	})
}

// ServiceCalled returns the service NAME[.NAMESPACE], or nil. A bare name that the default namespace lacks is
// looked for beside the endpoints that have it.
func (v *View) ServiceCalled(text string, endpoints []*EndpointView) *ServiceView {
	s := v.Service(spec.KeyOf(text))
	if s == nil && len(endpoints) > 0 {
		return v.service(endpoints[0].Namespace, text)
	}
	return s
}
