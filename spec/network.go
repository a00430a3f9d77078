package spec

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"nodenet/spec/word"
)

// Network is a range of addresses with a bridge on each node and one way across
// nodes. Complete fills in what follows from other fields.
type Network struct {
	Name    string       `json:"name" cbor:"1,keyasint"`
	Prefix  netip.Prefix `json:"prefix" cbor:"2,keyasint"`
	Prefix6 netip.Prefix `json:"prefix6,omitzero" cbor:"3,keyasint,omitempty"` // IPv6 beside it with the same offsets, see Twin; zero: IPv4 only
	// Block is the length of a pod CIDR, the part of the range that a node opens
	// and that is routed to it; 0: every node uses the whole range by itself.
	Block    int          `json:"block,omitempty" cbor:"4,keyasint,omitempty"`
	Pin      netip.Prefix `json:"pin,omitzero" cbor:"5,keyasint,omitempty"`      // this node's first block
	Overlay  string       `json:"overlay" cbor:"6,keyasint"`                     // one of the Overlay constants
	TunnelID uint32       `json:"vni,omitempty" cbor:"7,keyasint,omitempty"`     // 0 without encapsulation
	Port     uint16       `json:"port,omitempty" cbor:"8,keyasint,omitempty"`    // UDP port of the encapsulation; 0 without
	MTU      int          `json:"mtu,omitempty" cbor:"9,keyasint,omitempty"`     // 0: derived from the underlay
	Bridge   string       `json:"bridge,omitempty" cbor:"10,keyasint,omitempty"` // device name

	Masquerade bool     `json:"masquerade,omitempty" cbor:"11,keyasint,omitempty"` // what leaves the cluster gets the node's address
	Internal   bool     `json:"internal,omitempty" cbor:"12,keyasint,omitempty"`   // no way in or out
	Peers      []string `json:"peers,omitempty" cbor:"13,keyasint,omitempty"`      // networks that it exchanges traffic with; one side says so

	Gateway   netip.Addr     `json:"gateway,omitzero" cbor:"14,keyasint,omitempty"`    // zero: the first address of each block
	NoGateway bool           `json:"noGateway,omitempty" cbor:"15,keyasint,omitempty"` // the bridge has no address
	Exclude   []netip.Prefix `json:"exclude,omitempty" cbor:"16,keyasint,omitempty"`   // never given out

	DHCP      bool     `json:"dhcp,omitempty" cbor:"17,keyasint,omitempty"`
	LeaseTime Duration `json:"leaseTime,omitzero" cbor:"18,keyasint,omitempty"`  // whole seconds
	Namespace string   `json:"namespace,omitempty" cbor:"19,keyasint,omitempty"` // of DHCP leases
	NoSearch  bool     `json:"noSearch,omitempty" cbor:"20,keyasint,omitempty"`  // DNS does not complete its workloads' names

	Source string `json:"source,omitempty" cbor:"21,keyasint,omitempty"` // one of the From constants

	// What DHCP tells machines, where it is not about this node's own services.
	DNS    []netip.Addr `json:"dns,omitempty" cbor:"24,keyasint,omitempty"`
	NTP    []netip.Addr `json:"ntp,omitempty" cbor:"25,keyasint,omitempty"`
	Domain string       `json:"domain,omitempty" cbor:"26,keyasint,omitempty"`
	// LocalDomain says that no other DNS server has names in Domain, so that none of them is forwarded.
	LocalDomain bool `json:"localDomain,omitempty" cbor:"110,keyasint,omitempty"`
	// Trusted lets machines that others plugged into the bridge send from any address.
	Trusted bool `json:"trusted,omitempty" cbor:"28,keyasint,omitempty"`
	// AddressesOnly says that another program makes the links: the network has no bridge.
	AddressesOnly bool `json:"addressesOnly,omitempty" cbor:"40,keyasint,omitempty"`
	// BridgeMAC is the MAC of a bridge that was there before, and keeps it.
	BridgeMAC string `json:"bridgeMac,omitempty" cbor:"41,keyasint,omitempty"`
	// First and Last bound the addresses that are given out; zero: those of the range do.
	First netip.Addr `json:"first,omitzero" cbor:"50,keyasint,omitempty"`
	Last  netip.Addr `json:"last,omitzero" cbor:"51,keyasint,omitempty"`
	// Uplinks are the network cards by which a bridge of nodenet's is on a LAN. Several join their LANs.
	Uplinks []string `json:"uplinks,omitempty" cbor:"52,keyasint,omitempty"`
	// VLAN is the one that workloads are in, on a LAN with several; 0: frames have no tag there. They
	// get the frames of Trunk with their tags. DefaultVLAN says that they get those of the bridge's
	// default VLAN too, as the reference CNI plugin may ask for.
	VLAN        int     `json:"vlan,omitempty" cbor:"53,keyasint,omitempty"`
	Trunk       []VLANs `json:"trunk,omitempty" cbor:"54,keyasint,omitempty"`
	DefaultVLAN bool    `json:"defaultVlan,omitempty" cbor:"55,keyasint,omitempty"`
	// Where broadcasts of an Ethernet segment go: to Group instead of each node, if it is set, and
	// to Remotes, which are VXLAN devices of machines outside the cluster.
	Group   netip.Addr   `json:"group,omitzero" cbor:"60,keyasint,omitempty"`
	Remotes []netip.Addr `json:"remotes,omitempty" cbor:"61,keyasint,omitempty"`
	TTL     int          `json:"ttl,omitempty" cbor:"62,keyasint,omitempty"` // of tunnel packets; 0: the kernel's choice
	// Sets are the subnets of a network that a CNI configuration brings: a workload has an address of
	// each set, from the first subnet in it that has one. Prefix and Gateway are those of the first.
	Sets [][]Subnet `json:"sets,omitempty" cbor:"70,keyasint,omitempty"`
	// Interfaces is how workloads are connected; empty: as ports of a bridge.
	Interfaces string `json:"interfaces,omitempty" cbor:"80,keyasint,omitempty"`
	// DNSAddress is the name server that DHCP names on a LAN. One living node has it at a time.
	DNSAddress netip.Addr `json:"dnsAddress,omitzero" cbor:"90,keyasint,omitempty"`
	// DHCPv6 gives machines with a lease the IPv6 address with the same offset.
	DHCPv6 bool `json:"dhcpv6,omitempty" cbor:"91,keyasint,omitempty"`
	// What else DHCP sends, and to which machines.
	Options []DHCPOption `json:"options,omitempty" cbor:"92,keyasint,omitempty"`
	Classes []DHCPClass  `json:"classes,omitempty" cbor:"93,keyasint,omitempty"`
	Boot    []DHCPBoot   `json:"boot,omitempty" cbor:"94,keyasint,omitempty"`
	// Relays pass on the DHCP requests of a LAN that no node is on. Each is known by the address in its
	// requests (giaddr).
	Relays []netip.Addr `json:"relays,omitempty" cbor:"95,keyasint,omitempty"`
	// DNSAddress6 is like DNSAddress, for IPv6. Router advertisements name it.
	DNSAddress6 netip.Addr `json:"dnsAddress6,omitzero" cbor:"96,keyasint,omitempty"`
	// Guest marks a LAN whose machines get DHCP and DNS, but no trust and no names of other networks.
	Guest bool `json:"guest,omitempty" cbor:"97,keyasint,omitempty"`
	// MasqueradeExcept are the destinations, of either IP version, that see the workloads' own addresses despite Masquerade.
	MasqueradeExcept []netip.Prefix `json:"masqueradeExcept,omitempty" cbor:"120,keyasint,omitempty"`
	// Reserved are the Nodefile's reservations, which are records of their own.
	Reserved []Reservation `json:"reserved,omitempty" cbor:"-"`
}

