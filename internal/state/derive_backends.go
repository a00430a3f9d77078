package state

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"nodenet/spec"
	"nodenet/spec/word"
)

// KindBackend: class Cluster, key "<namespace>/<service>/<addr>", value Backend.
// KindAdmin: class Cluster, key "<namespace>/<service>/<backend>", value Admin.
const (
	KindBackend Kind = "backend"
	KindAdmin   Kind = "admin"
)

// Backend is an explicit backend that was added to a service by command.
type Backend struct {
	Namespace string `json:"namespace" cbor:"11,keyasint"`
	Service   string `json:"service" cbor:"12,keyasint"`
	spec.Backend
}

// Validate implements value.
func (b *Backend) Validate() error {
	if !word.IsLabel(b.Namespace) || !word.IsLabel(b.Service) {
		return fmt.Errorf("service %q in namespace %q: not DNS labels", b.Service, b.Namespace)
	}
	if !word.OfHost(b.Addr) {
		return fmt.Errorf("address %s: not the address of a host", b.Addr)
	}
	if b.Via != "" && !word.IsLabel(b.Via) {
		return fmt.Errorf("node %q: not a DNS label", b.Via)
	}
	return checkWeight(b.Weight)
}

// Admin is an operator's setting of one backend of a service, by command. The
// record's key is "<namespace>/<service>/<backend>"; the backend is what
// EndpointKey or BackendKey returns.
type Admin struct {
	Namespace string `json:"namespace" cbor:"1,keyasint"`
	Service   string `json:"service" cbor:"2,keyasint"`
	Backend   string `json:"backend" cbor:"3,keyasint"`
	Weight    int    `json:"weight,omitempty" cbor:"4,keyasint,omitempty"` // 1 to 256; 0: as declared
	Drain     bool   `json:"drain,omitempty" cbor:"5,keyasint,omitempty"`  // no new connections, flows stay
	// Until is when the remaining connections are reset, by the cluster's clocks; 0: never.
	Until spec.Time `json:"until,omitzero" cbor:"6,keyasint,omitempty"`
	// Ended is set once Until is over. One node writes it, so that all have the same
	// at one revision.
	Ended bool `json:"ended,omitempty" cbor:"7,keyasint,omitempty"`
}

// Validate implements value.
func (a *Admin) Validate() error { return checkWeight(a.Weight) }

// Key returns the record key.
func (a Admin) Key() string { return a.Namespace + "/" + a.Service + "/" + a.Backend }

func checkWeight(weight int) error {
	if weight < 0 || weight > spec.MaxWeight {
		return fmt.Errorf("weight %d: want 1 to %d", weight, spec.MaxWeight)
	}
	return nil
}

// SplitBackendKey splits the key of a record about one backend into the service
// and the rest, which may hold slashes. Both are empty for another key.
func SplitBackendKey(key string) (service, backend string) {
	if parts := strings.SplitN(key, "/", 3); len(parts) == 3 {
		return parts[0] + "/" + parts[1], parts[2]
	}
	return "", ""
}

// StrayBackends returns the backends that one node added while another one removed their service.
func (sn *Snapshot) StrayBackends() iter.Seq2[Record, *Backend] {
	return values(sn.tables.kind(KindBackend), func(r *Record) (*Backend, bool) {
		key, _ := SplitBackendKey(r.ID.Key)
		service := sn.tables.get(ID{Class: Cluster, Kind: KindService, Key: key})
		if service == nil || !service.Deleted || len(sn.tables.find(ID{Kind: KindService}, ByKey(key))) > 0 {
			return nil, false
		}
		return valueOf[Backend](r)
	})
}

func backendChanged(d *derivation, e edit) {
	service, _ := SplitBackendKey(e.new.ID.Key)
	d.dirty.services[service] = true
	if b, ok := valueOf[Backend](e.new); ok && b.Workload.ID != "" {
		// One that is no longer needed stays: it costs a look at a service.
		d.workloads.put(workloadOf{b.Workload.ID, service})
	}
}

// Labels of an endpoint that mean something to services.
const (
	// LabelWeight is its share as a backend, 1 to 256; anything else: 1.
	LabelWeight = "nodenet.io/weight"
	// LabelService makes a service of this name in the endpoint's namespace. Its
	// settings are labels of their own: see package node.
	LabelService = "nodenet.io/service"
	// LabelIngress leads web requests for HOST/PATH to that service; see package
	// ingress/webroutes.
	LabelIngress = "nodenet.io/ingress"
)

