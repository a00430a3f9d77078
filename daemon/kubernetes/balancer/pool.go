package balancer

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"go4.org/netipx"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/spec/word"
)

// Pool has the addresses for LoadBalancers. The allocations are the statuses of the Services.
type Pool struct {
	Services *kubeapi.Cache[kubeapi.Service]

	ranges  poolRanges                        // for any Service
	named   map[string]poolRanges             // for those that ask for the name or for an address
	invalid bool                              // a part of the setting is unreadable
	holders map[netip.Addr][]*kubeapi.Service // by their statuses
	Offered map[string][]netip.Addr           // by Service, the addresses of its next status, until it has them
	Sharers map[string]bool                   // the Services whose address another has taken, changed or left
}

type poolRanges []netipx.IPRange

func (list poolRanges) contains(a netip.Addr) bool {
	return slices.ContainsFunc(list, func(r netipx.IPRange) bool { return r.Contains(a) })
}

// maxSearch bounds the addresses that are tried in one range of the pool.
const maxSearch = 1 << 16

// first returns the first free address that has the IP version of a ClusterIP; invalid: there is none.
func (list poolRanges) first(vip netip.Addr, isFree func(netip.Addr) bool) netip.Addr {
	for _, r := range list {
		addr := r.From()
		for n := 0; n < maxSearch && addr.BitLen() == vip.BitLen() && r.Contains(addr); n++ {
			if (r.From() == r.To() || !looksLikeEdge(addr)) && isFree(addr) {
				return addr
			}
			addr = addr.Next()
		}
	}
	return netip.Addr{}
}

// looksLikeEdge reports whether an IPv4 address ends in .0 or .255. Some routers drop its packets, so MetalLB has
// avoidBuggyIPs. A Service gets it only by a request, or from a pool that lists it alone.
func looksLikeEdge(a netip.Addr) bool {
	return a.Is4() && (a.As4()[3] == 0 || a.As4()[3] == 255)
}

// Contains reports whether any pool has an address.
func (p *Pool) Contains(a netip.Addr) bool {
	for _, list := range p.named {
		if list.contains(a) {
			return true
		}
	}
	return p.ranges.contains(a)
}

// All returns the ranges of all pools.
func (p *Pool) All() poolRanges {
	return slices.Concat(p.ranges, slices.Concat(slices.Collect(maps.Values(p.named))...))
}

func (p *Pool) isEmpty() bool { return len(p.ranges)+len(p.named) == 0 }

// StatusAddrs returns the addresses for which nodes must accept packets. svc may be nil.
func StatusAddrs(svc *kubeapi.Service) (addrs []netip.Addr) {
	if svc == nil || svc.Spec.Type != "LoadBalancer" {
		return nil
	}
	for _, x := range svc.Status.LoadBalancer.Ingress {
		if a := servedAddr(x); a.IsValid() && !slices.Contains(addrs, a) {
			addrs = append(addrs, a)
		}
	}
	return addrs
}

// servedAddr returns the address of an entry in a status; invalid: it has none that nodes may accept packets for.
func servedAddr(x kubeapi.StatusAddress) netip.Addr {
	a, err := netip.ParseAddr(x.IP)
	if err != nil || !a.IsGlobalUnicast() || !word.IsPlain(a) || x.IPMode == "Proxy" {
		return netip.Addr{}
	}
	return a
}

// Replace follows the change of a Service. Either version may be nil.
func (p *Pool) Replace(old, now *kubeapi.Service) {
	if p.holders == nil {
		p.holders = map[netip.Addr][]*kubeapi.Service{}
		p.Offered = map[string][]netip.Addr{}
		p.Sharers = map[string]bool{}
	}
	for _, a := range StatusAddrs(old) {
		p.holders[a] = slices.DeleteFunc(p.holders[a], func(s *kubeapi.Service) bool { return s == old })
		p.markSharers(a)
		if len(p.holders[a]) == 0 {
			delete(p.holders, a)
		}
	}
	for _, a := range StatusAddrs(now) {
		p.markSharers(a)
		p.holders[a] = append(p.holders[a], now)
	}
	if old != nil {
		delete(p.Offered, old.Key()) // the offer was for the old version
	}
}

