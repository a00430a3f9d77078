// Package balancer allocates the addresses of Services of the type LoadBalancer. It reads MetalLB's annotations.
package balancer

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Routers, clients and external-dns rely on the addresses in a Service's status. So an address leaves it only if the
// Service asks for another, drops the IP version, or has a duplicate of another Service's address and port.

// BalancerClass is nodenet's loadBalancerClass. It also serves LoadBalancers without a class.
const BalancerClass = "nodenet.io/load-balancer"

// How long `status` shows the change of an address.
const (
	showRequested = time.Hour
	showOthers    = 24 * time.Hour
)

// The causes of a change that do not name another Service.
const (
	whyRequested = "it asked for that"
	whyOthers    = "another controller, a user or an older nodenet wrote its status"
)

// Candidate is a Service that the writer is about to store.
type Candidate struct {
	Snapshot *state.Snapshot
	View     *state.View
	Object   *kubeapi.Service
	Service  *spec.Service // its translation
	Held     *spec.Service // its record so far; nil: it has none
	Found    *mirror.Problems
	Pool     *Pool
}

// Rivals knows what has addresses outside Kubernetes.
type Rivals interface {
	// AddressRival names what has an address; empty: nothing has. always means that it wins even if it came later.
	AddressRival(addr netip.Addr) (rival string, always bool)
	// FixPoolAddr returns the advice for a Service that does not get an address of a pool.
	FixPoolAddr(addr netip.Addr, otherwise string) string
}

// balancer decides on the addresses of one LoadBalancer.
type balancer struct {
	*Candidate
	Rivals
	outbox  *mirror.Outbox
	request addressRequest
	last    state.Balancer
	has     []netip.Addr // in its status
	unmet   bool         // one of them is not what it asks for
	why     string       // one of them is given up
}

// Allocate returns the addresses of a Service's status that nodes may serve, and allocates those that it lacks. The
// record is nil for a Service that is no LoadBalancer.
func Allocate(a *Candidate, r Rivals, o *mirror.Outbox) (served []netip.Addr, record *state.Balancer) {
	svc := a.Object
	if svc.Spec.Type != "LoadBalancer" {
		return nil, nil
	}
	b := balancer{Candidate: a, Rivals: r, outbox: o, request: requestOf(svc), has: StatusAddrs(svc)}
	b.last = state.Balancer{UID: svc.UID, Request: b.request.String()}
	if last, ok := state.Lookup[state.Balancer](a.Snapshot, mirror.ID(state.KindBalancer, svc.Key())); ok && last.UID == svc.UID {
		b.last = *last
	}
	want := b.has
	if b.isOurs() {
		want = b.choose()
	} else if len(svc.Status.LoadBalancer.Ingress) == 0 && isForMetalLB(svc) {
		a.Found.Add(mirror.Notice, "gets no address from nodenet, because its loadBalancerClass is "+svc.Spec.LoadBalancerClass,
			"unless MetalLB still runs, create the Service again without a class")
	}
	b.offer(want)
	record = b.record(want)
	for _, addr := range b.has {
		if slices.Contains(want, addr) && b.maySharePorts(addr) {
			b.checkPool(addr)
			served = append(served, addr)
		}
	}
	return served, record
}

func (b *balancer) isOurs() bool {
	class := b.Object.Spec.LoadBalancerClass
	return class == "" || class == BalancerClass
}

// choose returns the addresses that the status should have. Those that stay keep their order.
func (b *balancer) choose() []netip.Addr {
	b.checkRequest()
	want := slices.DeleteFunc(slices.Clone(b.has), b.givesUp)
	given := b.Object.Status.LoadBalancer.Ingress
	byOthers := len(given) > 0 && !slices.ContainsFunc(b.has, b.Pool.Contains)
	changed := b.request.String() != b.last.Request
	var lacking []netip.Addr // the ClusterIPs of IP versions without an address
	for _, vip := range []netip.Addr{b.Service.VIP, b.Service.VIP6} {
		sameVersion := func(addr netip.Addr) bool { return addr.BitLen() == vip.BitLen() }
		i := slices.IndexFunc(want, sameVersion)
		switch {
		case !vip.IsValid() || b.request.err != nil:
		case i < 0 && byOthers:
		case i < 0:
			if addr := b.allocate(vip); addr.IsValid() {
				want = append(want, addr)
			} else {
				lacking = append(lacking, vip)
			}
		case slices.ContainsFunc(want, func(addr netip.Addr) bool { return sameVersion(addr) && b.meetsRequest(addr) }):
		case !changed:
			b.unmet = true
			b.reportUnmet(want[i])
		default:
			b.unmet = true
			if addr := b.allocate(vip); addr.IsValid() {
				want[i] = addr
				b.why = whyRequested
			} else if !b.request.beside(vip).IsValid() {
				b.reportWaiting(vip)
			}
		}
	}
	switch {
	case byOthers && len(b.has) == 0 && !b.Pool.isEmpty():
		b.Found.Add(mirror.Notice, "gets no address from the pool, because another controller wrote "+
			word.Shown(cmp.Or(given[0].Hostname, given[0].IP))+" into its status", "if that one is gone, "+b.clearStatus())
	case len(want) == 0 && len(lacking) > 0 && !b.request.beside(lacking[0]).IsValid():
		b.reportWaiting(lacking[0])
	}
	return want
}

