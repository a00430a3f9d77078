package balancer

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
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
				kubeapi.SystemNamespace + "/" + mirror.ObjectName
			b.Found.Add(mirror.Refused, fmt.Sprintf("does not get its %s %s, because %s", b.request.field, asked, why),
				b.FixPoolAddr(asked, fix))
			return netip.Addr{}
		}
		return asked
	}
	from := b.source()
	isFree := func(addr netip.Addr) bool {
		return addr.BitLen() == vip.BitLen() && from.contains(addr) && b.whyTaken(addr) == ""
	}
	preferred := slices.Concat(b.Pool.Offered[b.Object.Key()], b.last.Addrs, b.last.Lost)
	if metalAnnotation(b.Object, MetalSharing) != "" {
		preferred = append(preferred, b.Pool.inUse()...)
	}
	if i := slices.IndexFunc(preferred, isFree); i >= 0 {
		return preferred[i]
	}
	// The address of a static name comes last: the name may be a machine's, or be meant for this Service.
	names := ipam.StaticNames(b.Snapshot)
	if addr := from.first(vip, func(addr netip.Addr) bool { return names[addr] == "" && isFree(addr) }); addr.IsValid() {
		return addr
	}
	return from.first(vip, func(addr netip.Addr) bool { return names[addr] != "" && isFree(addr) })
}

// source returns the pool for a Service that asks for no address.
func (b *balancer) source() poolRanges {
	if b.request.pool != "" {
		return b.Pool.named[b.request.pool]
	}
	if former := b.Pool.named[metalAnnotation(b.Object, metalFromPool)]; former != nil {
		return former
	}
	return b.Pool.ranges
}

// whyNotAsked returns why the Service cannot have an address that it asks for; empty: it can.
func (b *balancer) whyNotAsked(addr netip.Addr) string {
	if named := b.Pool.named[b.request.pool]; named != nil && !named.contains(addr) {
		return fmt.Sprintf("it is not in the pool %q", b.request.pool)
	}
	if !b.Pool.Contains(addr) {
		return "it is in no pool"
	}
	return b.whyTaken(addr)
}

// whyTaken returns what keeps the Service from an address of a pool; empty: nothing does.
func (b *balancer) whyTaken(addr netip.Addr) string {
	for _, other := range b.Pool.otherUsers(b.Object, addr) {
		if why := whyNotShare(b.Object, other); why != "" {
			return "the Service " + other.Key() + " has it, and " + why
		}
	}
	if user := b.userOf(addr); user != "" {
		return user + " has it"
	}
	if isLANEdge(b.View, addr) {
		return "it is the first or last address of its LAN"
	}
	return ""
}

// userOf names what has an address outside Kubernetes; empty: nothing has.
func (b *balancer) userOf(addr netip.Addr) string {
	if n := b.NodeAt(addr); n != nil {
		return "the node " + n.Name
	}
	rival, _ := b.AddressRival(addr)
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
		b.Found.Add(mirror.Refused, fmt.Sprintf("gets no address, because nodenet has no pool %q, and does not read those of MetalLB", name),
			AddPool(name)+", or remove the annotation "+metalPool)
	case len(from) == 0:
		b.Found.Add(mirror.Notice, "waits for an address, because there is no pool", fixPool)
	default:
		text := "waits for an address, because the pool has no free one"
		first := from.first(vip, netip.Addr.IsValid)
		if first.IsValid() && b.userOf(first) != "" {
			text += fmt.Sprintf(" (%s has %s)", b.userOf(first), first)
		}
		fix := fixPool
		if name = cmp.Or(name, metalAnnotation(b.Object, metalFromPool)); b.Pool.named[name] != nil {
			fix = fmt.Sprintf("enlarge %s%s in the ConfigMap %s/%s", mirror.SettingNamedPool, name, kubeapi.SystemNamespace, mirror.ObjectName)
		}
		b.Found.Add(mirror.Notice, text, fix)
	}
}

// portWinner returns the Service that has an address in its status too, and keeps a port that both want; nil: none does.
// The one that is served there keeps it, or else the older.
func (b *balancer) portWinner(addr netip.Addr) *kubeapi.Service {
	serves := func(svc, rival *kubeapi.Service) bool {
		s, ok := state.Lookup[spec.Service](b.Snapshot, mirror.ID(state.KindService, svc.Key()))
		return ok && slices.Contains(s.Addresses, addr) &&
			slices.ContainsFunc(s.Ports, func(p spec.ServicePort) bool { return hasPort(rival, p.Protocol, p.Port) })
	}
	for _, other := range b.Pool.otherUsers(b.Object, addr) {
		if commonPort(b.Object, other) == "" || !slices.Contains(b.Pool.holders[addr], other) {
			continue
		}
		own := serves(b.Object, other)
		theirs := serves(other, b.Object)
		if theirs && !own || theirs == own && mirror.ByAge(&other.Meta, &b.Object.Meta) < 0 {
			return other
		}
	}
	return nil
}

// maySharePorts reports whether nodes may serve the Service at an address that other statuses may have too. Services
// that no longer meet the rules for sharing keep the address, because their manifests change one after the other.
func (b *balancer) maySharePorts(addr netip.Addr) bool {
	if !b.Pool.Contains(addr) {
		return true
	}
	if winner := b.portWinner(addr); winner != nil {
		b.Found.Add(mirror.Refused, fmt.Sprintf("is not served at its address %s, because the Service %s has the port %s there",
			addr, winner.Key(), commonPort(b.Object, winner)), "change the port, or ask for another address")
		return false
	}
	for _, other := range b.Pool.otherUsers(b.Object, addr) {
		if commonPort(b.Object, other) != "" {
			continue // that one is refused
		}
		shares := fmt.Sprintf("shares its address %s with the Service %s", addr, other.Key())
		if why := whyNotShare(b.Object, other); why != "" {
			b.Found.Add(mirror.Notice, shares+", although "+why, "correct that, or let one of them ask for another address")
			break
		}
	}
	return true
}
