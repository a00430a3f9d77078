package lans

import (
	"cmp"
	"net"
	"net/netip"
	"slices"

	"nodenet/internal/paths"
	"nodenet/internal/state"
)

// Router returns the MAC of the default gateway for the node's record. The recorded one stays while the kernel has none,
// because the node has not moved to another site when its router restarts.
func (c *LANs) Router() []byte {
	if !c.Store.Snapshot().View().SpansSites() {
		return c.recordedRouter()
	}
	mac, err := c.routerMAC()
	if err != nil {
		c.Log.Warn("default gateway not found", "err", err)
	}
	if mac == nil {
		return c.recordedRouter()
	}
	return mac
}

// routerMAC prefers the gateway of IPv4. Where a VPN has the default route, it takes the gateway of a LAN.
func (c *LANs) routerMAC() (net.HardwareAddr, error) {
	c.mu.Lock()
	indexes := []int{0} // any interface
	for _, l := range c.links {
		indexes = append(indexes, l.Index)
	}
	c.mu.Unlock()
	var failure error
	for _, from := range []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		for _, index := range indexes {
			gateway, err := paths.DefaultGateway(from, index)
			if gateway.Addr.IsValid() {
				mac, err := gateway.MAC()
				if mac != nil || err != nil || slices.Contains(indexes, gateway.Link) { // else it is a tunnel
					return mac, err
				}
			}
			failure = cmp.Or(failure, err)
		}
	}
	return nil, failure
}

// RouterChanged reports whether the node's record is outdated.
func (c *LANs) RouterChanged() bool { return !slices.Equal(c.Router(), c.recordedRouter()) }

func (c *LANs) recordedRouter() []byte {
	if self, ok := state.Lookup[state.Node](c.Store.Snapshot(), state.SelfID(c.Self)); ok {
		return self.Router
	}
	return nil
}