// Overlay modes of a network.
const (
	OverlayVXLAN  = "vxlan"
	OverlayRoutes = "routes"
	OverlayAuto   = "auto"
	OverlayNone   = "none"
)

// OverlayWays are the modes with a way to other nodes. The first is the default.
var OverlayWays = []string{OverlayVXLAN, OverlayRoutes, OverlayAuto, OverlayEthernet}

var overlays = append(slices.Clone(OverlayWays), OverlayLAN, OverlayNone)

// Defaults of a network.
const (
	DefaultBlock      = 24
	DefaultLeaseTime  = time.Hour
	DefaultNamespace  = "default"
	DefaultTunnelPort = 4789
)

// maxLease is the longest lease: DHCP counts whole seconds in 32 bits, and all ones
// mean for ever (RFC 2131 section 3.3).
const maxLease = (1<<32 - 2) / 3600 * time.Hour

// BridgePrefix begins the name of every bridge that nodenet makes by itself.
const BridgePrefix = "nn-"

// minMTU6 is the least MTU of a link that carries IPv6, in bytes (RFC 8200
// section 5).
const minMTU6 = 1280

// Encapsulates reports whether the network may carry packets to another node
// inside packets between the nodes.
func (n *Network) Encapsulates() bool {
	return n.Overlay == OverlayVXLAN || n.Overlay == OverlayAuto || n.Overlay == OverlayEthernet
}

