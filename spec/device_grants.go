package spec

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec/word"
)

// DeviceGrants are what a device reaches besides its networks. The zero value grants nothing.
type DeviceGrants struct {
	Ingress   bool         `json:"ingress,omitempty" cbor:"1,keyasint,omitempty"` // all ingress routes, also private ones
	LANs      []SitePrefix `json:"lans,omitempty" cbor:"2,keyasint,omitempty"`
	HostPorts []PolicyPort `json:"hostPorts,omitempty" cbor:"3,keyasint,omitempty"` // on all nodes
	Exit      bool         `json:"exit,omitempty" cbor:"4,keyasint,omitempty"`      // the internet, through its own node
	ExitNode  string       `json:"exitNode,omitempty" cbor:"5,keyasint,omitempty"`  // the internet, through this node
}

// SitePrefix is an IPv4 range at one site. Other sites may use the same addresses.
type SitePrefix struct {
	Prefix netip.Prefix `json:"prefix" cbor:"1,keyasint"`
	Via    string       `json:"via,omitempty" cbor:"2,keyasint,omitempty"` // the name of a node at that site
}

// DeviceGrantSettings are the directives of a device block that grant more than networks.
var DeviceGrantSettings = []Setting[Device]{
	Flag("ingress", "it may use all ingress routes, also private ones, and resolves their names",
		func(d *Device) *bool { return &d.Ingress }),
	Each("lan", "PREFIX[@NODE]...", "a LAN or an address that it may reach, at the site of NODE (subnet router)",
		func(d *Device) *[]SitePrefix { return &d.LANs }, parseSitePrefix),
	Each("host_port", "PORT[-LAST][/PROTO]...", "ports of the nodes that it may reach, such as 22 for SSH",
		func(d *Device) *[]PolicyPort { return &d.HostPorts }, ParsePolicyPort),
	Flag("exit", "it reaches the internet through its node (exit node)", func(d *Device) *bool { return &d.Exit }),
	One("exit_node", "NODE", "it reaches the internet through this node",
		func(d *Device) *string { return &d.ExitNode }, nodeName),
}

var nodeName = word.Label("node name", 63)

// cutSite splits TEXT[@NODE].
func cutSite(s string) (text, via string, err error) {
	text, via, named := strings.Cut(s, "@")
	if named {
		if via, err = nodeName(via); err != nil {
			err = fmt.Errorf("%s: after @, %w", text, err)
		}
	}
	return text, via, err
}

// atSite is the inverse of cutSite.
func atSite(text, via string) string {
	if via == "" {
		return text
	}
	return text + "@" + via
}

// widestLAN is the length of 10.0.0.0/8.
const widestLAN = 8

func parseSitePrefix(s string) (p SitePrefix, err error) {
	if s, p.Via, err = cutSite(s); err != nil {
		return p, err
	}
	switch p.Prefix, err = word.PrefixOrAddr(s); {
	case err != nil:
	case !p.Prefix.Addr().Is4():
		err = fmt.Errorf("%s: a device has only IPv4 inside its tunnel, name the LAN's IPv4 prefix", s)
	case p.Prefix.Bits() < widestLAN:
		err = fmt.Errorf("%s: too wide for a LAN; `exit` grants the internet", s)
	case !p.Prefix.Addr().IsGlobalUnicast():
		err = fmt.Errorf("%s: no LAN has these addresses", s)
	}
	return p, err
}

// String returns PREFIX[@NODE].
func (p SitePrefix) String() string { return atSite(Text(p.Prefix), p.Via) }

// Exits reports whether the internet is granted.
func (g *DeviceGrants) Exits() bool { return g.Exit || g.ExitNode != "" }

// Any reports whether anything is granted.
func (g *DeviceGrants) Any() bool { return g.Ingress || g.Exits() || len(g.LANs)+len(g.HostPorts) > 0 }

// Check returns all that is wrong with the grants, or nil.
func (g *DeviceGrants) Check() error {
	var f faults
	checkSettings(&Device{DeviceGrants: *g}, DeviceGrantSettings, &f)
	for i, a := range g.LANs {
		if j := slices.IndexFunc(g.LANs[:i], func(b SitePrefix) bool { return a.Prefix.Overlaps(b.Prefix) }); j >= 0 {
			f.add("lan", "lan %s overlaps %s: a device can reach an address at one site only, keep one", a, g.LANs[j])
		}
	}
	return f.join()
}

// Flags returns the flags of `device add` for the grants.
func (g *DeviceGrants) Flags() (flags []string) {
	for i := range DeviceGrantSettings {
		s := &DeviceGrantSettings[i]
		for _, line := range s.Lines(&Device{DeviceGrants: *g}) {
			flags = append(flags, strings.TrimSpace("--"+s.Flag()+" "+strings.Join(line.Args, ",")))
		}
	}
	return flags
}