// givesUp reports whether an address of the status has to leave it.
func (b *balancer) givesUp(addr netip.Addr) bool {
	if !b.Pool.Contains(addr) {
		return false
	}
	if !b.Service.Serves(addr) {
		b.why = "it has no ClusterIP of that IP version"
		return true
	}
	if metalAnnotation(b.Object, MetalSharing) != "" || slices.Contains(b.request.addrs, addr) {
		return false // it means this address, so another would not help
	}
	if winner := b.portWinner(addr); winner != nil { // two writers have allocated it
		b.why = "the Service " + winner.Key() + " has the same address and port"
		return true
	}
	return false
}

// checkRequest reports the parts of the request that have no effect.
func (b *balancer) checkRequest() {
	q := b.request
	if q.err != nil {
		b.unmet = true
		b.Found.Add(mirror.Refused, "does not get its "+q.err.Error(), "correct or remove it")
	}
	for _, addr := range q.addrs {
		if !b.Service.Serves(addr) {
			b.Found.Add(mirror.Notice, fmt.Sprintf("does not get its %s %s, because it has no ClusterIP of that IP version", q.field, addr),
				"change its ipFamilyPolicy, or remove the address")
		}
	}
	if text, own := metalAnnotation(b.Object, metalAddresses), b.Object.Spec.LoadBalancerIP; text != "" && own != "" && text != own {
		b.Found.Add(mirror.Notice, "has a loadBalancerIP, so its annotation "+metalAddresses+" has no effect", "remove one of the two")
	}
	if b.lacksPool() && len(q.addrs) == 0 && len(b.has) > 0 {
		b.Found.Add(mirror.Notice, fmt.Sprintf("keeps its address, but would get no new one: nodenet has no pool %q", q.pool),
			AddPool(q.pool)+", or remove the annotation "+metalPool)
	}
}

// lacksPool reports whether the Service asks for a pool that does not exist.
func (b *balancer) lacksPool() bool {
	return b.request.pool != "" && b.Pool.named[b.request.pool] == nil
}

func (b *balancer) meetsRequest(addr netip.Addr) bool {
	if asked := b.request.beside(addr); asked.IsValid() {
		return addr == asked
	}
	return b.request.pool == "" || b.lacksPool() || b.Pool.named[b.request.pool].contains(addr)
}

// reportUnmet reports an address that differs from a request which has not changed. An earlier release may have
// ignored the request, and clients know the address by now.
func (b *balancer) reportUnmet(addr netip.Addr) {
	asked := fmt.Sprintf("one of the pool %q", b.request.pool)
	if other := b.request.beside(addr); other.IsValid() {
		asked = other.String()
	}
	b.Found.Add(mirror.Notice, fmt.Sprintf("keeps its address %s, although it asks for %s", addr, asked),
		"change the request, or to move the Service, "+b.clearStatus())
}

func (b *balancer) clearStatus() string {
	return fmt.Sprintf("run `kubectl -n %s patch service %s --subresource status -p '{\"status\":{\"loadBalancer\":null}}'`",
		b.Object.Namespace, b.Object.Name)
}

// AddPool says how to define a named pool.
func AddPool(name string) string {
	return fmt.Sprintf("write its addresses under the key %s in the ConfigMap %s/%s",
		word.Shown(fmt.Sprintf("%s%.253s", mirror.SettingNamedPool, name)), kubeapi.SystemNamespace, mirror.ObjectName)
}

