package kubernetes

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
)

// boundary keeps EndpointSlices from publishing what lies outside Kubernetes. The zero value is ready.
type boundary struct {
	// watched has the slices with a backend that is no pod, and their refused backends. What has such an address can
	// change without a change in Kubernetes. So can what has an external address of the Services in external.
	watched  map[string]map[string]mirror.Problems // by the keys of the Service and of the slice
	external map[string]bool
	stale    bool // a record of nodenet has changed since checked
	checked  time.Time
}

// note follows a record. It skips the kinds that change often and give no address an owner.
func (b *boundary) note(r *state.Record) {
	switch e, _ := r.Val().(*state.Endpoint); {
	case r.ID.Class == state.Mirrored, r.ID.Kind == state.KindHealth, r.ID.Kind == state.KindReleased:
	case r.ID.Kind == state.KindNameClaim:
	case r.ID.Kind == state.KindEndpoint && (e == nil || e.IsPod()):
	default:
		b.stale = true
	}
}

// markWatched makes the watched objects due whose verdict may have changed, at most twice in retryInterval.
func (w *writer) markWatched() {
	b := &w.boundary
	if b.watched == nil {
		b.watched = map[string]map[string]mirror.Problems{}
		b.external = map[string]bool{}
	}
	if time.Since(b.checked) < retryInterval/2 {
		return
	}
	for _, bySlice := range b.watched {
		for key, found := range bySlice {
			if b.stale || len(found) > 0 {
				w.due.slices[key] = true
			}
		}
	}
	if b.stale {
		maps.Copy(w.due.services, b.external)
	}
	b.stale = false
	b.checked = time.Now()
}

// admitSlice returns the record of a slice without the backends that it may not have; nil: it has none.
func (w *writer) admitSlice(sn *state.Snapshot, key string) *state.Slice {
	slice := translateSlice(w.sliceOf[key])
	if key == state.APIServerSlice {
		return slice
	}
	service, _ := state.SplitBackendKey(key)
	v := sn.View()
	var admitted []state.SliceBackend
	var found mirror.Problems
	watched := false
	for _, b := range cmp.Or(slice, &state.Slice{}).Backends {
		isPod, workload := v.PodAt(b.Addr)
		awaitsPod := !isPod && workload == nil && v.IsForWorkloads(b.Addr) // the view skips it until then
		var owner string
		switch {
		case isPod, awaitsPod && b.Pod:
		case awaitsPod:
			owner = "a network of nodenet, and to no pod"
		case workload != nil:
			owner = "the workload " + workload.Title()
		default:
			owner = w.backendOwner(sn, b.Addr, slice.Ports)
		}
		watched = watched || !isPod
		if owner != "" && isGranted(sn, service, b.Addr) {
			continue // the granted backend takes its place
		}
		if owner != "" {
			found.Add(mirror.Refused, fmt.Sprintf("does not get its endpoint %s, which belongs to %s", b.Addr, owner),
				"to allow it, run `"+grantCommand(service, b.Addr, slice.Ports)+"`")
		}
		if owner == "" || awaitsPod {
			b.Pod = b.Pod || v.IsForWorkloads(b.Addr) // so that nodes skip it while no pod has it
			admitted = append(admitted, b)
		}
	}
	w.watchSlice(service, key, watched, found)
	if len(admitted) == 0 {
		return nil
	}
	slice.Backends = admitted
	return slice
}

func (w *writer) watchSlice(service, key string, watched bool, found mirror.Problems) {
	all := w.boundary.watched
	if !slices.Equal(all[service][key], found) {
		w.due.services[service] = true
	}
	switch {
	case !watched:
		delete(all[service], key)
		if len(all[service]) == 0 {
			delete(all, service)
		}
	case all[service] == nil:
		all[service] = map[string]mirror.Problems{key: found}
	default:
		all[service][key] = found
	}
}

// reportEndpoints adds the problems of a Service's slices.
func (w *writer) reportEndpoints(service string, found *mirror.Problems) {
	bySlice := w.boundary.watched[service]
	for _, key := range slices.Sorted(maps.Keys(bySlice)) {
		for _, p := range bySlice[key] {
			found.Add(mirror.Refused, p.Text, p.Fix)
		}
	}
}

// isGranted reports whether an administrator of nodenet has added an address to the backends of a Service.
func isGranted(sn *state.Snapshot, service string, addr netip.Addr) bool {
	for _, b := range state.All[state.Backend](sn) {
		if b.Addr == addr && b.Namespace+"/"+b.Service == service {
			return true
		}
	}
	return false
}

func grantCommand(service string, addr netip.Addr, ports []spec.Port) string {
	namespace, name, _ := strings.Cut(service, "/")
	backend := addr.String()
	if len(ports) == 1 {
		backend = state.BackendKey(addr, ports[0].Port)
	}
	return "nodectl service backend add " + name + "." + namespace + " " + backend
}

