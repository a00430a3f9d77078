package dns

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"nodenet/internal/base/hostaddr"
)

// binding says where a server block listens. The zero value: on the addresses
// of the server.
type binding []bindLine

// bindLine is one `bind` directive.
type bindLine struct{ at, except []place }

// place is an address, or the name of an interface: then it means the current
// addresses of that interface. The zero value: the addresses of the server.
type place struct {
	addr netip.Addr
	name string
}

// maxInterface is how long the name of an interface may be (IFNAMSIZ without
// its final zero).
const maxInterface = 15

func parsePlace(s string) (place, error) {
	a, err := netip.ParseAddr(s)
	switch {
	case err == nil:
		return place{addr: a.Unmap()}, nil
	case len(s) > maxInterface || strings.ContainsAny(s, "/: "):
		return place{}, fmt.Errorf("%s: neither an address nor the name of an interface", s)
	}
	return place{name: s}, nil
}

// places lists all places, or the zero place without `bind`.
func (b binding) places() (out []place) {
	for _, d := range b {
		out = append(out, d.at...)
	}
	if len(out) == 0 {
		return []place{{}}
	}
	return out
}

// addrs returns the addresses to listen on; standard are those without `bind`.
func (b binding) addrs(standard []netip.Addr) []netip.Addr {
	if len(b) == 0 {
		return standard
	}
	var out []netip.Addr
	for _, d := range b {
		not := addrsOf(d.except)
		for _, a := range addrsOf(d.at) {
			if !slices.Contains(not, a) && !slices.Contains(out, a) {
				out = append(out, a)
			}
		}
	}
	return out
}

// addrsOf looks up places. An interface that is not there has none.
func addrsOf(places []place) (out []netip.Addr) {
	for _, p := range places {
		if p.name == "" {
			out = append(out, p.addr)
			continue
		}
		addrs, _ := interfaceAddrs(p.name)
		out = append(out, addrs...)
	}
	return out
}

// interfaceAddrs returns the addresses of an interface. IPv6 link-local ones
// are left out: they mean nothing without their interface.
func interfaceAddrs(name string) ([]netip.Addr, error) {
	ifc, err := net.InterfaceByName(name)
	if err != nil {
		return nil, fmt.Errorf("find interface %s: %w", name, err)
	}
	all, err := hostaddr.List()
	if len(all) == 0 && err != nil { // a list that kept changing is better than none
		return nil, fmt.Errorf("list addresses of interface %s: %w", name, err)
	}
	var out []netip.Addr
	for _, x := range all {
		if a := x.IP(); x.Link == ifc.Index && (a.Is4() || !a.IsLinkLocalUnicast()) {
			out = append(out, a)
		}
	}
	return out, nil
}

// report notes which interfaces are not there.
func (b binding) report(note func(what string, err error, fix string)) {
	for _, p := range b.places() {
		if p.name != "" {
			_, err := interfaceAddrs(p.name)
			note("bind "+p.name, err, "correct the name; an interface that appears later is listened on then")
		}
	}
}