// checkPool reports an address that stays in the status, but that nodenet does not announce on its LAN.
func (b *balancer) checkPool(addr netip.Addr) {
	needsARP := IsOnLAN(b.View, addr) && b.NodeAt(addr) == nil
	if b.Pool.Contains(addr) || b.KeepsARP(addr) || !needsARP && (!b.isOurs() || b.Pool.isEmpty()) {
		return
	}
	fix := "add it to the pool"
	if name := cmp.Or(b.request.pool, metalAnnotation(b.Object, metalFromPool)); name != "" {
		fix += fmt.Sprintf(", or for MetalLB's pool %.253q, %s", name, AddPool(name))
	}
	if b.isOurs() {
		fix += "; to get another address, " + b.clearStatus()
	} else {
		fix = fmt.Sprintf("unless the controller of its loadBalancerClass %s still runs, %s", b.Object.Spec.LoadBalancerClass, fix)
	}
	b.Found.Add(mirror.Notice, fmt.Sprintf("has the address %s from outside the pool, so no node answers ARP for it", addr), fix)
}

// offer writes the status if its addresses differ. What other controllers have written there stays.
func (b *balancer) offer(want []netip.Addr) {
	svc := b.Object
	if slices.Equal(want, b.has) {
		delete(b.Pool.Offered, svc.Key())
		return
	}
	status := mirror.StatusOf(want)
	entries := &status.LoadBalancer.Ingress
	for _, x := range svc.Status.LoadBalancer.Ingress {
		addr := servedAddr(x)
		switch i := slices.Index(want, addr); {
		case i >= 0:
			(*entries)[i] = x
		case !addr.IsValid():
			*entries = append(*entries, x)
		case x.Hostname != "":
			*entries = append(*entries, kubeapi.StatusAddress{Hostname: x.Hostname})
		}
	}
	b.Pool.Offered[svc.Key()] = want
	b.outbox.SetStatus("Service "+svc.Key(), func(ctx context.Context, c *kubeapi.Client) error {
		return kubeapi.SetStatus(ctx, c, kubeapi.Services, &svc.Meta, status)
	})
}

// record returns the status for the next pass, and reports the addresses that have left it or are about to.
func (b *balancer) record(want []netip.Addr) *state.Balancer {
	now := b.last
	now.Addrs = b.has
	if !b.unmet {
		now.Request = b.request.String()
	}
	wanted := func(addr netip.Addr) bool { return slices.Contains(want, addr) }
	lost := slices.DeleteFunc(slices.Concat(b.last.Addrs, b.has), wanted)
	slices.SortFunc(lost, netip.Addr.Compare)
	lost = slices.Compact(lost)
	shown := time.Now().Before(now.Until.Go()) && !slices.ContainsFunc(now.Lost, wanted)
	switch {
	case len(lost) > 0 && (!shown || !slices.Equal(lost, now.Lost)):
		now.Lost = lost
		now.Why = cmp.Or(b.why, whyOthers)
		now.Until = spec.TimeOf(time.Now().Add(showOthers))
		if b.why == whyRequested {
			now.Until = spec.TimeOf(time.Now().Add(showRequested))
		}
	case !shown:
		now = state.Balancer{UID: now.UID, Addrs: now.Addrs, Request: now.Request}
	}
	if len(now.Lost) == 0 {
		return &now
	}
	var change mirror.Problems
	change.Add(mirror.AddressChanged,
		fmt.Sprintf("changed its address from %s to %s, because %s", AddrList(now.Lost), cmp.Or(AddrList(want), "none"), now.Why),
		"update clients, DNS records and port forwards; this warning ends at "+
			now.Until.Go().Format("2006-01-02 15:04 MST"))
	*b.Found = append(change, (*b.Found)[:min(len(*b.Found), mirror.MaxProblems-1)]...) // no other problem may displace it
	return &now
}

// KeepsARP reports whether an address stays announced outside the pool, which a typo may have emptied.
func (a *Candidate) KeepsARP(addr netip.Addr) bool {
	return a.Pool.invalid && a.Held != nil && a.Held.Announce && slices.Contains(a.Held.Addresses, addr)
}

// IsOnLAN reports whether an address is on the LAN of a node.
func IsOnLAN(v *state.View, addr netip.Addr) bool {
	for i := range v.Nodes {
		if v.Nodes[i].LANOf(addr).IsValid() {
			return true
		}
	}
	return false
}

// NodeAt returns the node that has an address, or nil.
func (a *Candidate) NodeAt(addr netip.Addr) *state.NodeView {
	n, _ := a.Snapshot.HostAt(addr)
	return n
}

// AddrList returns addresses for a sentence.
func AddrList(addrs []netip.Addr) string {
	var texts []string
	for _, a := range addrs {
		texts = append(texts, a.String())
	}
	return strings.Join(texts, " and ")
}
