package spec

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec/word"
)

// Attachment connects a workload to networks: its network namespace gets an
// interface for each. It ends with the namespace, and with the boot of the machine.
type Attachment struct {
	ID         string            `json:"id,omitempty"`        // unique on its node, without slashes
	Namespace  string            `json:"namespace,omitempty"` // of the names
	Name       string            `json:"name,omitempty"`
	Aliases    []string          `json:"aliases,omitempty"`
	Names      []string          `json:"names,omitempty"` // of a container, as the user wrote them; its own first
	Labels     map[string]string `json:"labels,omitempty"`
	Ports      []Port            `json:"ports,omitempty"`
	Kind       string            `json:"kind,omitempty"`    // attach, cni or docker
	Netns      string            `json:"netns,omitempty"`   // path
	NetnsID    string            `json:"netnsId,omitempty"` // device and inode; the kernel uses them again
	Boot       string            `json:"boot,omitempty"`
	Created    Time              `json:"created,omitzero"`
	Interfaces []Interface       `json:"interfaces"`
}

// Modes of an interface.
const (
	ModeBridge = "bridge" // a veth pair on the network's bridge, with an address
	ModeDHCP   = "dhcp"   // a veth pair; the workload asks DHCP for its address
	ModeLink   = "link"   // a veth pair without an address: the workload has its own ways
	ModeHost   = "host"   // the node's own stack: a name, no link
	ModeNone   = "none"   // loopback only
	ModeIPAM   = "ipam"   // an address, no link (a CNI IPAM plugin's call)
)

// Interface connects an attachment to one network.
type Interface struct {
	Name    string `json:"name,omitempty"` // in the namespace; empty in the modes host and none
	Network string `json:"network,omitempty"`
	Mode    string `json:"mode,omitempty"`
	MAC     string `json:"mac,omitempty"`
	MTU     int    `json:"mtu,omitempty"` // bytes; 0: the bridge's
	// Down leaves the workload's end down when the link is made: the workload sets it up.
	Down bool `json:"down,omitempty"`
	// Addrs has one address of each IP version, IPv4 first. More come from Network.Sets.
	Addrs          []InterfaceAddr `json:"addrs,omitempty"`
	NoDefaultRoute bool            `json:"noDefaultRoute,omitempty"`
	// Metric is that of the default route, where several interfaces may have one. Without
	// it the first interface alone has a default route.
	Metric int `json:"metric,omitempty"`
	// Trusted puts the host's end into TrustedGroup when the link is made.
	Trusted bool `json:"trusted,omitempty"`
	// Isolated keeps frames of other isolated ports of the bridge away when the link is made.
	Isolated bool `json:"isolated,omitempty"`
	// Routes that the caller asks for are added to those of the network.
	Routes []Route `json:"routes,omitempty"`

	// Kind is macvlan or ipvlan for a link on a network card; empty: it is a veth pair.
	Kind      string `json:"kind,omitempty"`
	Bridge    string `json:"bridge,omitempty"` // or the host's own link on the same card
	BridgeMAC string `json:"bridgeMac,omitempty"`
	// VLANs of the bridge that the port is in; none: the bridge's default.
	VLANs   []VLANs `json:"vlans,omitempty"`
	HostIf  string  `json:"hostIf,omitempty"` // the host's end of the veth pair
	HostMAC string  `json:"hostMac,omitempty"`

	// Tap makes the interface the network card of a virtual machine, which needs no network namespace.
	Tap *Tap `json:"tap,omitempty"`

	// Peer names the workload's end of the veth pair if the caller moves it into the
	// network namespace and configures it. It is in the node's own until then.
	Peer string `json:"peer,omitempty"`
	// Reserved is the endpoint of mode ipam whose address the interface takes over.
	Reserved string `json:"reserved,omitempty"`
	// NoIPv6 leaves out the IPv6 address and routes of a dual-stack network.
	NoIPv6 bool `json:"noIpv6,omitempty"`
}

// Tap says who may use the network card of a virtual machine without being root, and whether by
// several queues.
type Tap struct {
	User       uint32 `json:"user,omitempty"`
	Group      uint32 `json:"group,omitempty"`
	MultiQueue bool   `json:"multiQueue,omitempty"`
}