func (p *Pool) markSharers(a netip.Addr) {
	for _, svc := range p.holders[a] {
		p.Sharers[svc.Key()] = true
	}
}

// otherUsers returns the other Services that have an address or are about to get it, the oldest first.
func (p *Pool) otherUsers(svc *kubeapi.Service, a netip.Addr) []*kubeapi.Service {
	users := slices.Clone(p.holders[a])
	for key, addrs := range p.Offered {
		if slices.Contains(addrs, a) && p.Services.Objects[key] != nil {
			users = append(users, p.Services.Objects[key])
		}
	}
	users = slices.DeleteFunc(users, func(o *kubeapi.Service) bool { return o == svc })
	slices.SortFunc(users, func(x, y *kubeapi.Service) int { return mirror.ByAge(&x.Meta, &y.Meta) })
	return slices.Compact(users)
}

// inUse returns the addresses that Services have or are about to get, sorted.
func (p *Pool) inUse() []netip.Addr {
	addrs := slices.Collect(maps.Keys(p.holders))
	for _, offer := range p.Offered {
		addrs = append(addrs, offer...)
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	return slices.Compact(addrs)
}

// InOrderOfAllocation sorts the keys of Services. Those that ask for an address come first, so that no other takes it.
// Then the oldest do, so that a dry run gives the same result as the set-up.
func (p *Pool) InOrderOfAllocation(keys map[string]bool) (list []string) {
	var asking, others []*kubeapi.Service
	for key := range keys {
		switch svc := p.Services.Objects[key]; {
		case svc == nil || svc.Spec.Type != "LoadBalancer":
			list = append(list, key)
		case len(requestOf(svc).addrs) > 0:
			asking = append(asking, svc)
		default:
			others = append(others, svc)
		}
	}
	for _, group := range [][]*kubeapi.Service{asking, others} {
		slices.SortFunc(group, func(x, y *kubeapi.Service) int { return mirror.ByAge(&x.Meta, &y.Meta) })
		for _, svc := range group {
			list = append(list, svc.Key())
		}
	}
	return list
}

// Read takes the pools from the ConfigMap.
func (p *Pool) Read(settings *kubeapi.ConfigMap, found *mirror.Problems) {
	p.invalid = false
	read := func(key string) (list poolRanges) {
		for _, text := range mirror.ListOf(settings.Data[key]) {
			r, err := ParsePool(text)
			if err != nil {
				found.Add(mirror.Refused, key+": "+err.Error(), "")
				p.invalid = true
				continue
			}
			list = append(list, r)
		}
		return list
	}
	p.ranges = read(mirror.SettingPool)
	p.named = map[string]poolRanges{}
	for _, key := range slices.Sorted(maps.Keys(settings.Data)) {
		if name, ok := strings.CutPrefix(key, mirror.SettingNamedPool); ok && name != "" {
			p.named[name] = read(key)
		}
	}
}

// ParsePool parses an address, a prefix or FIRST-LAST.
func ParsePool(text string) (netipx.IPRange, error) {
	r, _ := netipx.ParseIPRange(text)
	if a, err := netip.ParseAddr(text); err == nil {
		r = netipx.IPRangeFrom(a, a)
	} else if p, err := word.AnyPrefix(text); err == nil {
		r = netipx.RangeOfPrefix(p)
	}
	if !r.IsValid() || !r.From().IsGlobalUnicast() || !r.To().IsGlobalUnicast() || !word.IsPlain(r.From()) {
		return r, fmt.Errorf("%s: not an address, a prefix or a range, write e.g. 192.168.1.200-192.168.1.219", word.Shown(text))
	}
	return r, nil
}
