package kubernetes

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"nodenet/daemon/kubernetes/balancer"
	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
)

// admission keeps a Service from taking what nodenet's own objects have.
type admission struct {
	*writer
	*balancer.Candidate

	balancerRecord *state.Balancer // its next one; nil: it is no LoadBalancer
}

// nameRest is how long a name stays with a container that is gone. It may be in the middle of a deploy.
const nameRest = time.Minute

// admitName reports whether the Service may have its name.
func (a *admission) admitName() bool {
	key := a.Service.Key()
	for rec, o := range state.FindClaims[spec.Service](a.Snapshot, state.ByKey(key)) {
		if rec.ID.Class == state.Mirrored || rec.ID.Class == state.Owner && a.View.NodeByID(rec.ID.Owner) == nil {
			continue
		}
		fix := "rename or remove one of the two"
		if o.Source == spec.FromLabel {
			a.nameHeld[key] = time.Now()
			fix = "rename the Service, or change the label `nodenet.io/service` of the workload on " + a.View.NodeName(rec.ID.Owner)
		}
		a.Found.Add(mirror.Refused, "is not served: nodenet has a service "+a.Service.FullName()+" of its own", fix)
		return false
	}
	if a.Held != nil {
		return true
	}
	if a.names.holder(a.View, a.Service.Namespace, a.Service.Name, "") != nil {
		a.nameHeld[key] = time.Now()
	}
	if time.Since(a.nameHeld[key]) < nameRest {
		a.Found.Add(mirror.Refused, "is not served: a workload outside Kubernetes has the name "+a.Service.FullName(),
			"rename one of the two; the name is free a minute after that workload's end")
		return false
	}
	delete(a.nameHeld, key)
	return true
}

// admitVIPs reports whether the Service may have its ClusterIPs.
func (a *admission) admitVIPs() bool {
	own := a.Config.ServiceRange
	ranges := append([]netip.Prefix{own.Prefix, own.Prefix6}, a.record.Ranges...)
	const fix = "delete the Service, and create it again with another ClusterIP"
	for _, vip := range []netip.Addr{a.Service.VIP, a.Service.VIP6} {
		isResolver := vip == own.DNS || vip == spec.Twin(own.Prefix, own.Prefix6, own.DNS)
		switch {
		case !vip.IsValid():
		case isResolver && a.Service.Key() != state.ClusterDNS:
			a.Found.Add(mirror.Refused, fmt.Sprintf("is not served: its ClusterIP %s is the address of nodenet's resolver", vip), fix)
			return false
		case !isResolver && !spec.Within(vip, ranges):
			a.Found.Add(mirror.Refused, fmt.Sprintf("is not served: its ClusterIP %s is outside the service ranges", vip),
				fmt.Sprintf("add its range to %s in the ConfigMap %s/%s", mirror.SettingRanges, kubeapi.SystemNamespace, mirror.ObjectName))
			return false
		default:
			now := a.inForce()
			if !a.keeps("ClusterIP "+vip.String(), vipRival(a.Snapshot, vip), now != nil && now.IsVIP(vip), fix) {
				return false
			}
		}
	}
	return true
}

// inForce returns the Service as nodes serve it now, or nil.
func (a *admission) inForce() *state.ServiceView {
	if now := a.View.Service(a.Service.Key()); now != nil && now.Source == spec.FromKubernetes {
		return now
	}
	return nil
}

// keeps reports whether the Service gets something that a rival may want too; empty: none does. The side that has it
// keeps it.
func (a *admission) keeps(what, rival string, has bool, fix string) bool {
	switch {
	case rival == "":
		return true
	case has:
		a.Found.Add(mirror.Notice, fmt.Sprintf("keeps its %s, which %s asks for too", what, rival), "change "+rival)
		return true
	}
	a.Found.Add(mirror.Refused, fmt.Sprintf("does not get its %s, because %s has it", what, rival), fix)
	return false
}

// ownServices returns nodenet's services that may have one of some terms, as they are declared and as they are served.
func ownServices(sn *state.Snapshot, terms ...state.Term) (list []*state.ServiceView) {
	for _, term := range terms {
		for _, o := range sn.ServicesWith(term) {
			if o.Source != spec.FromKubernetes {
				list = append(list, o)
			}
		}
	}
	return list
}

func vipRival(sn *state.Snapshot, vip netip.Addr) string {
	v4, v6 := sn.ServiceRanges()
	for _, o := range ownServices(sn, state.ByAddr(vip), state.ByAddr(spec.Twin(v4, v6, vip)), state.ByAddr(spec.Untwin(v4, v6, vip))) {
		if o.WantsVIP(vip) {
			return "nodenet's service " + o.FullName()
		}
	}
	return ""
}