// InterfaceAddr is an address with the length of its subnet, and the gateway there.
type InterfaceAddr struct {
	Prefix  netip.Prefix `json:"prefix"`
	Gateway netip.Addr   `json:"gateway,omitzero"`
}

func (a InterfaceAddr) String() string { return a.Prefix.String() }

// Wanted is an address to ask for.
func Wanted(a netip.Addr) InterfaceAddr {
	return InterfaceAddr{Prefix: netip.PrefixFrom(a, a.BitLen())}
}

// Route is a route inside a network namespace. Without Via, Prefix is on the link.
type Route struct {
	Prefix netip.Prefix `json:"prefix"`
	Via    netip.Addr   `json:"via,omitzero"`
}

// HasLink reports whether the interface is a device of its own.
func (i *Interface) HasLink() bool {
	return i.Mode == ModeBridge || i.Mode == ModeDHCP || i.Mode == ModeLink
}

// HasPort reports whether the interface has another end on the host.
func (i *Interface) HasPort() bool { return i.HasLink() && i.Kind == "" }

// Addr returns the address of an IP version with its subnet and gateway; zero: none.
func (i *Interface) Addr(v6 bool) InterfaceAddr {
	for _, a := range i.Addrs {
		if a.Prefix.Addr().Is6() == v6 {
			return a
		}
	}
	return InterfaceAddr{}
}

// Complete fills in defaults: interfaces eth0, eth1 and so on in the mode bridge, and
// the ID "<namespace>.<name>" or a random one.
func (a *Attachment) Complete() {
	a.Namespace = cmp.Or(a.Namespace, DefaultNamespace)
	if a.ID == "" {
		a.ID = strings.ToLower(rand.Text())
		if a.Name != "" {
			a.ID = a.Namespace + "." + a.Name
		}
	}
	for n := range a.Ports {
		a.Ports[n].Protocol = cmp.Or(a.Ports[n].Protocol, "tcp")
	}
	for n := range a.Interfaces {
		i := &a.Interfaces[n]
		i.Mode = cmp.Or(i.Mode, ModeBridge)
		if i.Mode == ModeHost || i.Mode == ModeNone {
			i.Name = ""
		} else {
			i.Name = cmp.Or(i.Name, fmt.Sprintf("eth%d", n))
		}
	}
}

// AddAlias adds a further name that a runtime has for the workload, unless it is known or
// makes no DNS label.
func (a *Attachment) AddAlias(name string) {
	if l := word.AsLabel(name); l != "" && l != a.Name && !slices.Contains(a.Aliases, l) {
		a.Aliases = append(a.Aliases, l)
	}
}

// Validate finds mistakes in a completed attachment, in which addresses are wanted ones.
func (a *Attachment) Validate() error {
	if len(a.ID) > 256 || strings.ContainsAny(a.ID, "/\x00\n") {
		return fmt.Errorf("ID %q: want at most 256 printable characters without '/'", a.ID)
	}
	for _, name := range append([]string{a.Namespace, a.Name}, a.Aliases...) {
		if name != "" && !word.IsLabel(name) {
			return fmt.Errorf("name %q: want a DNS label (a-z, 0-9 and -, at most 63 characters)", name)
		}
	}
	for _, name := range a.Names {
		if !word.IsContainerName(name) {
			return fmt.Errorf("container name %q: want at most 253 letters, digits, '-', '_' and dots", name)
		}
	}
	if len(a.Interfaces) == 0 {
		return errors.New("no interface given")
	}
	names := map[string]bool{}
	for n := range a.Interfaces {
		i := &a.Interfaces[n]
		if err := i.validate(); err != nil {
			return err
		}
		if names[i.Name] {
			return fmt.Errorf("two interfaces %s: give each a name of its own", cmp.Or(i.Name, "of mode "+i.Mode))
		}
		names[i.Name] = true
		if a.Netns == "" && i.Peer == "" && i.Tap == nil && (i.HasLink() || i.Mode == ModeNone) {
			return errors.New("no network namespace given")
		}
	}
	return nil
}

