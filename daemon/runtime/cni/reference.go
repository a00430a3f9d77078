package cni

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/containernetworking/cni/pkg/types"

	"nodenet/config/usertext"
	"nodenet/spec"
	"nodenet/spec/word"
)

// This file reads the configurations of the reference plugins bridge and host-local.

// bridge takes the network out of the reference plugin's configuration. It
// exists on this node alone.
func (r *request) bridge(c *netConf) error {
	i := &r.Interfaces[0]
	i.Isolated, i.Down = c.PortIsolation, c.DisableContainerInterface
	nw := spec.Network{Bridge: cmp.Or(c.Bridge, "cni0"), MTU: c.MTU, Masquerade: c.IPMasq,
		NoGateway: !c.IsGateway && !c.IsDefaultGateway, Peers: c.Peers}
	if err := word.CheckDevice(nw.Bridge); err != nil {
		return faultf(types.ErrInvalidNetworkConfig, "bridge %v", err)
	}
	if c.MTU < 0 || c.MTU > 65535 {
		return faultf(types.ErrInvalidNetworkConfig, "mtu %d: want 0 to 65535", c.MTU)
	}
	if err := c.vlans(&nw); err != nil {
		return err
	}
	switch {
	case c.IPAM == nil || c.IPAM.Type == "":
		// The container has its own ways to an address, and sends from any MAC.
		nw.NoGateway, nw.Masquerade, i.Mode, i.Trusted = true, false, spec.ModeLink, !c.MACSpoofChk
		r.define(c, nw, nil)
		return nil
	case c.DisableContainerInterface:
		return faultf(types.ErrInvalidNetworkConfig, "disableContainerInterface: an interface that is down has no "+
			"address: remove ipam, or this key")
	case c.IPAM.Type != nameHostLocal:
		return faultf(types.ErrUnsupportedField, "ipam type %q: with type bridge only %s is supported", c.IPAM.Type,
			nameHostLocal)
	}
	sets, err := c.ranges()
	if err != nil {
		return err
	}
	r.define(c, nw, sets)

	i.NoDefaultRoute = !c.IsDefaultGateway
	for _, rt := range c.IPAM.Routes {
		to, _ := netip.ParsePrefix(rt.Dst.String())
		via, _ := netip.AddrFromSlice(rt.GW)
		via = via.Unmap()
		at := slices.IndexFunc(sets, func(s []subnet) bool { return s[0].Addr().Is6() == to.Addr().Is6() })
		switch {
		case at < 0: // a container without this IP version has no use for it
		case to.Bits() == 0 && (!via.IsValid() || via == sets[at][0].gateway):
			i.NoDefaultRoute = false
		default:
			i.Routes = append(i.Routes, spec.Route{Prefix: to.Masked(), Via: cmp.Or(via, sets[at][0].gateway)})
		}
	}
	return r.resolvConf(c)
}

// vlans reads the VLANs of the container's port.
func (c *netConf) vlans(nw *spec.Network) error {
	valid := func(key string, id int) error {
		if id < 1 || id > 4094 {
			return faultf(types.ErrInvalidNetworkConfig, "%s %d: not a VLAN, want 1 to 4094", key, id)
		}
		return nil
	}
	if nw.VLAN, nw.DefaultVLAN = c.VLAN, c.PreserveDefaultVLAN; c.VLAN != 0 {
		if err := valid("vlan", c.VLAN); err != nil {
			return err
		}
	}
	for _, t := range c.VLANTrunk {
		if (t.MinID == nil) != (t.MaxID == nil) {
			return faultf(types.ErrInvalidNetworkConfig, "vlanTrunk: minID and maxID come together")
		}
		var ranges []spec.VLANs
		if t.MinID != nil {
			ranges = append(ranges, spec.VLANs{First: *t.MinID, Last: *t.MaxID})
		}
		if t.ID != nil {
			ranges = append(ranges, spec.VLANs{First: *t.ID, Last: *t.ID})
		}
		for _, v := range ranges {
			for _, id := range []int{v.First, v.Last} {
				if err := valid("vlanTrunk", id); err != nil {
					return err
				}
			}
			if v.Last < v.First {
				return faultf(types.ErrInvalidNetworkConfig, "vlanTrunk: minID %d is above maxID %d", v.First, v.Last)
			}
		}
		nw.Trunk = append(nw.Trunk, ranges...)
	}
	return nil
}

// hostLocal gives out addresses only; the calling plugin makes the interface.
func (r *request) hostLocal(c *netConf) error {
	if c.IPAM == nil {
		return faultf(types.ErrInvalidNetworkConfig, "network configuration has no ipam section")
	}
	if c.IPAM.Type != "" && c.IPAM.Type != nameHostLocal {
		return faultf(types.ErrInvalidNetworkConfig, "ipam type %q: called as %s", c.IPAM.Type, nameHostLocal)
	}
	sets, err := c.ranges()
	if err != nil {
		return err
	}
	r.define(c, spec.Network{NoGateway: true, AddressesOnly: true}, sets)
	r.routes = []*types.Route{}
	for i := range c.IPAM.Routes {
		r.routes = append(r.routes, &c.IPAM.Routes[i])
	}
	return r.resolvConf(c)
}