// TunnelPort returns the UDP port of the packets between the nodes.
func (n *Network) TunnelPort() uint16 { return cmp.Or(n.Port, DefaultTunnelPort) }

// Local reports whether each node uses the whole range by itself, so that the
// same address may exist on two nodes.
func (n *Network) Local() bool { return n.Overlay == OverlayNone }

// OfCluster reports whether the network was made for all nodes, and not by a file of this
// one.
func (n *Network) OfCluster() bool {
	return n.Source == FromCommand || n.Source == FromDocker || n.Source == FromPodman
}

// GatewayIn returns the bridge's address in a block: the network's Gateway when it
// lies there, else the block's first address. Both may be IPv6.
func (n *Network) GatewayIn(block netip.Prefix) netip.Addr {
	if n.Ethernet() {
		return n.ownIn(block)
	}
	if s, ok := n.SubnetOf(block.Addr()); ok && s.Gateway.IsValid() {
		return s.Gateway
	}
	for _, g := range []netip.Addr{n.Gateway, n.Twin(n.Gateway)} {
		if g.IsValid() && block.Contains(g) {
			return g
		}
	}
	return block.Masked().Addr().Next()
}

// Key returns the network's name, the key of its records.
func (n *Network) Key() string { return n.Name }

// NetworkSettings are the directives of a `network` block.
var NetworkSettings = []Setting[Network]{
	One("block", "LENGTH", "prefix length of a pod CIDR", func(n *Network) *int { return &n.Block }, word.IntIn(1, 30)),
	One("pin", "PREFIX", "this node's first pod CIDR", func(n *Network) *netip.Prefix { return &n.Pin }, word.Prefix4),
	One("overlay", "vxlan|routes|auto|ethernet|lan|none", "how packets get to other nodes",
		func(n *Network) *string { return &n.Overlay },
		word.OneOf(overlays...)),
	One("vni", "NUMBER", "VXLAN network identifier", func(n *Network) *uint32 { return &n.TunnelID },
		func(s string) (uint32, error) {
			v, err := word.Number(s, 1, 1<<24-1) // 24 bits, RFC 7348 section 5
			return uint32(v), err
		}),
	One("port", "PORT", "UDP port of VXLAN", func(n *Network) *uint16 { return &n.Port }, word.Port),
	One("group", "ADDR", "multicast group for broadcasts of an Ethernet segment (default: a copy to each node)",
		func(n *Network) *netip.Addr { return &n.Group }, multicast4),
	One("ttl", "HOPS", "TTL of the VXLAN packets of an Ethernet segment",
		func(n *Network) *int { return &n.TTL }, word.IntIn(1, 255)),
	Each("remote", "ADDR...", "VXLAN devices of other machines on an Ethernet segment",
		func(n *Network) *[]netip.Addr { return &n.Remotes }, word.Addr),
	One("mtu", "BYTES", "largest packet (default: what the underlay leaves)", func(n *Network) *int { return &n.MTU },
		word.IntIn(576, 65535)),
	masqueradeSetting,
	Flag("internal", "no traffic with the outside", func(n *Network) *bool { return &n.Internal }).AsProtection(),
	Each("peer", "NETWORK...", "networks that it exchanges traffic with",
		func(n *Network) *[]string { return &n.Peers }, peerName),
	spanSetting,
	uplinkSetting,
	interfacesSetting,
	vlanSetting,
	trunkSetting,
	Flag("trusted", "machines that others plug into the bridge may send from any address",
		func(n *Network) *bool { return &n.Trusted }),
	One("bridge", "DEVICE", "name of the bridge", func(n *Network) *string { return &n.Bridge }, word.Device),
	{Name: "gateway", Args: "ADDR|none", Help: "address of the bridge, or of a LAN's router",
		Set: func(n *Network, args []string) (err error) {
			if n.NoGateway = args[0] == "none"; !n.NoGateway {
				n.Gateway, err = word.Addr4(args[0])
			}
			return err
		},
		Lines: func(n *Network) []Directive {
			if n.NoGateway && !n.OnLAN() {
				return lineIf(true, "none")
			}
			return lineIf(n.Gateway.IsValid(), n.Gateway.String())
		}},
	Each("exclude", "ADDR|PREFIX...", "addresses that are never allocated",
		func(n *Network) *[]netip.Prefix { return &n.Exclude },
		func(s string) (netip.Prefix, error) {
			if a, err := netip.ParseAddr(s); err == nil && a.Is4() {
				return netip.PrefixFrom(a, 32), nil
			}
			return word.Prefix4(s)
		}),
	{Name: "search", Args: "on|off", Help: "whether DNS completes the names that its workloads query",
		Set: func(n *Network, args []string) error {
			mode, err := word.OneOf("on", "off")(args[0])
			n.NoSearch = mode == "off"
			return err
		},
		Lines: func(n *Network) []Directive { return lineIf(n.NoSearch, "off") }},
	{Name: "dhcp", Help: "serve DHCP on the bridge",
		Set: func(n *Network, _ []string) error { n.DHCP = true; return nil },
		Lines: func(n *Network) []Directive {
			if !n.DHCP {
				return nil
			}
			return []Directive{{Block: Print(n, dhcpSettings)}}
		},
		Block: dhcpSettings},
}

