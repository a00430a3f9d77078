package config

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"nodenet/spec"
	"nodenet/spec/word"
)

// Defaults of the bgp block.
const (
	DefaultBGPPort     = 179
	DefaultHoldTime    = spec.Duration(9 * time.Second)
	DefaultRestartTime = spec.Duration(10 * time.Second)
)

// maxBGPList bounds the lists of the block, so that they fit into the node's record and into one UPDATE.
const maxBGPList = 64

// BGP is the bgp block: what this node announces, and to whom. It has peers, a table, or both.
type BGP struct {
	AS       uint32     `json:"as,omitempty"`
	RouterID netip.Addr `json:"routerId,omitzero"` // zero: the daemon chooses
	Peers    []BGPPeer  `json:"peers,omitempty"`
	Table    int        `json:"table,omitempty"` // kernel routing table; 0: none

	Networks     []string       `json:"networks,omitempty"`
	Addresses    []netip.Prefix `json:"addresses,omitempty"` // filters external and ingress addresses; empty: all
	NoAddresses  bool           `json:"noAddresses,omitempty"`
	ServiceRange bool           `json:"serviceRange,omitempty"`

	Communities []Community   `json:"communities,omitempty"`
	HoldTime    spec.Duration `json:"holdTime"`
	RestartTime spec.Duration `json:"restartTime"` // 0: no graceful restart
}

// Carries reports whether a peer or the table takes routes of an address's IP version.
func (b *BGP) Carries(a netip.Addr) bool {
	return b.Table != 0 || slices.ContainsFunc(b.Peers, func(p BGPPeer) bool { return p.Addr.Is4() == a.Is4() })
}

// BGPPeer is a router. Its session carries the IP version of its address.
type BGPPeer struct {
	Addr     netip.Addr `json:"address"`
	AS       uint32     `json:"as"`
	Port     uint16     `json:"port,omitempty"`         // 0: DefaultBGPPort
	Source   netip.Addr `json:"source,omitzero"`        // zero: the kernel chooses
	Multihop int        `json:"multihop,omitempty"`     // TTL; 0: 1 for eBGP, the host's default for iBGP
	Password string     `json:"passwordFile,omitempty"` // file with the TCP MD5 key
}

// Community has two numbers of 16 bits (RFC 1997), or three of 32 bits (RFC 8092).
type Community []uint32

// String returns the numbers with colons between them.
func (c Community) String() string {
	var parts []string
	for _, n := range c {
		parts = append(parts, spec.Text(n))
	}
	return strings.Join(parts, ":")
}

var bgpSettings = []spec.Setting[BGP]{
	spec.One("as", "ASN", "this node's AS number", func(b *BGP) *uint32 { return &b.AS }, asNumber),
	spec.One("router_id", "ADDR", "BGP identifier", func(b *BGP) *netip.Addr { return &b.RouterID }, routerID),
	{Name: "peer", Args: "ADDR as ASN", Help: "router to announce to", Repeat: true, // read by parser.bgpPeer
		Lines: func(b *BGP) (lines []Directive) {
			for _, p := range b.Peers {
				lines = append(lines, Directive{Args: []string{p.Addr.String(), "as", spec.Text(p.AS)},
					Block: spec.Print(&p, bgpPeerSettings)})
			}
			return lines
		}},
	// The kernel's own tables and those of the overlay have higher numbers, which FRR cannot import either.
	spec.One("table", "NUMBER", "kernel routing table for the host's routing daemon",
		func(b *BGP) *int { return &b.Table }, word.IntIn(1, 252)),
	spec.Each("networks", "NAME...", "networks whose pod CIDRs are announced",
		func(b *BGP) *[]string { return &b.Networks }, word.Label("network name", 63)),
	bgpAddresses(),
	spec.Flag("service_range", "announce the range of service addresses", func(b *BGP) *bool { return &b.ServiceRange }),
	spec.Each("community", "COMMUNITY...", "communities of all routes",
		func(b *BGP) *[]Community { return &b.Communities }, community),
	spec.One("hold_time", "DURATION", "silence after which a session ends (default: 9s)",
		func(b *BGP) *spec.Duration { return &b.HoldTime }, spec.Between(3*time.Second, time.Hour, time.Second)),
	{Name: "graceful_restart", Args: "DURATION|off", Help: "how long routes outlive the daemon (default: 10s)",
		Set: func(b *BGP, args []string) (err error) {
			b.RestartTime = 0
			if args[0] != "off" {
				b.RestartTime, err = spec.Between(time.Second, time.Hour, time.Second)(args[0])
			}
			return err
		},
		Lines: func(b *BGP) []Directive {
			if b.RestartTime == 0 {
				return []Directive{{Args: []string{"off"}}}
			}
			return []Directive{{Args: []string{spec.Text(b.RestartTime)}}}
		}},
}

var bgpPeerSettings = []spec.Setting[BGPPeer]{
	spec.One("password", "FILE", "file with the TCP MD5 password", func(p *BGPPeer) *string { return &p.Password }, keyFile),
	spec.One("multihop", "TTL", "TTL of the session's packets", func(p *BGPPeer) *int { return &p.Multihop },
		word.IntIn(1, 255)),
	spec.One("source", "ADDR", "local address of the session, and next hop of its routes",
		func(p *BGPPeer) *netip.Addr { return &p.Source }, sessionAddr),
	spec.One("port", "PORT", "the router's TCP port (default: 179)", func(p *BGPPeer) *uint16 { return &p.Port }, word.Port),
}

