package dnsstandby

import (
	"net/netip"
	"slices"
	"strings"

	"nodenet/dns/precedence"
	"nodenet/internal/state"
	"nodenet/spec"
)

// namesSince returns how the names of a view differ from those of an older one, which may be nil. Nil: they do not.
func namesSince(old, v *state.View) *Names {
	if old == v {
		return nil
	}
	n := &Names{Services: map[string][]netip.Addr{}}
	n.Holders, n.Complete = precedence.Since(old, v, func(*state.EndpointView) bool { return true })
	diff := v.Since(old)
	if n.Complete {
		for s := range v.Services() {
			n.Services[keyOf(s)] = vipsOf(s)
		}
	}
	for _, s := range diff.Services {
		if s.New == nil {
			n.Removed = append(n.Removed, keyOf(s.Old))
		} else if s.Old == nil || !slices.Equal(vipsOf(s.Old), vipsOf(s.New)) {
			n.Services[keyOf(s.New)] = vipsOf(s.New)
		}
	}
	n.HasStatics = n.Complete || diff.Names || diff.Ingress || diff.Trust
	if n.HasStatics {
		n.Statics = staticsOf(v)
	}
	return n
}

func keyOf(s *state.ServiceView) string { return strings.ToLower(s.Name + "." + s.Namespace) }

func vipsOf(s *state.ServiceView) []netip.Addr {
	return slices.DeleteFunc([]netip.Addr{s.VIP, s.VIP6}, func(a netip.Addr) bool { return !a.IsValid() || s.Headless })
}

// staticsOf returns the names of static records and private routes. One without an address is for a peer to resolve.
func staticsOf(v *state.View) map[string][]netip.Addr {
	all := map[string][]netip.Addr{}
	for _, r := range v.Ingress {
		if r.Host != "" && v.Trust.Private(r) {
			all[r.Host] = nil
		}
	}
	for _, name := range v.Names {
		if a, err := netip.ParseAddr(name.Target); err == nil && name.Type != "TXT" {
			all[name.Name] = append(all[name.Name], a)
		} else if name.Type == "CNAME" {
			all[name.Name] = nil
		}
	}
	return all
}

// Server describes the clients of the DNS server. See dns.Server.
type Server interface {
	IsConfined(netip.Addr) bool
	IsRestricted(netip.Addr) bool
}

// ClientsOf returns the workloads of a view's own node by their addresses. Partial: it omits devices or guests, whose
// responses only a daemon can write.
func ClientsOf(v *state.View, s Server) (clients map[netip.Addr]Client, partial bool) {
	clients = map[netip.Addr]Client{}
	for e := range v.EndpointsOf(v.Self) {
		if !IsClient(v, e) {
			continue
		}
		for _, a := range e.Addrs {
			if s.IsRestricted(a) {
				partial = true
			} else {
				clients[a] = Client{Client: *precedence.ClientOf(v, e), Confined: s.IsConfined(a)}
			}
		}
	}
	return clients, partial
}

// IsClient reports whether an endpoint queries the resolver's address from an address of its own.
func IsClient(v *state.View, e *state.EndpointView) bool {
	network := v.Network(e.Network)
	return e.Mode != spec.ModeHost && (!e.Lease || network != nil && !network.OnLAN())
}
