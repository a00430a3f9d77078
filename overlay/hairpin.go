package overlay

import (
	"net/netip"
	"os"
	"slices"
	"strings"

	"nodenet/internal/state"
	"nodenet/overlay/link"
)

// With br_netfilter, the bridge switches a packet whose destination a service has changed. If the backend is the
// sender itself, the frame has to leave by the port that it came from, which takes hairpin mode. That mode also returns
// a machine's broadcasts to it, and misleads a bridge inside it. So of the guests only those get it that need it.

// markOneWay sets Guest.OneWay.
func markOneWay(guests []Guest, hairpin func(port string) bool) {
	if len(guests) == 0 {
		return
	}
	filtered := slices.ContainsFunc([]string{"iptables", "ip6tables"}, func(name string) bool {
		value, _ := os.ReadFile(sysctlFile("net/bridge/bridge-nf-call-" + name)) // missing without the module
		return strings.TrimSpace(string(value)) == "1"
	})
	for i, g := range guests {
		guests[i].OneWay = filtered && !hairpin(g.Name)
	}
}

// hairpins plans hairpin mode for the guests that are one machine, and a backend.
func (d *deriver) hairpins() {
	ports := loneGuests(&d.l).ports(d.v, d.l.Self)
	if len(ports) == 0 {
		return
	}
	for s := range d.v.Services() {
		for i := range s.Backends {
			if port, ok := ports[s.Backends[i].Addr]; ok {
				d.p.Hairpins = append(d.p.Hairpins, port)
			}
		}
	}
	slices.Sort(d.p.Hairpins)
	d.p.Hairpins = slices.Compact(d.p.Hairpins)
}

// setHairpins carries that out. The ports are those of other programs, so a failure does not fail the pass.
func (o *Overlay) setHairpins(p *Plan, obs *Observed) {
	for _, g := range obs.Guests {
		if !g.OneWay || !slices.Contains(p.Hairpins, g.Name) {
			continue
		}
		if err := o.kernel.SetLink(link.Link{Name: g.Name, Hairpin: true}); err != nil {
			o.log.Warn("a virtual machine cannot reach itself by its service", "port", g.Name, "err", err)
		}
	}
}

// machine is a MAC on a network.
type machine struct{ network, mac string }

// guestPorts are bridge ports by the machine behind them.
type guestPorts map[machine]string

// loneGuests returns the ports that may need hairpin mode.
func loneGuests(l *Local) guestPorts {
	guests := guestPorts{}
	for _, g := range l.Guests {
		if g.OneWay && len(g.MACs) == 1 {
			guests[machine{g.Network, g.MACs[0]}] = g.Name
		}
	}
	return guests
}

// ports returns them by the addresses of their machines.
func (guests guestPorts) ports(v *state.View, self state.NodeID) map[netip.Addr]string {
	if len(guests) == 0 {
		return nil
	}
	ports := map[netip.Addr]string{}
	for e := range v.EndpointsOf(self) {
		if port, ok := guests[machine{e.Network, e.MAC}]; ok {
			for _, a := range e.Addrs {
				ports[a] = port
			}
		}
	}
	return ports
}
