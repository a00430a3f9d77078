package leases

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"nodenet/dhcp"
	"nodenet/dhcp/dhcp6"
	"nodenet/dns"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Scopes6 returns the scopes of the networks whose `dhcp` block has `ipv6`. The cluster's DNS zone is zone, the
// node's resolver has the IPv6 address resolver (invalid: none), and mtu returns the MTU of a network.
func Scopes6(v *state.View, zone string, resolver netip.Addr, mtu func(string) int) (scopes []dhcp6.Scope) {
	for i := range v.Networks {
		nw := &v.Networks[i]
		if !nw.ServesIPv6() || len(nw.Subnets()) == 0 {
			continue
		}
		sc := dhcp6.Scope{Network: nw.Name, Device: nw.BridgeName(), Source: state.Router6, Router: !nw.NoGateway,
			MTU: mtu(nw.Name), LeaseTime: cmp.Or(time.Duration(nw.LeaseTime), dhcp.DefaultLeaseTime),
			Machines: machines(v, nw, resolver)}
		if nw.Domain != "" {
			sc.Search = []string{nw.Domain}
		} else if sc.Router {
			sc.Search = dns.WorkloadConfig(zone, nw.Namespace, resolver).Search
		}
		scopes = append(scopes, sc)
	}
	return scopes
}

// machines returns those of a network. This node serves the ones with a lease that are on its bridge, each by its
// newest lease.
func machines(v *state.View, nw *state.NetworkView, resolver netip.Addr) map[dhcp6.MAC]dhcp6.Machine {
	out, granted := map[dhcp6.MAC]dhcp6.Machine{}, map[dhcp6.MAC]int64{}
	for e := range v.EndpointsOn(nw.Name) {
		hw, err := net.ParseMAC(e.MAC)
		if err != nil || len(hw) != len(dhcp6.MAC{}) || len(e.Addrs) == 0 {
			continue
		}
		mac := dhcp6.MAC(hw)
		m := out[mac]
		if e.Kind == state.EndpointDHCP && e.Owner == v.Self && e.Refused == "" && e.Created >= granted[mac] {
			m, granted[mac] = machine(nw, e.Addrs[0], resolver), e.Created
		}
		out[mac] = m
	}
	return out
}

// machine returns what goes with an IPv4 lease; zero: nothing does, as in a pool behind a relay.
func machine(nw *state.NetworkView, lease, resolver netip.Addr) dhcp6.Machine {
	addr, link := twinSubnet(nw, lease)
	if !addr.IsValid() {
		return dhcp6.Machine{}
	}
	m := dhcp6.Machine{Lease: lease, Addr: addr, OnLink: link.Prefix.Masked()}
	// With `dns` the machines have other name servers, and must not ask ours instead.
	if !nw.NoGateway && len(nw.DNS) == 0 {
		m.DNS = cmp.Or(resolver, link.Gateway)
	}
	return m
}

// twinSubnet returns the IPv6 address with the offset of an IPv4 one, and its subnet on this node's bridge.
func twinSubnet(nw *state.NetworkView, a netip.Addr) (netip.Addr, spec.Subnet) {
	for i, s := range nw.Former { // each is followed by its IPv6 part, if it has one
		if !s.Prefix.Contains(a) {
			continue
		}
		if i+1 == len(nw.Former) || !nw.Former[i+1].Prefix.Addr().Is6() {
			return netip.Addr{}, spec.Subnet{}
		}
		return spec.Twin(s.Prefix, nw.Former[i+1].Prefix, a), nw.Former[i+1]
	}
	twin := nw.Twin(a)
	for _, block := range nw.Dual(nw.Own) {
		if link := nw.OnLink(block); link.Contains(twin) {
			return twin, spec.Subnet{Prefix: link, Gateway: nw.Router(block)}
		}
	}
	return netip.Addr{}, spec.Subnet{}
}

// Bind implements dhcp6.Leases.
func (p *Pool) Bind(ctx context.Context, network string, mac dhcp6.MAC, m dhcp6.Machine, until time.Time) error {
	return p.setIPv6(ctx, network, mac, m.Lease, m.Addr, until.Unix()+1) // never before it ends at the client
}

// Unbind implements dhcp6.Leases.
func (p *Pool) Unbind(ctx context.Context, network string, mac dhcp6.MAC, m dhcp6.Machine) error {
	return p.setIPv6(ctx, network, mac, m.Lease, netip.Addr{}, 0)
}

// setIPv6 writes the IPv6 address into a machine's lease.
func (p *Pool) setIPv6(ctx context.Context, network string, mac dhcp6.MAC, lease, addr netip.Addr, until int64) error {
	p.gathering6.Enter()
	defer p.gathering6.Leave()
	changed := false
	rev, err := p.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		at := sn.NewLease(network, lease)
		l, ok := state.Lookup[state.LeaseValue](sn, state.ID{Class: state.Lease, Kind: state.KindLease, Key: at.Key()})
		if !ok || !l.Bound() || l.MAC != mac.String() {
			return nil, fmt.Errorf("its lease of %s has ended", lease)
		}
		if changed = l.Addr6 != addr; !changed && l.Expires6 == until {
			return nil, nil
		}
		return []state.Op{withIPv6(*l, addr, until)}, nil
	})
	if err == nil && changed && addr.IsValid() {
		p.Log.Info("dhcpv6 lease", "network", network, "mac", mac, "addr", addr)
		p.settle(ctx, rev)
	}
	return err
}

// Expire implements dhcp6.Leases.
func (p *Pool) Expire(ctx context.Context) error {
	expired := func(sn *state.Snapshot) (ops []state.Op, _ error) {
		now := p.Now().Unix()
		for _, l := range state.All[state.LeaseValue](sn) {
			if l.Addr6.IsValid() && l.Expires6 <= now && l.Bound() && l.Server == p.Self {
				ops = append(ops, withIPv6(*l, netip.Addr{}, 0))
			}
		}
		return ops, nil
	}
	if ops, _ := expired(p.Store.Snapshot()); len(ops) == 0 {
		return nil // without holding up other writers
	}
	_, err := p.Store.Write(ctx, expired)
	return err
}

func withIPv6(l state.LeaseValue, addr netip.Addr, until int64) state.Op {
	l.Addr6, l.Expires6 = addr, until
	return state.Put(state.Lease, state.KindLease, l.Key(), l)
}
