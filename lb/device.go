package lb

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// A laptop or a phone (state.Device) can send to any address: its AllowedIPs are its own choice. WireGuard only vouches
// for the source. So every node checks each packet from and to a device, after services have been translated:
//
//	to the host          questions and pings to the resolver's address, granted ports, and replies
//	forwarded, from it   to its networks, LANs and the internet; to the nodes' addresses only on granted ports
//	forwarded, to it     from its networks, and replies
//
// Policies apply after that, as to workloads. Table nodenet-hold has a copy of these chains and their sets, so they
// survive `nft flush ruleset`. A cluster that never had a device has no such chains.

// deviceLimits are the constants of these rules. The zero value means that there are none.
type deviceLimits struct {
	link    string       // the WireGuard device
	tunnels netip.Prefix // the sources of all else that arrives there
	addrs   netip.Prefix // of the devices
}

func deviceLimitsOf(v *state.View, l *Local) deviceLimits {
	if !v.DeviceRange.IsValid() {
		return deviceLimits{}
	}
	return deviceLimits{link: l.DeviceLink, tunnels: v.Encryption.Range, addrs: v.DeviceRange}
}

// routes are for nft.Trace, which need not tell this node's devices from others.
func (d deviceLimits) routes() []nft.Route {
	if d.link == "" {
		return nil
	}
	return []nft.Route{{Device: d.link, Prefix: d.addrs}}
}

// deviceChains returns the chains that confine devices. They come before the fence, which would answer.
func (t *Table) deviceChains() []nft.Chain {
	if t.devices.link == "" {
		return nil
	}
	saddr, daddr := nft.V4.Saddr(), nft.V4.Daddr()
	// Only a connection that has lost its grant sends other segments than a SYN here. A reset ends it.
	denied := []nft.Rule{{nft.Count{}}, {fullTCP, nft.MatchSyn{Not: true}, reset}, {nft.Drop}}
	// The first rule also finds a device that has just been removed. The second one finds those of other nodes.
	senders := func(chain string) []nft.Rule {
		return []nft.Rule{
			{nft.MatchAddr{F: saddr, Not: true, Prefix: t.devices.tunnels}, nft.MatchDevice{F: nft.Iif, Pattern: t.devices.link},
				nft.GoTo(chain)},
			{nft.In("deviceaddrs", saddr), nft.GoTo(chain)},
		}
	}
	genuine := []nft.Rule{{nft.NotIn("deviceaddrs", saddr), nft.Drop}, {nft.NotIn("devicelinks", nft.Iif), nft.Drop}}
	standIn := t.dnsFlows(nft.V4, nft.MatchDNAT{}, nft.Accept)
	var resolver []nft.Rule
	if t.Resolver.IsValid() {
		to := nft.MatchAddr{F: daddr, Prefix: host(t.Resolver)}
		resolver = []nft.Rule{{to, inL4, nft.MatchPort{F: nft.Dport, Port: 53}, nft.Accept},
			{to, nft.EchoRequest(nft.V4), nft.Accept}}
	}
	// Not what is merely related: a device could send ICMP errors about the connections of others.
	established, reply := nft.MatchState{States: nft.Established}, nft.MatchReply{}
	return []nft.Chain{
		{Name: "devices_input", Type: "filter", Hook: "input", Priority: -5, Rules: senders("device_to_host")},
		{Name: "devices_forward", Type: "filter", Hook: "forward", Priority: -5,
			Rules: append(senders("from_device"), nft.Rule{nft.In("deviceaddrs", daddr), nft.GoTo("to_device")})},
		{Name: "device_to_host", Rules: slices.Concat(genuine, resolver,
			[]nft.Rule{{established, reply, nft.Accept}}, grantsToHost(), denied)},
		{Name: "from_device", Rules: slices.Concat(genuine, standIn, []nft.Rule{
			{nft.In("devicereach", saddr, daddr), nft.NotIn("gateways", daddr), nft.Accept},
			{nft.In("devicereach", saddr, daddr), established, reply, nft.Accept}}, grantsFromDevice(), denied)},
		{Name: "to_device", Rules: slices.Concat(standIn, []nft.Rule{
			{nft.In("devicereach", daddr, saddr), nft.In("devicelinks", nft.Iif), nft.Accept}}, grantsToDevice(), denied)},
	}
}

// unmaskedDevices lets a device keep its address on the way to a backend, whose node applies the policies.
func (t *Table) unmaskedDevices(v nft.Version) []nft.Rule {
	if t.devices.link == "" || v != nft.V4 {
		return nil
	}
	device := nft.In("deviceaddrs", v.Saddr())
	// A fallback resolver answers only to nodes.
	return append(t.dnsFlows(v, device, nft.Masquerade{}), nft.Rule{device, nft.Return})
}

// deviceSets are the sets of these chains.
var deviceSets = []setID{setDevices, setDeviceReach, setDeviceLinks, setGateways, setDeviceOut, setDeviceVia,
	setDevicePorts, setDeviceWeb}

// setDevices updates them.
func (ix *policyIndex) setDevices(v *state.View) {
	for _, id := range deviceSets {
		ix.live[id][nft.V4].empty()
	}
	add := func(id setID, k nft.Key) { ix.live[id][nft.V4].count(nft.Elem{Key: string(k)}, 1) }
	var reached []netip.Prefix
	for i := range v.Devices {
		x := &v.Devices[i]
		if x.Problem != "" {
			continue
		}
		add(setDevices, nft.Key(nil).Addr(x.Addr))
		var ranges []netip.Prefix
		for _, name := range x.Networks {
			if n := v.Network(name); n != nil && x.Reaches(&n.Network) {
				ranges = append(ranges, ofVersion(n.Ranges(), nft.V4)...)
			}
		}
		for _, p := range maximal(ranges) {
			ix.live[setDeviceReach][nft.V4].count(between(host(x.Addr), p), 1)
		}
		if by := v.NetworkOf(x.Device); by != nil {
			ranges = append(ranges, ofVersion(by.Ranges(), nft.V4)...)
		}
		reached = append(reached, ranges...)
		ix.grant(v, x)
	}
	if len(v.Devices) == 0 {
		return
	}
	reached = maximal(reached)
	for i := range v.Nodes {
		for _, a := range v.AddrsOf(&v.Nodes[i]) {
			if spec.Within(a, reached) {
				add(setGateways, nft.Key(nil).Addr(a))
			}
		}
	}
	for _, a := range nodeAddrsFrom(v, &ix.env.l) {
		add(setGateways, nft.Key(nil).Addr(a))
	}
	links := append([]string{ix.env.l.DeviceLink}, ix.env.l.Links...)
	for _, b := range ix.env.l.Bridges {
		links = append(links, b.Name)
	}
	for _, name := range links {
		add(setDeviceLinks, nft.Key(nil).Ifname(name))
	}
}
