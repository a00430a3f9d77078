package kubernetes

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/daemon/runtime/kubernetes/kubeapi"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
)

// allocate returns a new address that has the IP version of a ClusterIP; invalid: there is none. It reports why a
// requested one is not available.
func (b *balancer) allocate(vip netip.Addr) netip.Addr {
	if asked := b.request.beside(vip); asked.IsValid() {
		if why := b.whyNotAsked(asked); why != "" {
			const fix = "change or remove the request, or add the address to a pool in the ConfigMap " +
				kubeapi.SystemNamespace + "/" + ObjectName
			b.found.add(refused, fmt.Sprintf("does not get its %s %s, because %s", b.request.field, asked, why),
				b.fixPoolAddr(asked, fix))
			return netip.Addr{}
		}
		return asked
	}
	from := b.source()
	isFree := func(addr netip.Addr) bool {
		return addr.BitLen() == vip.BitLen() && from.contains(addr) && b.whyTaken(addr) == ""
	}
	preferred := slices.Concat(b.pool.offered[b.svc.Key()], b.last.Addrs, b.last.Lost)
	if metalAnnotation(b.svc, metalSharing) != "" {
		preferred = append(preferred, b.pool.inUse()...)
	}
	if i := slices.IndexFunc(preferred, isFree); i >= 0 {
		return preferred[i]
	}
	// The address of a static name comes last: the name may be a machine's, or be meant for this Service.
	names := ipam.StaticNames(b.sn)
	if addr := from.first(vip, func(addr netip.Addr) bool { return names[addr] == "" && isFree(addr) }); addr.IsValid() {
		return addr
	}
	return from.first(vip, func(addr netip.Addr) bool { return names[addr] != "" && isFree(addr) })
}

// source returns the pool for a Service that asks for no address.
func (b *balancer) source() poolRanges {
	if b.request.pool != "" {
		return b.pool.named[b.request.pool]
	}
	if former := b.pool.named[metalAnnotation(b.svc, metalFromPool)]; former != nil {
		return former
	}
	return b.pool.ranges
}

// whyNotAsked returns why the Service cannot have an address that it asks for; empty: it can.
func (b *balancer) whyNotAsked(addr netip.Addr) string {
	if named := b.pool.named[b.request.pool]; named != nil && !named.contains(addr) {
		return fmt.Sprintf("it is not in the pool %q", b.request.pool)
	}
	if !b.pool.contains(addr) {
		return "it is in no pool"
	}
	return b.whyTaken(addr)
}

// whyTaken returns what keeps the Service from an address of a pool; empty: nothing does.
func (b *balancer) whyTaken(addr netip.Addr) string {
	for _, other := range b.pool.otherUsers(b.svc, addr) {
		if why := whyNotShare(b.svc, other); why != "" {
			return "the Service " + other.Key() + " has it, and " + why
		}
	}
	if user := b.userOf(addr); user != "" {
		return user + " has it"
	}
	if isLANEdge(b.v, addr) {
		return "it is the first or last address of its LAN"
	}
	return ""
}

// userOf names what has an address outside Kubernetes; empty: nothing has.
func (b *balancer) userOf(addr netip.Addr) string {
	if n := b.nodeAt(addr); n != nil {
		return "the node " + n.Name
	}
	rival, _ := b.addressRival(addr)
	return rival
}

// isLANEdge reports whether an address is the first or last of a node's LAN, which no host can have.
func isLANEdge(v *state.View, addr netip.Addr) bool {
	for i := range v.Nodes {
		for _, l := range v.Nodes[i].LANs {
			if l.Addr.Contains(addr) && !state.Covers(l.Addr, addr) {
				return true
			}
		}
	}
	return false
}

// reportWaiting reports why a pool has no address beside a ClusterIP.
func (b *balancer) reportWaiting(vip netip.Addr) {
	const fixPool = "name all addresses of the pool in `nodectl kubernetes manifest --pool FIRST-LAST | kubectl apply -f -`"
	from := b.source()
	switch name := b.request.pool; {
	case b.lacksPool():
		b.found.add(refused, fmt.Sprintf("gets no address, because nodenet has no pool %q, and does not read those of MetalLB", name),
			addPool(name)+", or remove the annotation "+metalPool)
	case len(from) == 0:
		b.found.add(notice, "waits for an address, because there is no pool", fixPool)
	default:
		text := "waits for an address, because the pool has no free one"
		first := from.first(vip, netip.Addr.IsValid)
		if first.IsValid() && b.userOf(first) != "" {
			text += fmt.Sprintf(" (%s has %s)", b.userOf(first), first)
		}
		fix := fixPool
		if name = cmp.Or(name, metalAnnotation(b.svc, metalFromPool)); b.pool.named[name] != nil {
			fix = fmt.Sprintf("enlarge %s%s in the ConfigMap %s/%s", settingNamedPool, name, kubeapi.SystemNamespace, ObjectName)
		}
		b.found.add(notice, text, fix)
	}
}

// portWinner returns the Service that has an address in its status too, and keeps a port that both want; nil: none does.
// The one that is served there keeps it, or else the older.
func (b *balancer) portWinner(addr netip.Addr) *kubeapi.Service {
	serves := func(svc, rival *kubeapi.Service) bool {
		s, ok := state.Lookup[spec.Service](b.sn, mirroredID(state.KindService, svc.Key()))
		return ok && slices.Contains(s.Addresses, addr) &&
			slices.ContainsFunc(s.Ports, func(p spec.ServicePort) bool { return hasPort(rival, p.Protocol, p.Port) })
	}
	for _, other := range b.pool.otherUsers(b.svc, addr) {
		if commonPort(b.svc, other) == "" || !slices.Contains(b.pool.holders[addr], other) {
			continue
		}
		own := serves(b.svc, other)
		theirs := serves(other, b.svc)
		if theirs && !own || theirs == own && byAge(&other.Meta, &b.svc.Meta) < 0 {
			return other
		}
	}
	return nil
}

// maySharePorts reports whether nodes may serve the Service at an address that other statuses may have too. Services
// that no longer meet the rules for sharing keep the address, because their manifests change one after the other.
func (b *balancer) maySharePorts(addr netip.Addr) bool {
	if !b.pool.contains(addr) {
		return true
	}
	if winner := b.portWinner(addr); winner != nil {
		b.found.add(refused, fmt.Sprintf("is not served at its address %s, because the Service %s has the port %s there",
			addr, winner.Key(), commonPort(b.svc, winner)), "change the port, or ask for another address")
		return false
	}
	for _, other := range b.pool.otherUsers(b.svc, addr) {
		if commonPort(b.svc, other) != "" {
			continue // that one is refused
		}
		shares := fmt.Sprintf("shares its address %s with the Service %s", addr, other.Key())
		if why := whyNotShare(b.svc, other); why != "" {
			b.found.add(notice, shares+", although "+why, "correct that, or let one of them ask for another address")
			break
		}
	}
	return true
}
