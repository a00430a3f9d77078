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
}

const (
	maxDNSAddresses = 16
	maxRebindAllow  = 200
)

// DNSOptionsSettings are the directives of a dns_options block.
var DNSOptionsSettings = []Setting[DNSOptions]{
	Each("address", "ADDR...", "a free IPv4 address of a LAN, at which a live node serves DNS",
		func(o *DNSOptions) *[]netip.Addr { return &o.Addresses }, parseFloatingDNS),
	Flag("allow_bypass", "let Firefox's DoH and iCloud Private Relay bypass blocking",
		func(o *DNSOptions) *bool { return &o.AllowBypass }),
	Flag("rebind_protection", "drop private addresses in the responses of the default upstream",
		func(o *DNSOptions) *bool { return &o.RebindProtection }),
	Each("rebind_allow", "DOMAIN...", "a domain whose names may have private addresses all the same",
		func(o *DNSOptions) *[]string { return &o.RebindAllow }, parseSubtree),
}

func parseFloatingDNS(s string) (netip.Addr, error) {
	a, err := word.Addr(s)
	if err == nil && (!a.Is4() || !a.IsGlobalUnicast()) {
		err = fmt.Errorf("%s: write a free IPv4 address of the LAN", s)
	}
	return a, err
}

// Key returns the record key.
func (*DNSOptions) Key() string { return "cluster" }

// Complete implements DNSObject.
func (o *DNSOptions) Complete() {
	o.Addresses = slices.Compact(slices.SortedFunc(slices.Values(o.Addresses), netip.Addr.Compare))
	o.RebindAllow = normalSet(o.RebindAllow, parseSubtree)
}

// Validate returns what is wrong with complete options, or nil.
func (o *DNSOptions) Validate() error {
	if len(o.Addresses) > maxDNSAddresses || len(o.RebindAllow) > maxRebindAllow {
		return fmt.Errorf("write at most %d addresses and %d domains", maxDNSAddresses, maxRebindAllow)
	}
	if len(o.RebindAllow) > 0 && !o.RebindProtection {
		return errors.New("rebind_allow has no effect without rebind_protection: set both, or neither")
	}
	return validateDNS(o, DNSOptionsSettings)
}
