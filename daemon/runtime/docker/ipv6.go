package docker

import (
	"context"
	"net/netip"
	"path"
	"strings"

	"nodenet/api"
	"nodenet/internal/state"
)

// Docker 28 applies a container's sysctls first, and then enables IPv6 on each interface that has an IPv6 address.
// Earlier versions do that for `docker network connect`. So a container with disable_ipv6 must not get an address.

// Sysctls reads and sets disable_ipv6 in containers; see overlay.Overlay.
type Sysctls interface {
	IPv6Disabled(netns, ifName string) bool
	DisableIPv6(netns string, addr netip.Addr) error
}

// declinesIPv6 reports whether a request shows that the interface is to have no IPv6: by its own sysctl, or because
// Docker has requested no address on a network that it knows as dual-stack.
func (d *Docker) declinesIPv6(q *endpointRequest) bool {
	for setting := range strings.SplitSeq(q.Options.Sysctls, ",") {
		if strings.EqualFold(setting, "net.ipv6.conf.IFNAME.disable_ipv6=1") {
			return true
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, nw := range d.had {
		if nw.ID == q.NetworkID {
			return nw.EnableIPv6 && q.Interface.AddressIPv6 == ""
		}
	}
	return false
}

// disabledIn reports whether the user has disabled IPv6 in a container. Before version 26, Docker disables it in all.
func (d *Docker) disabledIn(sandbox string) bool {
	d.mu.Lock()
	version := d.version
	d.mu.Unlock()
	return d.Sysctls != nil && (version == "" || major(version) >= 26) && d.Sysctls.IPv6Disabled(sandbox, "")
}

// restoreSysctl disables IPv6 again, once, where Docker had an address before Join named the container. Docker must
// have configured the interface.
func (d *Docker) restoreSysctl(e *state.Endpoint) {
	id := path.Base(e.ID)
	d.mu.Lock()
	sandbox := d.noIPv6[id]
	delete(d.noIPv6, id)
	d.mu.Unlock()
	if sandbox == "" {
		return
	}
	if err := d.Sysctls.DisableIPv6(sandbox, e.Addrs[0]); err != nil {
		d.Log.Warn("disable_ipv6 of a container is not restored", "endpoint", e.ID, "err", err)
	}
}

// endpointInfo is the call that follows the configuration of an interface and precedes the container's program.
func (d *Docker) endpointInfo(_ context.Context, q struct{ EndpointID string }) (out struct{ Value empty }, _ error) {
	if e := d.connected(q.EndpointID); e != nil {
		d.restoreSysctl(e)
	}
	return out, nil
}

// describe makes up for endpointInfo, which Docker may skip for a container with ports on another network.
func (d *Docker) describe(ctx context.Context, id string, desc api.Description) error {
	for _, e := range d.interfaces(d.Store.Snapshot(), id) {
		if _, connected := desc.NetworkAliases[e.Network]; connected {
			d.restoreSysctl(e)
		}
	}
	d.serveNames(id, desc.Netns) // the daemon may not see Docker's mounts
	return d.Attachments.Describe(ctx, id, desc)
}