// admitPorts removes the node ports that the Service cannot have.
func (a *admission) admitPorts() {
	const fix = "choose another nodePort"
	const fixRange = "widen `nodeports` in the Nodefile of all nodes"
	now := a.inForce()
	for i := range a.Service.Ports {
		p := &a.Service.Ports[i]
		if p.NodePort == 0 {
			continue
		}
		what := fmt.Sprintf("node port %d/%s", p.NodePort, p.Protocol)
		has := now != nil && slices.ContainsFunc(now.Ports, func(o spec.ServicePort) bool {
			return o.NodePort == p.NodePort && o.Protocol == p.Protocol
		})
		if own := a.Config.ServiceRange.NodePorts; !own.Contains(p.NodePort) {
			a.Found.Add(mirror.Refused, fmt.Sprintf("does not get its %s, which is outside %s", what, own), fixRange)
			p.NodePort = 0
		} else if !a.keeps(what, a.portRival(p.NodePort, p.Protocol), has, fix) {
			p.NodePort = 0
		}
	}
	if port := a.Service.HealthPort; port != 0 {
		has := now != nil && now.HealthPort == port
		if !a.keeps(fmt.Sprintf("healthCheckNodePort %d", port), a.portRival(port, "tcp"), has, "choose another") {
			a.Service.HealthPort = 0
		}
	}
}

func (a *admission) portRival(port uint16, protocol string) string {
	for _, o := range ownServices(a.Snapshot, state.ByPort(port)) {
		if o.WantsNodePort(port, protocol) || o.HealthPort == port && protocol == "tcp" {
			return "nodenet's service " + o.FullName()
		}
	}
	return a.publisher(port, protocol, "")
}

// publisher names a published port on a node; empty: on any.
func (a *admission) publisher(port uint16, protocol string, on state.NodeID) string {
	for rec, p := range state.Find[spec.Publish](a.Snapshot, state.PublishedAt(port, port)...) {
		n := a.View.NodeByID(rec.ID.Owner)
		if publishes(p, port, protocol) && n != nil && (on == "" || on == n.ID) {
			return "the published port of " + n.Name
		}
	}
	return ""
}

// publishes reports whether other hosts reach a published port at a port of its node.
func publishes(p *spec.Publish, port uint16, protocol string) bool {
	return p.Protocol == protocol && p.HostPort <= port && port <= p.LastPort() && !p.HostAddr.IsLoopback()
}

// admitAddresses gives the service the addresses of its LoadBalancer and its externalIPs, as far as it may have them.
func (a *admission) admitAddresses() {
	if a.Service.Headless || a.Service.External != "" {
		return
	}
	add := func(addr netip.Addr, fix string) bool {
		has := a.Held != nil && slices.Contains(a.Held.Addresses, addr)
		rival, always := a.AddressRival(addr)
		if _, outside := a.Snapshot.HostAt(addr); outside {
			fix = fmt.Sprintf("to serve pods there, run `nodectl service add NAME.%s --select LABEL=VALUE --port PORT --address %s`",
				a.Service.Namespace, addr)
		}
		if !a.Service.Serves(addr) || slices.Contains(a.Service.Addresses, addr) || !a.keeps("address "+addr.String(), rival, has && !always, fix) {
			return false
		}
		a.Service.Addresses = append(a.Service.Addresses, addr)
		if !a.Pool.Contains(addr) && !a.KeepsARP(addr) {
			a.Service.Unpooled = append(a.Service.Unpooled, addr)
		}
		return true
	}
	var others []netip.Addr
	var served []netip.Addr
	served, a.balancerRecord = balancer.Allocate(a.Candidate, a, a.outbox)
	for _, addr := range served {
		if !a.Pool.Contains(addr) && !a.KeepsARP(addr) {
			others = append(others, addr)
		} else if add(addr, a.FixPoolAddr(addr, "ask for another")) && balancer.IsOnLAN(a.View, addr) {
			a.Service.Announce = true
		}
	}
	for _, addr := range others {
		if a.Service.Announce && balancer.IsOnLAN(a.View, addr) { // nodes would answer ARP for it too
			a.Found.Add(mirror.Refused, fmt.Sprintf("is not served at its address %s beside one from the pool", addr), "add it to the pool")
		} else {
			add(addr, "delete the Service, and create it again")
		}
	}
	for _, text := range a.Object.Spec.ExternalIPs {
		addr, err := netip.ParseAddr(text)
		switch {
		case slices.Contains(a.Service.Addresses, addr):
		case err != nil || !addr.IsGlobalUnicast():
			a.Found.Add(mirror.Refused, fmt.Sprintf("does not get its external IP %q, which no host can have", text), "")
		case a.Pool.Contains(addr):
			a.Found.Add(mirror.Refused, fmt.Sprintf("does not get its external IP %s, which is in the pool", addr),
				"use the type LoadBalancer, and ask for it with loadBalancerIP")
		case a.Service.Announce: // nodes would answer ARP for it too
			a.Found.Add(mirror.Refused, fmt.Sprintf("does not get its external IP %s beside an address from the pool", addr),
				"move it to a second Service")
		default:
			add(addr, "choose another")
		}
	}
}