func bgpAddresses() spec.Setting[BGP] {
	list := spec.Prefixes("addresses", "external and ingress addresses that are announced (default: all)",
		func(b *BGP) *[]netip.Prefix { return &b.Addresses })
	s := list
	s.Args = "PREFIX... | none"
	s.Set = func(b *BGP, args []string) error {
		b.NoAddresses = b.NoAddresses || slices.Contains(args, "none")
		switch {
		case !b.NoAddresses:
			return list.Set(b, args)
		case len(b.Addresses) > 0 || !slices.Equal(args, []string{"none"}):
			return errors.New("has both none and prefixes, write one or the other")
		}
		return nil
	}
	s.Lines = func(b *BGP) []Directive {
		if b.NoAddresses {
			return []Directive{{Args: []string{"none"}}}
		}
		return list.Lines(b)
	}
	return s
}

func (p *parser) bgp(b block) {
	if !p.once(b.pos, "bgp", "bgp", "already at %s, merge the two") {
		return
	}
	c := &BGP{HoldTime: DefaultHoldTime, RestartTime: DefaultRestartTime}
	p.cfg.BGP = c
	has := map[string]bool{}
	for _, line := range b.body {
		has[line.Name] = true
		if line.Name == "peer" {
			p.bgpPeer(line)
		} else {
			settings(p, "bgp", c, []Directive{line}, bgpSettings)
		}
	}
	switch {
	case !has["peer"] && !has["table"]:
		p.faults.add(b.pos, "bgp", "no router, add `peer ADDR as ASN`, or `table NUMBER` for a routing daemon on this host")
	case has["peer"] && !has["as"]:
		p.faults.add(b.pos, "bgp", "this node's AS number is missing, add e.g. `as 65001`")
	case !has["peer"] && (has["as"] || has["router_id"] || has["community"] || c.HoldTime != DefaultHoldTime):
		p.faults.add(b.pos, "bgp", "as, router_id, community and hold_time need a peer; "+
			"with `table`, set them in the routing daemon")
	case c.NoAddresses && !has["networks"] && !c.ServiceRange:
		p.faults.add(b.pos, "bgp", "nothing to announce, add `networks NAME` or remove `addresses none`")
	case max(len(c.Peers), len(c.Networks), len(c.Addresses), len(c.Communities)) > maxBGPList:
		p.faults.add(b.pos, "bgp", "more than %d peers, networks, prefixes or communities, remove some", maxBGPList)
	}
	for _, a := range c.Addresses {
		if len(c.Peers) > 0 && !c.Carries(a.Addr()) {
			p.faults.add(p.where("bgp", "addresses", 0), "bgp", "addresses %s: no peer has this IP version, add one", a)
		}
	}
}

func (p *parser) bgpPeer(line Directive) {
	if len(line.Args) != 3 || line.Args[1] != "as" {
		p.faults.add(line.Pos, "bgp", "write `peer ADDR as ASN`, and further settings in braces after it")
		return
	}
	addr, errAddr := sessionAddr(line.Args[0])
	as, errAS := asNumber(line.Args[2])
	if err := cmp.Or(errAddr, errAS); err != nil {
		p.faults.add(line.Pos, "bgp", "peer %v", err)
		return
	}
	peer, title := BGPPeer{Addr: addr, AS: as}, "bgp peer "+addr.String()
	if !p.once(line.Pos, title, title, "already at %s, keep one") {
		return
	}
	settings(p, title, &peer, line.Block, bgpPeerSettings)
	if peer.Source.IsValid() && peer.Source.Is4() != addr.Is4() {
		p.faults.add(p.where(title, "source", 0), title, "source %s: write an address of the peer's IP version", peer.Source)
	}
	p.cfg.BGP.Peers = append(p.cfg.BGP.Peers, peer)
}

func (w *printer) bgp(b *BGP) {
	if b != nil {
		w.block(spec.Print(b, bgpSettings), "bgp")
	}
}

// asNumber refuses the reserved numbers: 0, AS_TRANS, and the last ones of 16 and 32 bits (RFC 7607, 6793, 7300).
func asNumber(s string) (uint32, error) {
	n, err := strconv.ParseUint(s, 10, 32)
	if err != nil || slices.Contains([]uint64{0, 23456, 1<<16 - 1, 1<<32 - 1}, n) {
		return 0, fmt.Errorf("%s: not a usable AS number, write a plain number such as 65001 or 4200000001", s)
	}
	return uint32(n), nil
}

func routerID(s string) (netip.Addr, error) {
	a, err := word.Addr4(s)
	if err == nil && a.IsUnspecified() {
		err = fmt.Errorf("%s: routers refuse it, write an IPv4 address of this node", s)
	}
	return a, err
}

// sessionAddr parses one end of a session. IPv4 link-local addresses pass: hosting providers peer on them.
func sessionAddr(s string) (netip.Addr, error) {
	a, err := word.Addr(s)
	usable := a.IsGlobalUnicast() || a.IsLoopback() || a.Is4() && a.IsLinkLocalUnicast()
	if err == nil && (!usable || !word.IsPlain(a)) {
		err = fmt.Errorf("%s: write a unicast address, and for IPv6 one that is not link-local", s)
	}
	return a, err
}

var wellKnownCommunities = map[string]string{"no-export": "65535:65281", "no-advertise": "65535:65282"}

func community(s string) (c Community, _ error) {
	parts := strings.Split(cmp.Or(wellKnownCommunities[s], s), ":")
	bits := map[int]int{2: 16, 3: 32}[len(parts)]
	for _, part := range parts {
		n, err := strconv.ParseUint(part, 10, bits)
		if err != nil || bits == 0 {
			return nil, fmt.Errorf("%s: write two numbers up to 65535 (65001:100), a large community "+
				"(4200000001:1:100), no-export or no-advertise", s)
		}
		c = append(c, uint32(n))
	}
	return c, nil
}