// Steps is in how many steps a backend that starts slowly gets to its whole
// share; see Health.Step.
const Steps = 8

// BackendKey names an explicit backend in Admin and Health records: its address,
// with its port if it has one.
func BackendKey(a netip.Addr, port uint16) string {
	if port == 0 {
		return a.String()
	}
	return netip.AddrPortFrom(a, port).String()
}

// EndpointKey names an endpoint there. IDs are unique on one node only. That of a
// lease names the lease, which any node may renew.
func EndpointKey(owner NodeID, id string) string {
	if strings.HasPrefix(id, leaseID) {
		return id
	}
	return id + "@" + string(owner)
}

// backends resolves a service's selector and its explicit backends. Of two
// with one address and port the first stays. Its check, the operator's settings,
// its closed ports and the state of its node then change each of them, in this order.
func (d *derivation) backends(sv *ServiceView) {
	seen := map[netip.AddrPort]bool{}
	add := func(b BackendOf, port uint16) {
		if k := netip.AddrPortFrom(b.Addr, port); !seen[k] && sv.Serves(b.Addr) {
			seen[k] = true
			sv.Backends = append(sv.Backends, b)
		}
	}
	containers := map[string]*Endpoint{}
	for e := range d.selected(sv) {
		b := d.backend(sv, e)
		var others []*EndpointView
		if e.Container != nil {
			containers[b.Key], others = e.Endpoint, d.secondary(e)
		}
		for _, i := range append(others, e) {
			d.shadow(sv, i)
		}
		b.Others = places(others, b.Addr)
		port := uint16(0)
		if e.Mode == spec.ModeHost && len(b.Targets) > 0 { // such workloads share the address of their node
			port = b.Targets[0]
		}
		twin := b
		d.locateEndpoint(sv, &b, e)
		add(b, port)
		if twin.Addr = e.twin(); twin.Addr.IsValid() {
			twin.Targets, twin.Others = slices.Clone(b.Targets), places(others, twin.Addr)
			d.locateEndpoint(sv, &twin, e)
			add(twin, 0) // one backend to operators and checks, by its key
		}
	}
	explicit := func(x *spec.Backend) {
		b := BackendOf{Key: BackendKey(x.Addr, x.Port), Addr: x.Addr, Hostname: x.Hostname, Ready: true,
			Weight: weight(x.Weight), Targets: make([]uint16, len(sv.Ports))}
		for i, p := range sv.Ports {
			b.Targets[i] = cmp.Or(x.Port, p.Target, p.Port)
		}
		if e := d.View.Workload(x.Workload); x.Workload.ID != "" && (e == nil || !slices.Contains(e.Addrs, x.Addr)) {
			b.Ready, b.Failed, b.Why = false, true, "its workload "+x.Workload.ID+" is gone"
		}
		b.Host = d.hostOf(sv.Key(), x)
		d.checked(sv, &b)
		d.locate(sv, &b, x.Via, "")
		add(b, x.Port)
	}
	for i := range sv.Explicit {
		explicit(&sv.Explicit[i])
	}
	if sv.Source == spec.FromKubernetes {
		d.mirroredBackends(sv)
	}
	overrides := d.sn.Overrides(&sv.Service)
	for r := range d.sn.tables.scan(ID{Class: Cluster, Kind: KindBackend, Key: sv.Key() + "/"}) {
		if b, ok := valueOf[Backend](r); ok && !overrides && b.Namespace == sv.Namespace && b.Service == sv.Name {
			explicit(&b.Backend)
		}
	}
	d.weigh(sv)
	d.administer(sv)
	d.formerShadows(sv)
	d.passOver(sv, containers)
	d.drainNodes(sv)
	d.damp(sv)
	d.markPathFaults(sv)
	slowStart(sv)
	slices.SortFunc(sv.Backends, compareBackends)
	sv.Backends = slices.Clone(sv.Backends) // append left room for up to as many again
}

// Overrides reports whether a service of a Nodefile hides one of a command or a file. The Backend records belong to
// the hidden one then.
func (sn *Snapshot) Overrides(s *spec.Service) bool {
	return s.Source == spec.FromNodefile && sn.Has(ID{Class: Cluster, Kind: KindService, Key: s.Key()})
}

func compareBackends(a, b BackendOf) int {
	return cmp.Or(a.Addr.Compare(b.Addr), slices.Compare(a.Targets, b.Targets), strings.Compare(a.Endpoint, b.Endpoint),
		strings.Compare(a.Hostname, b.Hostname))
}