// Complete gives the fields that were left out their defaults.
func (n *Network) Complete() {
	if n.OnLAN() {
		n.Overlay = OverlayLAN
	}
	n.Overlay = cmp.Or(n.Overlay, OverlayWays[0])
	if n.Relayed() { // no such link is made, but older nodes take a LAN without a bridge for invalid
		n.Bridge, n.AddressesOnly = n.BridgeName(), true
	} else if !n.HostBridge() {
		n.Bridge = cmp.Or(n.Bridge, BridgePrefix+n.Name)
	}
	n.NoGateway = n.NoGateway || n.OnLAN() // the bridge has no address
	n.LeaseTime = cmp.Or(n.LeaseTime, Duration(DefaultLeaseTime))
	n.Namespace = cmp.Or(n.Namespace, DefaultNamespace)
	for i := range n.Reserved {
		n.Reserved[i].Network = n.Name
	}
	if n.Encapsulates() {
		n.Port = n.TunnelPort()
	}
	if n.Prefix.IsValid() && !n.Local() && n.Block == 0 {
		n.Block = max(DefaultBlock, n.Prefix.Bits())
		if n.Segment() { // blocks that are not routed may be small, so that many nodes get one
			n.Block = min(max(DefaultBlock, n.Prefix.Bits()+6), 30)
		}
	}
}

// Validate returns all that is wrong with a network by itself, or nil.
func (n *Network) Validate() error { return faults(n.Faults()).join() }

// Faults lists what is wrong with a complete network by itself. A name that only
// a container runtime uses need not be a DNS label.
func (n *Network) Faults() []Fault {
	var f faults
	if n.Name == "" || len(n.Name) > 128 || strings.ContainsAny(n.Name, "/\x00\n") {
		f.add("", "%q: not a network name, write at most 128 characters without /", n.Name)
	}
	n.checkLink(&f)
	n.checkLAN(&f)
	n.checkInterfaces(&f)
	n.checkVLANs(&f)
	n.checkDHCP(&f)
	f.punycode("dhcp", n.Domain)
	n.checkMasquerade(&f)
	if n.Internal && len(n.Peers) > 0 {
		f.add("peer", "peer contradicts internal, keep one of them")
	}
	if d := time.Duration(n.LeaseTime); d < 0 || d%time.Second != 0 || d > maxLease {
		f.add("dhcp", "dhcp lease %s: write whole seconds from 1s to %s", n.LeaseTime, Text(maxLease))
	}
	if n.Namespace != "" && !word.IsLabel(n.Namespace) {
		f.add("dhcp", "dhcp namespace %q: not a DNS label", n.Namespace)
	}
	if n.Source == FromCNI && n.Local() {
		if err := n.checkSets(); err != nil {
			f.add("", "%v", err)
		}
	} else if err := CheckRanges(n.Prefix, n.Prefix6); err != nil {
		f.add("", "%v", err)
	} else {
		n.checkRange(&f)
	}
	return f
}