// backendOwner names what has the address or a port of a backend that is no workload; empty: Kubernetes may use it.
func (w *writer) backendOwner(sn *state.Snapshot, addr netip.Addr, ports []spec.Port) string {
	v := sn.View()
	if n, outside := sn.HostAt(addr); outside {
		return outsideNode(n)
	} else if n != nil {
		return w.portOwner(sn, n, addr, ports)
	}
	if owner := w.reservedFor(v, addr); owner != "" && !w.isClusterIP(sn, addr) {
		return owner
	}
	for _, s := range sn.ServicesWith(state.ByAddr(addr)) {
		if s.Source != spec.FromKubernetes && slices.Contains(s.Addresses, addr) {
			return "nodenet's service " + s.FullName()
		}
	}
	if n := sn.GatewayOutsideKubernetes(addr); n != nil {
		return "a network behind " + outsideNode(n)
	}
	return ""
}

func outsideNode(n *state.NodeView) string { return "the node " + n.Name + " outside Kubernetes" }

// isClusterIP reports whether a Service of Kubernetes has an address, and no service of nodenet wants it.
func (w *writer) isClusterIP(sn *state.Snapshot, addr netip.Addr) bool {
	if vipRival(sn, addr) != "" {
		return false
	}
	for _, svc := range w.Services.Objects {
		if slices.Contains(svc.Spec.ClusterIPs, addr.String()) {
			return spec.Within(addr, w.record.Ranges) && addr != w.Config.ServiceRange.DNS
		}
	}
	return false
}

// portOwner names what has one of some ports on a node of Kubernetes, but is no part of it; empty: nothing has.
func (w *writer) portOwner(sn *state.Snapshot, n *state.NodeView, addr netip.Addr, ports []spec.Port) string {
	v := sn.View()
	own := n.ListenPorts()
	// The ingress would take the requests for those of a trusted node. A hostNetwork pod may have its ports instead.
	if watcher, ok := state.Lookup[state.Watcher](sn, watcherID(n.ID)); ok && watcher.Ingress && len(v.Ingress) > 0 {
		web := w.Config.Node.Ingress
		own = append(own, spec.Port{Protocol: "tcp", Port: web.HTTP}, spec.Port{Protocol: "tcp", Port: web.HTTPS})
	}
	for _, p := range ports {
		if p.Port == 0 {
			continue
		}
		with := fmt.Sprintf(" with the port %d/%s", p.Port, p.Protocol)
		if slices.Contains(own, spec.Port{Protocol: p.Protocol, Port: p.Port}) {
			return "nodenet on " + n.Name + with
		}
		for rec, x := range state.Find[spec.Publish](sn, state.PublishedAt(p.Port, p.Port)...) {
			e := v.Workload(x.Workload)
			if rec.ID.Owner == n.ID && publishes(x, p.Port, p.Protocol) && (e == nil || !e.IsPod()) {
				return "what " + n.Name + " publishes" + with
			}
		}
		for _, s := range ownServices(sn, state.ByPort(p.Port), state.ByAddr(addr)) {
			isAt := slices.Contains(s.Addresses, addr) && slices.ContainsFunc(s.Ports, func(o spec.ServicePort) bool {
				return o.Protocol == p.Protocol && o.Port <= p.Port && p.Port <= max(o.Port, o.Last)
			})
			if isAt || s.WantsNodePort(p.Port, p.Protocol) {
				return "nodenet's service " + s.FullName() + with
			}
		}
	}
	return ""
}

// metadataAddrs are those of clouds' metadata services that are not link-local: Amazon, Google, Azure, Alibaba, Oracle.
var metadataAddrs = []string{"fd00:ec2::254", "fd20:ce::254", "168.63.129.16", "100.100.100.200", "192.0.0.192"}

// reservedFor names the purpose of an address that is no host's and no workload's; empty: it has none.
func (w *writer) reservedFor(v *state.View, addr netip.Addr) string {
	own := w.Config.ServiceRange
	ranges := append([]netip.Prefix{own.Prefix, own.Prefix6, v.DeviceRange, v.Encryption.Range, state.AliasRange,
		state.AliasRange6}, w.record.Ranges...)
	switch {
	case spec.Within(addr, ranges):
		return "a range of services, devices or tunnels"
	case addr == own.DNS || slices.Contains(v.FloatingAddrs(state.RoleIngress|state.RoleDNS), addr):
		return "the ingress or DNS"
	case addr.IsLinkLocalUnicast() || slices.Contains(metadataAddrs, addr.String()):
		return "each node's own link or metadata service"
	}
	for i := range v.Nodes {
		n := &v.Nodes[i]
		for _, b := range n.Blocks {
			if v.Network(b.Network) == nil && b.Prefix.Contains(addr) { // only that node's Nodefile has it
				return "network " + b.Network
			}
		}
	}
	return ""
}
