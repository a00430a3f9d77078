package state

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"nodenet/spec"
	"nodenet/spec/word"
)

// The DNS settings of the cluster. Each has class Cluster, and the Key of its value.
const (
	KindDNSUpstream Kind = "dns-upstream"  // spec.DNSUpstream
	KindClientGroup Kind = "dns-group"     // spec.ClientGroup
	KindBlocklist   Kind = "dns-blocklist" // spec.Blocklist
	KindDNSRule     Kind = "dns-rule"      // spec.DNSRule
	KindQueryLog    Kind = "dns-log"       // spec.QueryLog
	KindDNSPause    Kind = "dns-pause"     // DNSPause
	KindDNSOptions  Kind = "dns-options"   // spec.DNSOptions
)

// DNSPause suspends blocking. Each node compares it with its own clock, and removes it once it is over.
type DNSPause struct {
	Group string    `json:"group,omitempty" cbor:"1,keyasint,omitempty"` // empty: all clients
	Until spec.Time `json:"until" cbor:"2,keyasint"`
	From  spec.Time `json:"from,omitzero" cbor:"3,keyasint,omitempty"` // zero: an earlier release wrote it
}

// LongestPause bounds a pause.
const LongestPause = 24 * time.Hour

// Left returns how long the pause still lasts. A clock that is well before its start is wrong, and must not revive it.
func (p *DNSPause) Left(now time.Time) time.Duration {
	const skew = 2 * time.Minute
	from := p.From.Go()
	if p.From == 0 {
		from = p.Until.Go().Add(-LongestPause)
	}
	if now.Before(from.Add(-skew)) {
		return 0
	}
	return max(0, p.Until.Go().Sub(now))
}

// Key returns the record key.
func (p *DNSPause) Key() string { return "@" + p.Group }

// Validate implements value.
func (p *DNSPause) Validate() error {
	if p.Group != "" && !word.IsLabel(p.Group) {
		return fmt.Errorf("group %q: not the name of a group", p.Group)
	}
	return nil
}

// DNS has the cluster's DNS settings, each list sorted by key. After concurrent commands, an object may name a group
// that does not exist.
type DNS struct {
	spec.DNSSettings
	Pauses []DNSPause // also those that have ended
	// Machines are only those that filtering must know. Callers must not change them.
	Machines      []*spec.Machine
	MachinePauses []MachinePause
}

// QueryLog returns the setting of the query log; nil: it is off. s may be nil.
func (s *DNS) QueryLog() *spec.QueryLog {
	if s == nil || len(s.QueryLogs) == 0 {
		return nil
	}
	return &s.QueryLogs[0]
}

// Option returns the cluster's options, or the defaults. s may be nil.
func (s *DNS) Option() spec.DNSOptions {
	if s == nil || len(s.Options) == 0 {
		return spec.DNSOptions{}
	}
	return s.Options[0]
}

// Blocks reports whether there is a list, a rule, a group that blocks all, or a machine that blocks something.
func (s *DNS) Blocks() bool {
	return len(s.Blocklists)+len(s.Rules) > 0 ||
		slices.ContainsFunc(s.Groups, func(g spec.ClientGroup) bool { return g.BlockAll }) ||
		slices.ContainsFunc(s.Machines, (*spec.Machine).Blocks)
}

// NodeDNS summarizes the server blocks that answer a node's workloads and LAN clients.
type NodeDNS struct {
	Filters  bool `cbor:"1,keyasint,omitempty"` // by the cluster's lists and rules
	Forwards bool `cbor:"2,keyasint,omitempty"` // to the cluster's upstreams
	// Directives are the others that decide answers, sorted and without secrets.
	Directives []string `cbor:"3,keyasint,omitempty"`
	// TLS is set if a block serves DoT on port 853 of the same addresses.
	TLS bool `cbor:"4,keyasint,omitempty"`
}

func dnsChanged(d *derivation, _ edit) { d.dirty.dns = true }

func dnsOptionsChanged(d *derivation, _ edit) {
	d.dirty.dns = true
	for i := range d.old.Nodes { // see dnsAddresses
		d.dirty.nodes[d.old.Nodes[i].ID] = true
	}
}

// dnsAddresses returns the floating IPs of the options that lie on the LANs of a node.
func (d *derivation) dnsAddresses(n *NodeView) (addrs []netip.Addr) {
	options, ok := Lookup[spec.DNSOptions](d.sn, ID{Class: Cluster, Kind: KindDNSOptions, Key: new(spec.DNSOptions).Key()})
	if !ok {
		return nil
	}
	for _, a := range options.AllAddresses() {
		ofDHCP := slices.ContainsFunc(n.DHCP, func(l DHCPLAN) bool { return l.DNSAddress == a || l.DNSAddress6 == a })
		if n.LANOf(a).IsValid() && !ofDHCP {
			addrs = append(addrs, a)
		}
	}
	return addrs
}

func (d *derivation) dnsStep() {
	if !d.dirty.dns {
		return
	}
	now := &DNS{Pauses: copiesOf[DNSPause](d.sn), DNSSettings: spec.DNSSettings{
		Upstreams: copiesOf[spec.DNSUpstream](d.sn), Groups: copiesOf[spec.ClientGroup](d.sn),
		Blocklists: copiesOf[spec.Blocklist](d.sn), Rules: copiesOf[spec.DNSRule](d.sn),
		QueryLogs: copiesOf[spec.QueryLog](d.sn), Options: copiesOf[spec.DNSOptions](d.sn),
	}}
	now.MachinePauses = copiesOf[MachinePause](d.sn)
	now.Machines = filteredMachines(d.sn, now.MachinePauses)
	if !sameValue(now, d.DNS) {
		d.DNS = now
	}
}

func copiesOf[T any](sn *Snapshot) (list []T) {
	for _, v := range allOf[T](sn) {
		list = append(list, *v)
	}
	return list
}