func (n *Network) checkLink(f *faults) {
	if !slices.Contains(overlays, n.Overlay) {
		f.add("overlay", "overlay %q: write vxlan, routes, auto, ethernet, lan or none", n.Overlay)
	}
	if len(n.Bridge) > 15 && n.Bridge == BridgePrefix+n.Name {
		f.add("", "device name %s is longer than 15 characters, shorten the network's name to %d or write `bridge DEVICE`",
			n.Bridge, 15-len(BridgePrefix))
	} else if err := word.CheckDevice(n.Bridge); err != nil && n.Bridge != "" {
		f.add("bridge", "bridge %v", err)
	}
	if !n.Encapsulates() && n.TunnelID != 0 {
		f.add("vni", "vni has no meaning with overlay %s, remove it", n.Overlay)
	}
	if !n.Encapsulates() && n.Port != 0 {
		f.add("port", "port has no meaning with overlay %s, remove it", n.Overlay)
	}
	if !n.Ethernet() && (n.Group.IsValid() || n.TTL != 0 || len(n.Remotes) > 0) {
		f.add("overlay", "group, ttl and remote have no meaning with overlay %s, write `overlay ethernet` or remove them",
			n.Overlay)
	}
	if n.Group.IsValid() && !n.Group.IsMulticast() {
		f.add("group", "group %s: not a multicast address, write one of 239.0.0.0/8", n.Group)
	}
	if n.TunnelID >= 1<<24 {
		f.add("vni", "vni %d: has more than 24 bits", n.TunnelID)
	}
	if n.MTU < 0 || n.MTU > 65535 {
		f.add("mtu", "mtu %d: write up to 65535", n.MTU)
	}
	if n.Prefix6.IsValid() && n.MTU != 0 && n.MTU < minMTU6 {
		f.add("mtu", "mtu %d: too small for IPv6, which Linux switches off on such a link, write %d or more or leave out %s", n.MTU, minMTU6, n.Prefix6)
	}
}

// checkRange compares the parts of the range with it.
func (n *Network) checkRange(f *faults) {
	bits := n.Prefix.Bits()
	switch {
	case n.Local() && n.Block != 0:
		f.add("block", "block has no meaning with overlay none, remove it: every node uses all of %s", n.Prefix)
	case !n.Local() && n.Block != 0 && (n.Block < bits || n.Block > 30):
		f.add("block", "block %d: not between the range's own length and 30, write %d to 30", n.Block, bits)
	}
	for _, x := range n.Exclude {
		if err := word.CheckPart(x, n.Prefix); err != nil {
			f.add("exclude", "exclude %v", err)
		}
	}
	seen := map[netip.Addr]bool{n.Gateway: true}
	for _, r := range n.Reserved {
		if !Usable(r.Addr, n.Prefix) {
			f.add("dhcp", "dhcp reserve %s: not a host address of %s", r.Addr, n.Prefix)
		} else if seen[r.Addr] {
			f.add("dhcp", "dhcp reserve %s: the address is taken already, write another one", r.Addr)
		}
		seen[r.Addr] = true
	}
	if n.Gateway.IsValid() && !Usable(n.Gateway, n.Prefix) {
		f.add("gateway", "gateway %s: not a host address of %s", n.Gateway, n.Prefix)
	}
	switch {
	case n.Pin == netip.Prefix{}:
	case n.Local():
		f.add("pin", "pin has no meaning with overlay none, remove it")
	case word.CheckPart(n.Pin, n.Prefix) != nil:
		f.add("pin", "pin %v", word.CheckPart(n.Pin, n.Prefix))
	case n.Pin.Bits() != n.Block:
		f.add("pin", "pin %s: not one block, write %s/%d or change block", n.Pin, n.Pin.Addr(), n.Block)
	case n.Gateway.IsValid() && !n.Segment() && !n.Pin.Contains(n.Gateway):
		f.add("gateway", "gateway %s: outside of the pinned block %s", n.Gateway, n.Pin)
	}
}