func (i *Interface) validate() error {
	if _, err := word.OneOf(ModeBridge, ModeDHCP, ModeLink, ModeHost, ModeNone, ModeIPAM)(i.Mode); err != nil {
		return fmt.Errorf("mode %w", err)
	}
	if i.Name != "" {
		if err := word.CheckDevice(i.Name); err != nil {
			return fmt.Errorf("interface %w", err)
		}
		if i.Network == "" {
			return fmt.Errorf("interface %s: no network given", i.Name)
		}
	}
	if len(i.Network) > 128 || strings.ContainsAny(i.Network, "/\x00\n") {
		return fmt.Errorf("network name %q: want at most 128 characters without '/'", i.Network)
	}
	for _, a := range i.Addrs {
		if addr := a.Prefix.Addr(); i.Mode != ModeBridge && i.Mode != ModeIPAM {
			return fmt.Errorf("address %s: the mode %s has no such address to ask for: use mode bridge", addr, i.Mode)
		}
	}
	if i.MAC == "" {
		return nil
	}
	if i.Name == "" {
		return fmt.Errorf("MAC %s: the mode %s has no interface of its own: use mode bridge or dhcp", i.MAC, i.Mode)
	}
	mac, err := word.MAC(i.MAC)
	i.MAC = mac // as the kernel writes it, for comparisons
	return err
}

// Addr returns the first address; zero: there is none.
func (a *Attachment) Addr() netip.Prefix {
	for _, i := range a.Interfaces {
		for _, addr := range i.Addrs {
			return addr.Prefix
		}
	}
	return netip.Prefix{}
}

// AllocationName is the name of the workload of an allocation in Nomad. All allocations of a group
// have its name. The ID, shortened as Nomad does, makes it unique.
func AllocationName(group, id string) string {
	return word.AsLabel(group[:min(len(group), 54)] + "-" + id[:min(len(id), 8)])
}

// EndpointID returns the ID of an interface's endpoint.
func (a *Attachment) EndpointID(ifName string) string {
	if ifName == "" {
		return a.ID
	}
	return a.ID + "/" + ifName
}

// AttachmentID returns the ID of the attachment that an endpoint belongs to.
func AttachmentID(endpoint string) string {
	id, _, _ := strings.Cut(endpoint, "/")
	return id
}

// TrustedGroup is the link group of bridge ports that may send from any address, as
// in `ip link set vnet0 group 7946`.
const TrustedGroup = 7946

// UplinkGroup is the link group of bridges of nodenet's that a network card of the host is a port of:
// they carry the host's addresses on that LAN.
const UplinkGroup = 7947

// HostIfName returns the name of the host's end of an endpoint's veth pair.
func HostIfName(endpoint string) string {
	sum := sha256.Sum256([]byte(endpoint))
	return "ve" + hex.EncodeToString(sum[:6])
}

// PeerName returns the name of the workload's end until a runtime moves it into the network namespace.
func PeerName(endpoint string) string { return HostIfName(endpoint + " peer") }

// BridgeName returns the device name of a network's bridge: Bridge, or a name
// that follows from the network's.
func (n *Network) BridgeName() string {
	if n.Bridge != "" {
		return n.Bridge
	}
	return DeviceName(BridgePrefix, n.Name)
}

// DeviceName joins a prefix and a name. What is longer than the kernel's 15 bytes
// is shortened and ends with a hash.
func DeviceName(prefix, name string) string {
	const ifnameMax = 15 // IFNAMSIZ less the NUL
	if len(prefix)+len(name) <= ifnameMax {
		return prefix + name
	}
	sum := sha256.Sum256([]byte(name))
	tail := hex.EncodeToString(sum[:3])
	return prefix + name[:ifnameMax-len(prefix)-len(tail)] + tail
}

// DeriveMAC returns a stable, locally administered unicast address for a purpose
// and an ID.
func DeriveMAC(purpose, id string) string {
	sum := sha256.Sum256([]byte("nodenet " + purpose + " " + id))
	mac := net.HardwareAddr(sum[:6])
	mac[0] = mac[0]&^1 | 2
	return mac.String()
}

// Labels that the CNI plugin adds.
const (
	LabelCNIConf = "cni.nodenet/conf" // the name of the configuration
	// LabelCNIGiven lists the labels that a container of Podman has from the plugin, separated by blanks.
	LabelCNIGiven = "cni.nodenet/labels"
)