// ranges reads the sets of ranges of a host-local configuration, those of IPv4 first. A
// container gets an address of each.
func (c *netConf) ranges() (sets [][]subnet, _ error) {
	conf := slices.Clone(c.IPAM.Ranges)
	if c.IPAM.Subnet != "" {
		// The old form of the first range.
		conf = append([][]ipRange{{c.IPAM.ipRange}}, conf...)
	}
	of := map[bool]int{} // by IP version
	for _, set := range append(conf, c.RuntimeConfig.IPRanges...) {
		var list []subnet
		for _, rg := range set {
			s, err := rg.parse()
			if err != nil {
				return nil, err
			}
			if len(list) > 0 && list[0].Addr().Is6() != s.Addr().Is6() {
				return nil, faultf(types.ErrInvalidNetworkConfig, "ipam: %s and %s are in one set of ranges: an "+
					"address comes from one of them, write one set for each IP version", list[0].Prefix, s.Prefix)
			}
			list = append(list, s)
		}
		if len(list) > 0 {
			sets = append(sets, list)
			of[list[0].Addr().Is6()]++
		}
	}
	switch {
	case len(sets) == 0:
		return nil, faultf(types.ErrInvalidNetworkConfig, "ipam: no subnet and no ranges")
	case max(of[false], of[true]) > 1 && !atLeast(c.CNIVersion, "0.3.0"):
		return nil, faultf(types.ErrInvalidNetworkConfig, "CNI version %s does not support more than 1 address per family",
			c.CNIVersion)
	}
	slices.SortStableFunc(sets, func(a, b []subnet) int {
		return cmp.Compare(a[0].Addr().BitLen(), b[0].Addr().BitLen())
	})
	return sets, nil
}

// define completes the network that the configuration brings with it.
func (r *request) define(c *netConf, nw spec.Network, sets [][]subnet) {
	nw.Name, nw.Overlay, nw.Source = c.Name, spec.OverlayNone, spec.FromCNI
	var subnets [][]spec.Subnet
	taken := c.reserved()
	for _, set := range sets {
		var list []spec.Subnet
		for _, s := range set {
			list = append(list, spec.Subnet{Prefix: s.Prefix, Gateway: s.gateway})
			nw.Exclude = append(nw.Exclude, spec.Outside(s.Prefix, s.start, s.end)...)
			for _, a := range taken {
				if s.Contains(a) && a != s.gateway {
					nw.Exclude = append(nw.Exclude, netip.PrefixFrom(a, a.BitLen()))
				}
			}
		}
		subnets = append(subnets, list)
	}
	nw.SetSubnets(subnets)
	r.Define, r.Interfaces[0].Network = &nw, c.Name
}

// subnet is a range of host-local's, with the addresses that are given out.
type subnet struct {
	netip.Prefix
	gateway, start, end netip.Addr
}

func (r ipRange) parse() (subnet, error) {
	p, err := netip.ParsePrefix(r.Subnet)
	if err != nil {
		return subnet{}, faultf(types.ErrInvalidNetworkConfig, "ipam: subnet %q is not a prefix", r.Subnet)
	}
	p = p.Masked()
	if least := p.Addr().BitLen() - 2; p.Bits() > least {
		return subnet{}, faultf(types.ErrInvalidNetworkConfig, "ipam: subnet %s is too small: /%d is the smallest", p, least)
	}
	s := subnet{Prefix: p, gateway: p.Addr().Next()}
	for _, f := range []struct {
		key, val string
		to       *netip.Addr
	}{{"gateway", r.Gateway, &s.gateway}, {"rangeStart", r.RangeStart, &s.start}, {"rangeEnd", r.RangeEnd, &s.end}} {
		if f.val == "" {
			continue
		}
		a, err := netip.ParseAddr(f.val)
		if err != nil {
			return s, faultf(types.ErrInvalidNetworkConfig, "ipam: %s %q is not an address", f.key, f.val)
		}
		if !p.Contains(a) {
			return s, faultf(types.ErrInvalidNetworkConfig, "ipam: %s %s is not in subnet %s", f.key, a, p)
		}
		*f.to = a
	}
	if s.start.IsValid() && s.end.IsValid() && s.end.Less(s.start) {
		return s, faultf(types.ErrInvalidNetworkConfig, "ipam: rangeEnd %s is below rangeStart %s", s.end, s.start)
	}
	return s, nil
}

// resolvConf takes the result's DNS from a file, as host-local does.
func (r *request) resolvConf(c *netConf) error {
	if c.IPAM.ResolvConf == "" || !r.dns.IsEmpty() {
		return nil
	}
	t, err := usertext.ResolvConf.ReadFile(c.IPAM.ResolvConf)
	if err != nil {
		return faultf(types.ErrInvalidNetworkConfig, "ipam.resolvConf: %v", err)
	}
	for line := range strings.Lines(string(t.Bytes)) {
		f := strings.Fields(line)
		if len(f) < 2 {
			continue
		}
		switch f[0] {
		case "nameserver":
			r.dns.Nameservers = append(r.dns.Nameservers, f[1])
		case "domain":
			r.dns.Domain = f[1]
		case "search":
			r.dns.Search = append(r.dns.Search, f[1:]...)
		case "options":
			r.dns.Options = append(r.dns.Options, f[1:]...)
		}
	}
	return nil
}
