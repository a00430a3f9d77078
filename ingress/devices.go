package ingress

import (
	"net/netip"

	"nodenet/internal/access"
	"nodenet/internal/state"
)

// grantDevices leaves among the trusted clients only those devices that have the grant `ingress`.
func (p *Plan) grantDevices(v *state.View) {
	if p.Devices = v.DeviceRange; !p.Devices.IsValid() {
		return
	}
	p.Trusted = access.Set(p.Trusted, p.Devices).Prefixes()
	for _, d := range v.Devices {
		if d.Problem == "" && (len(d.Grants.HostPorts) > 0 || v.ReachesIngress(d.Device)) {
			p.Granted = append(p.Granted, d.Addr)
		}
		if d.Problem == "" && d.Grants.Ingress {
			p.Trusted = append(p.Trusted, access.Single(d.Addr))
		}
	}
}

// allowsDevice reports whether a device without that grant may use the route.
func (r *route) allowsDevice(a netip.Addr) bool {
	return !r.Private && len(r.Clients) == 0 || state.NamesDevice(r.IngressRoute, r.devices, a)
}

// admitted reports whether the caller may use the route. A device behind a trusted proxy needs no grant but that proxy's network.
func (x *exchange) admitted() bool {
	r, a := x.route, x.caller.addr
	if x.caller.proxied && r.devices.Contains(a) {
		return r.inSources(a) && (len(r.Clients) == 0 || within(r.Clients, a))
	}
	return r.allows(a) && !r.refusesMasqueraded(x.caller.conn)
}
