package kubernetes

import (
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/daemon/runtime/kubelet"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Before the set-up and after its undo, kube-proxy and CoreDNS serve the Services, and nodenet is at most the CNI
// plugin. Both sides may have the same service range then, and neither can change its own.

// SharesResolver reports whether pods expect CoreDNS at the address of nodenet's resolver. kube-proxy must get their
// queries then.
func (w *Watcher) SharesResolver(sn *state.Snapshot) bool {
	if sn.Kubernetes().Cluster != "" {
		return false
	}
	return slices.ContainsFunc(w.host.podResolvers(), w.isResolver)
}

func (w *Watcher) isResolver(a netip.Addr) bool {
	own := &w.Config.ServiceRange
	return a == own.DNS || a == spec.Twin(own.Prefix, own.Prefix6, own.DNS)
}

// pluginProblems returns the clashes of a host on which nodenet does not serve the Services.
func (w *Watcher) pluginProblems(v *state.View, host *kubelet.Host) (list []api.Problem) {
	// Beside kube-proxy, a shared range does harm only when nodenet allocates from it.
	harmless := host.Proxy && !hasService(v, func(s *state.ServiceView) bool { return s.VIP.IsValid() || s.VIP6.IsValid() })
	for _, c := range host.RangeClashes(w.Config) {
		if !c.OfServices || !harmless {
			list = append(list, clash.Problem("", c.Text, c.Fix))
		}
	}
	if i := slices.IndexFunc(host.DNS, w.isResolver); i >= 0 && harmless {
		list = append(list, mirror.Notice.Problem("resolver",
			fmt.Sprintf("kube-proxy sends the queries for %s to CoreDNS, so nodenet's names do not resolve there", host.DNS[i]),
			"if only pods run here, ignore this; otherwise run `nodectl kubernetes setup`"))
	}
	c, overlaps := host.PortClash(w.Config.ServiceRange.NodePorts)
	if !overlaps {
		return list
	}
	for s := range v.Services() {
		if slices.ContainsFunc(s.Ports, func(p spec.ServicePort) bool { return host.NodePorts.Contains(p.NodePort) }) {
			return append(list, mirror.Notice.Problem("", c.Text+", and service "+s.FullName()+" has one of them", c.Fix))
		}
	}
	return list
}

func hasService(v *state.View, matches func(*state.ServiceView) bool) bool {
	for s := range v.Services() {
		if matches(s) {
			return true
		}
	}
	return false
}

// hostCache has the kubelet's settings for a while, because finding them reads all processes. The zero value is ready.
type hostCache struct {
	mu        sync.Mutex
	host      *kubelet.Host
	resolvers []netip.Addr
	read      time.Time
}

func (c *hostCache) get() *kubelet.Host {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refresh()
	return c.host
}

// podResolvers does not need a running kubelet, because pods outlast it, and start before the next refresh.
func (c *hostCache) podResolvers() []netip.Addr {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refresh()
	return c.resolvers
}

func (c *hostCache) refresh() {
	if time.Since(c.read) <= 10*time.Second {
		return
	}
	c.host = kubelet.Find()
	c.read = time.Now()
	if c.host != nil {
		c.resolvers = c.host.DNS
	} else {
		c.resolvers = kubelet.ResolversAtBoot()
	}
}