// backend is what an endpoint is to a service.
func (d *derivation) backend(sv *ServiceView, e *EndpointView) BackendOf {
	b := BackendOf{
		Key: EndpointKey(e.Owner, e.ID), Addr: e.Addrs[0], Hostname: e.Name,
		Endpoint: e.ID, Node: e.Owner,
		Ready: e.Serving && e.Why == "", Weight: labelWeight(e.Labels), Targets: make([]uint16, len(sv.Ports)),
	}
	switch n := d.NodeByID(e.Owner); {
	case e.Serving:
		b.Why = e.Why
	case n != nil && n.Refused():
		b.Why = n.Name + " has an invalid record: see `nodectl conflicts`"
	case n != nil && !n.Serving():
		b.Why = n.Name + " " + n.Verdict.Reason
	case !e.Ready:
		b.Why = cmp.Or(e.Why, "endpoint is not ready")
	case e.Refused != "":
		b.Why = e.Refused
	default:
		b.Why = "its network is local to " + n.Name
	}
	for i, p := range sv.Ports {
		b.Targets[i] = target(p, e.Ports)
	}
	stops := e.Serving && e.Container != nil && e.Container.Stopping
	b.Ready = b.Ready || stops
	d.checked(sv, &b)
	if stops {
		stopping(&b, e)
	}
	return b
}

// KindWeight: class Cluster, key as of spec.Weight.Key, value spec.Weight. The weight of an Admin counts before it.
const KindWeight Kind = "weight"

func weightChanged(d *derivation, e edit) {
	service, _, _ := strings.Cut(e.new.ID.Key, "/")
	d.dirty.services[spec.KeyOf(service)] = true
}

// Weighs reports whether a weight names a backend of its service.
func (v *View) Weighs(w *spec.Weight, b *BackendOf) bool {
	e := v.Endpoint(b.Node, b.Endpoint)
	if e == nil {
		return b.Key == w.Backend
	}
	a, _ := netip.ParseAddr(w.Backend)
	return e.Name == w.Backend || e.FullName() == w.Backend || slices.Contains(e.Names(), w.Backend) ||
		slices.Contains(e.Addrs, a)
}

// weigh applies the weights of files.
func (d *derivation) weigh(sv *ServiceView) {
	for _, w := range values(d.sn.tables.scan(ID{Class: Cluster, Kind: KindWeight, Key: sv.FullName() + "/"}),
		valueOf[spec.Weight]) {
		for i := range sv.Backends {
			if b := &sv.Backends[i]; d.Weighs(w, b) {
				b.Weight = weight(w.Weight)
			}
		}
	}
}

// administer applies the operator's settings to the backends. One that is not
// ready has no connections to drain.
func (d *derivation) administer(sv *ServiceView) {
	for r := range d.sn.tables.scan(ID{Class: Cluster, Kind: KindAdmin, Key: sv.Key() + "/"}) {
		a, ok := valueOf[Admin](r)
		if !ok {
			continue
		}
		for i := range sv.Backends {
			b := &sv.Backends[i]
			if b.Key != a.Backend {
				continue
			}
			if a.Weight > 0 {
				b.Weight = weight(a.Weight)
			}
			switch {
			case !a.Drain:
			case a.Ended:
				b.Ready, b.Failed, b.Why = false, true, "drained"
			case b.Ready:
				b.Ready, b.Draining, b.Why = false, true, "draining"
			}
		}
	}
}

// slowStart gives each backend its part of its share. Weights are whole
// numbers, so all of a service are scaled up while one of them starts.
func slowStart(sv *ServiceView) {
	starts, highest := false, uint16(1)
	for i := range sv.Backends {
		b := &sv.Backends[i]
		b.Declared = b.Weight
		starts = starts || b.Step > 0
		highest = max(highest, b.Weight)
	}
	if !starts {
		return
	}
	scale := max(1, min(Steps, spec.MaxWeight/int(highest)))
	for i := range sv.Backends {
		b := &sv.Backends[i]
		w := int(b.Weight) * scale
		if b.Step > 0 {
			w = max(1, w*int(min(b.Step, Steps))/Steps)
		}
		b.Weight = weight(w)
	}
}

// weight bounds a weight to 1 … MaxWeight.
func weight(w int) uint16 { return uint16(min(max(w, 1), spec.MaxWeight)) }

// labelWeight is the weight that an endpoint's labels give it.
func labelWeight(labels map[string]string) uint16 {
	if text, ok := labels[LabelWeight]; ok {
		if w, err := strconv.Atoi(text); err == nil {
			return weight(w)
		}
	}
	return 1
}
