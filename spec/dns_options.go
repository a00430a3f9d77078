package spec

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/spec/word"
)

// DNSOptions are the DNS settings of which the cluster has one each. The zero value has the defaults.
type DNSOptions struct {
	// Addresses are floating IPs for DNS, each on the LAN whose subnet has it. They need no DHCP.
	Addresses []netip.Addr `json:"addresses,omitempty" cbor:"1,keyasint,omitempty"`
	// AllowBypass stops denying the names by which Firefox and iCloud Private Relay ask whether they may bypass blocking.
	AllowBypass bool `json:"allowBypass,omitempty" cbor:"2,keyasint,omitempty"`
	// RebindProtection drops the private addresses in responses of the default upstream, except for names in RebindAllow.
	RebindProtection bool     `json:"rebindProtection,omitempty" cbor:"3,keyasint,omitempty"`
	RebindAllow      []string `json:"rebindAllow,omitempty" cbor:"4,keyasint,omitempty"`
	// Addresses6 are like Addresses, for IPv6. They are apart so that an earlier release can still read the others.
	Addresses6 []netip.Addr `json:"addresses6,omitempty" cbor:"5,keyasint,omitempty"`
}

// AllAddresses returns the floating IPs of both IP versions, in a new list.
func (o DNSOptions) AllAddresses() []netip.Addr { return slices.Concat(o.Addresses, o.Addresses6) }

// setAddresses sorts addresses into the lists of their IP versions.
func (o *DNSOptions) setAddresses(all []netip.Addr) {
	o.Addresses, o.Addresses6 = nil, nil
	for _, a := range all {
		if a.Is6() {
			o.Addresses6 = append(o.Addresses6, a)
		} else {
			o.Addresses = append(o.Addresses, a)
		}
	}
}

const (
	maxDNSAddresses = 16
	maxRebindAllow  = 200
)

// DNSOptionsSettings are the directives of a dns_options block.
var DNSOptionsSettings = []Setting[DNSOptions]{
	floatingDNSSetting(),
	Flag("allow_bypass", "let Firefox's DoH and iCloud Private Relay bypass blocking",
		func(o *DNSOptions) *bool { return &o.AllowBypass }),
	Flag("rebind_protection", "drop private addresses in the responses of the default upstream",
		func(o *DNSOptions) *bool { return &o.RebindProtection }).AsProtection(),
	Each("rebind_allow", "DOMAIN...", "a domain whose names may have private addresses all the same",
		func(o *DNSOptions) *[]string { return &o.RebindAllow }, parseSubtree),
}

// floatingDNSSetting takes the addresses of both IP versions as one list.
func floatingDNSSetting() Setting[DNSOptions] {
	list := Each("address", "ADDR...", "a free IPv4 or IPv6 address of a LAN, at which a live node serves DNS",
		func(all *[]netip.Addr) *[]netip.Addr { return all }, parseFloatingDNS)
	return Setting[DNSOptions]{
		Name: list.Name, Args: list.Args, Help: list.Help, Repeat: true,
		Set: func(o *DNSOptions, words []string) error {
			all := o.AllAddresses()
			err := list.Set(&all, words)
			o.setAddresses(all)
			return err
		},
		Lines: func(o *DNSOptions) []Directive { return list.Lines(new(o.AllAddresses())) },
	}
}

func parseFloatingDNS(s string) (netip.Addr, error) {
	a, err := word.Addr(s)
	switch {
	case err != nil:
		return a, err
	case a.Is6() && !isHost6(a):
		return a, fmt.Errorf("%s: write a free host address of the LAN's unique local or global IPv6 prefix", s)
	case !a.IsGlobalUnicast():
		return a, fmt.Errorf("%s: write a free IPv4 address of the LAN", s)
	}
	return a, nil
}

// Key returns the record key.
func (*DNSOptions) Key() string { return "cluster" }

// Complete implements DNSObject.
func (o *DNSOptions) Complete() {
	o.setAddresses(slices.Compact(slices.SortedFunc(slices.Values(o.AllAddresses()), netip.Addr.Compare)))
	o.RebindAllow = normalSet(o.RebindAllow, parseSubtree)
}

// Validate returns what is wrong with complete options, or nil.
func (o *DNSOptions) Validate() error {
	if len(o.Addresses)+len(o.Addresses6) > maxDNSAddresses || len(o.RebindAllow) > maxRebindAllow {
		return fmt.Errorf("write at most %d addresses and %d domains", maxDNSAddresses, maxRebindAllow)
	}
	if slices.ContainsFunc(o.Addresses, netip.Addr.Is6) || slices.ContainsFunc(o.Addresses6, netip.Addr.Is4) {
		return errors.New("not in normal form: an address is in the list of the other IP version")
	}
	if len(o.RebindAllow) > 0 && !o.RebindProtection {
		return errors.New("rebind_allow has no effect without rebind_protection: set both, or neither")
	}
	return validateDNS(o, DNSOptionsSettings)
}