// AddressRival names what has an external address; empty: nothing has. always means that it wins even if it came later.
func (a *admission) AddressRival(addr netip.Addr) (rival string, always bool) {
	if a.isIngressPoolAddr(addr) && balancer.OffersToShare(a.Object, addr) {
		return a.rivalBesideIngress(addr), true
	}
	for _, o := range ownServices(a.Snapshot, state.ByAddr(addr)) {
		if slices.Contains(o.Addresses, addr) && (o.Announce || a.sharesPort(o.Ports) || a.NodeAt(addr) == nil) {
			return "nodenet's service " + o.FullName(), a.sharesPort(o.Ports) // the load balancer has no order for those
		}
	}
	if purpose := a.reservedFor(a.View, addr); purpose != "" {
		return purpose, true
	}
	if n, outside := a.Snapshot.HostAt(addr); outside {
		return outsideNode(n), true
	} else if n != nil {
		return a.portRivalOn(n, addr), true
	}
	for i := range a.View.Networks {
		if n := &a.View.Networks[i]; !n.OnLAN() && spec.Within(addr, n.Ranges()) {
			return "network " + n.Name, true
		}
	}
	// Only a pool makes an address Kubernetes' own.
	return a.machineAt(addr), !a.Pool.Contains(addr) && !a.KeepsARP(addr)
}

// machineAt names the machine or workload that has an address, as far as nodenet knows; empty: none has.
func (a *admission) machineAt(addr netip.Addr) string {
	if m := a.Snapshot.Machines().ByAddr[addr]; m != nil {
		return "the machine " + m.ID
	}
	if e := a.View.WorkloadAt(addr); e != nil {
		return "the workload " + e.FullName()
	}
	for range state.Find[spec.Reservation](a.Snapshot, state.ByAddr(addr)) {
		return "a DHCP reservation"
	}
	if s := a.View.OwnServiceOf(addr); s != nil && !a.Pool.Contains(addr) { // that service may forward to a LoadBalancer
		return "a backend of nodenet's service " + s.FullName()
	}
	return ""
}

// isLentTo reports whether a node has an address only on behalf of the Service. kube-vip adds the addresses in statuses
// to a NIC as single ones.
func (a *admission) isLentTo(n *state.NodeView, addr netip.Addr) bool {
	isOwn := addr == n.Advertise || addr == n.Underlay || slices.Contains(n.Translated(), addr) ||
		slices.ContainsFunc(n.LANs, func(l state.LAN) bool { return l.Addr.Addr() == addr })
	return !isOwn && a.Pool.Contains(addr) && slices.Contains(balancer.StatusAddrs(a.Object), addr)
}

func (a *admission) sharesPort(others []spec.ServicePort) bool {
	return slices.ContainsFunc(others, func(o spec.ServicePort) bool {
		return slices.ContainsFunc(a.Service.Ports, func(p spec.ServicePort) bool {
			return p.Protocol == o.Protocol && o.Port <= p.Port && p.Port <= max(o.Port, o.Last)
		})
	})
}

// portRivalOn names what has one of the Service's ports at an address of a node.
func (a *admission) portRivalOn(n *state.NodeView, addr netip.Addr) string {
	var own []spec.ServicePort
	for _, p := range n.ListenPorts() {
		own = append(own, spec.ServicePort{Protocol: p.Protocol, Port: p.Port})
	}
	lent := a.isLentTo(n, addr) // no client expects the node's DNS server or ingress there
	if !lent {
		own = append(own, spec.ServicePort{Protocol: "udp", Port: 53}, spec.ServicePort{Protocol: "tcp", Port: 53})
	}
	if web := a.Config.Node.Ingress; !lent && len(a.View.Ingress) > 0 && !web.Off {
		own = append(own, spec.ServicePort{Protocol: "tcp", Port: web.HTTP}, spec.ServicePort{Protocol: "tcp", Port: web.HTTPS})
	}
	if a.sharesPort(own) {
		return "nodenet on " + n.Name
	}
	for _, p := range a.Service.Ports {
		if rival := a.publisher(p.Port, p.Protocol, n.ID); rival != "" {
			return rival
		}
		for _, o := range ownServices(a.Snapshot, state.ByPort(p.Port)) {
			if o.WantsNodePort(p.Port, p.Protocol) {
				return "nodenet's service " + o.FullName()
			}
		}
	}
	return ""
}
