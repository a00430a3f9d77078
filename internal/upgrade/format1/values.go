package format1

import (
	"fmt"
	"hash/crc32"
	"net/netip"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// The values whose keys have other numbers today.

type publish struct {
	HostAddr netip.Addr `cbor:"1,keyasint"`
	Protocol string     `cbor:"2,keyasint"`
	HostPort uint16     `cbor:"3,keyasint"`
	Target   netip.Addr `cbor:"4,keyasint"`
	Port     uint16     `cbor:"5,keyasint"`
	Endpoint string     `cbor:"6,keyasint"`
	Source   string     `cbor:"7,keyasint"`
	Last     uint16     `cbor:"8,keyasint"`
}

func (p *publish) today(owner state.NodeID) *spec.Publish {
	out := &spec.Publish{HostAddr: p.HostAddr, Protocol: p.Protocol, HostPort: p.HostPort, Last: p.Last,
		Target: p.Target, Port: p.Port, Source: p.Source}
	if p.Endpoint != "" {
		out.Workload = spec.Workload{Node: string(owner), ID: p.Endpoint}
	}
	out.Complete()
	return out
}

type network struct {
	Name       string         `cbor:"1,keyasint"`
	Prefix     netip.Prefix   `cbor:"2,keyasint"`
	Block      int            `cbor:"3,keyasint"`
	Overlay    string         `cbor:"4,keyasint"`
	VNI        uint32         `cbor:"5,keyasint"`
	Port       uint16         `cbor:"6,keyasint"`
	MTU        int            `cbor:"7,keyasint"`
	Masquerade bool           `cbor:"8,keyasint"`
	Internal   bool           `cbor:"9,keyasint"`
	Bridge     string         `cbor:"10,keyasint"`
	Gateway    netip.Addr     `cbor:"11,keyasint"`
	NoGateway  bool           `cbor:"12,keyasint"`
	DHCP       bool           `cbor:"13,keyasint"`
	LeaseTime  int64          `cbor:"14,keyasint"` // seconds
	Namespace  string         `cbor:"16,keyasint"`
	Exclude    []netip.Prefix `cbor:"17,keyasint"`
	Pin        netip.Prefix   `cbor:"18,keyasint"`
	Source     string         `cbor:"19,keyasint"`
	NoSearch   bool           `cbor:"20,keyasint"`
	Prefix6    netip.Prefix   `cbor:"21,keyasint"`
	Peers      []string       `cbor:"30,keyasint"`
}

func (n *network) today() *spec.Network {
	out := &spec.Network{Name: n.Name, Prefix: n.Prefix, Prefix6: n.Prefix6, Block: n.Block, Pin: n.Pin,
		Overlay: n.Overlay, TunnelID: n.VNI, Port: n.Port, MTU: n.MTU, Bridge: n.Bridge, Masquerade: n.Masquerade,
		Internal: n.Internal, Peers: n.Peers, Gateway: n.Gateway, NoGateway: n.NoGateway, Exclude: n.Exclude,
		DHCP: n.DHCP, LeaseTime: duration(n.LeaseTime, time.Second), Namespace: n.Namespace, NoSearch: n.NoSearch,
		Source: n.Source}
	if !out.Encapsulates() {
		out.TunnelID, out.Port = 0, 0
	}
	return out
}

type service struct {
	Namespace  string            `cbor:"1,keyasint"`
	Name       string            `cbor:"2,keyasint"`
	VIP        netip.Addr        `cbor:"3,keyasint"`
	Ports      []servicePort     `cbor:"4,keyasint"`
	Selector   map[string]string `cbor:"5,keyasint"`
	Headless   bool              `cbor:"6,keyasint"`
	External   string            `cbor:"7,keyasint"`
	NodePorts  bool              `cbor:"8,keyasint"`
	Check      string            `cbor:"9,keyasint"`
	Backends   []backend         `cbor:"10,keyasint"`
	Source     string            `cbor:"11,keyasint"`
	Probe      probe             `cbor:"12,keyasint"`
	SlowStart  int64             `cbor:"13,keyasint"` // milliseconds
	Balance    string            `cbor:"14,keyasint"`
	Affinity   int64             `cbor:"15,keyasint"` // seconds
	Inside     string            `cbor:"16,keyasint"`
	Outside    string            `cbor:"17,keyasint"`
	Addresses  []netip.Addr      `cbor:"18,keyasint"`
	Announce   bool              `cbor:"19,keyasint"`
	Sources    []netip.Prefix    `cbor:"20,keyasint"`
	NodeAddrs  []netip.Prefix    `cbor:"21,keyasint"`
	HealthPort uint16            `cbor:"22,keyasint"`
	VIP6       netip.Addr        `cbor:"23,keyasint"`
	Families   string            `cbor:"24,keyasint"`
}

type servicePort struct {
	Name       string `cbor:"1,keyasint"`
	Protocol   string `cbor:"2,keyasint"`
	Port       uint16 `cbor:"3,keyasint"`
	Target     uint16 `cbor:"4,keyasint"`
	TargetName string `cbor:"5,keyasint"`
	NodePort   uint16 `cbor:"6,keyasint"`
	Last       uint16 `cbor:"7,keyasint"`
}

type probe struct {
	Port     uint16   `cbor:"1,keyasint"`
	Path     string   `cbor:"2,keyasint"`
	Host     string   `cbor:"3,keyasint"`
	Command  []string `cbor:"4,keyasint"`
	Interval int64    `cbor:"5,keyasint"` // milliseconds
	Timeout  int64    `cbor:"6,keyasint"` // milliseconds
	Rise     int      `cbor:"7,keyasint"`
	Fall     int      `cbor:"8,keyasint"`
}

func (s *service) today() *spec.Service {
	out := &spec.Service{Name: s.Name, Namespace: s.Namespace, Selector: s.Selector, VIP: s.VIP, VIP6: s.VIP6,
		Headless: s.Headless, External: s.External, SlowStart: duration(s.SlowStart, time.Millisecond),
		Balance: s.Balance, Affinity: duration(s.Affinity, time.Second), Inside: s.Inside, Outside: s.Outside,
		NodePorts: s.NodePorts, NodeAddrs: s.NodeAddrs, Addresses: s.Addresses, Announce: s.Announce,
		Sources: s.Sources, HealthPort: s.HealthPort, Source: s.Source}
	for _, p := range s.Ports {
		out.Ports = append(out.Ports, spec.ServicePort{Name: portName(p.Name), Protocol: p.Protocol, Port: p.Port, Last: p.Last,
			Target: p.Target, TargetName: portName(p.TargetName), NodePort: p.NodePort})
	}
	for _, b := range s.Backends {
		out.Explicit = append(out.Explicit, b.today().Backend)
	}
	if s.Families != "" {
		out.Families = []string{s.Families}
	}
	if p := s.Probe; s.Check != "" {
		out.Probe = &spec.Probe{Type: s.Check, Port: p.Port, Path: p.Path, Host: p.Host, Command: p.Command,
			Interval: duration(p.Interval, time.Millisecond), Timeout: duration(p.Timeout, time.Millisecond),
			Rise: p.Rise, Fall: p.Fall}
	}
	return out
}

type backend struct {
	Namespace string     `cbor:"1,keyasint"`
	Service   string     `cbor:"2,keyasint"`
	Addr      netip.Addr `cbor:"3,keyasint"`
	Port      uint16     `cbor:"4,keyasint"`
	Hostname  string     `cbor:"5,keyasint"`
	Weight    int        `cbor:"6,keyasint"`
}

func (b *backend) today() *state.Backend {
	return &state.Backend{Namespace: b.Namespace, Service: b.Service,
		Backend: spec.Backend{Addr: b.Addr, Port: b.Port, Weight: b.Weight, Hostname: b.Hostname}}
}

// portName returns a name that is valid today for one such as "a_b". Services and endpoints get the same one.
func portName(name string) string {
	if valid, err := word.PortName(name); name == "" || err == nil && valid == name {
		return name
	}
	label := word.AsLabel(name)
	if _, err := word.PortName(label); err == nil {
		return label
	}
	return fmt.Sprintf("port-%08x", crc32.ChecksumIEEE([]byte(name)))
}

func duration(n int64, unit time.Duration) spec.Duration {
	return spec.Duration(time.Duration(n) * unit)
}
