package overlay

import (
	"slices"

	"nodenet/overlay/link"
)

// declared plans the links of the Nodefile. Others may add addresses where it names none: a
// DHCP client, or the host's network configuration.
func (d *deriver) declared() {
	for i := range d.l.Declared {
		s := &d.l.Declared[i]
		kind, ok := link.Declare(s)
		if !ok {
			continue // a newer version's
		}
		l := link.Link{Name: s.Name, Network: link.DeclaredPrefix + s.Name, Kind: kind, MTU: s.MTU, Addrs: s.Addrs,
			Shared: len(s.Addrs) == 0, Up: true}
		if _, bond := l.Kind.(link.Bond); bond {
			for _, dev := range s.Devices {
				d.p.Ports = append(d.p.Ports, Port{Dev: dev, Master: s.Name})
				if l.Shared { // it can take the host's addresses over
					d.p.Uplinks = append(d.p.Uplinks, Uplink{Dev: dev, Bridge: s.Name})
				}
			}
		} else if len(s.Devices) > 0 {
			l.Parent = s.Devices[0]
		}
		d.p.Links = append(d.p.Links, l)
	}
}

// depth is how many planned links are below one.
func (p *Plan) depth(l link.Link) (n int) {
	for ; l.Parent != "" && n < len(p.Links); n++ {
		i := slices.IndexFunc(p.Links, func(o link.Link) bool { return o.Name == l.Parent })
		if i < 0 {
			break
		}
		l = p.Links[i]
	}
	return n
}
