package dhcp

import (
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/rfc1035label"

	"nodenet/spec"
)

// leaseTimes adds the times at which the client renews, rebinds and stops using its
// address. Where they cannot renew with the server itself, they soon ask by broadcast.
func (x *exchange) leaseTimes(d time.Duration) {
	rebind := d / 8 * 7
	if !x.scope.Subnets[0].Router.IsValid() {
		rebind = d / 8 * 5
	}
	x.reply.UpdateOption(dhcpv4.OptIPAddressLeaseTime(d))
	x.reply.UpdateOption(dhcpv4.OptRenewTimeValue(d / 2))
	x.reply.UpdateOption(dhcpv4.OptRebindingTimeValue(rebind))
}

// parameters adds the scope's options that the client asks for (option 55). The
// mask is sent always: without it a client falls back to the address classes.
func (x *exchange) parameters(lease Lease) {
	s, subnet := x.scope, lease.Subnet
	if !subnet.Prefix.IsValid() {
		subnet = s.subnet(lease.Addr)
	}
	if !subnet.Prefix.IsValid() {
		subnet = s.Subnets[0] // of a relayed INFORM
	}
	x.reply.UpdateOption(dhcpv4.OptSubnetMask(net.CIDRMask(subnet.Prefix.Bits(), 32)))
	if x.wants(dhcpv4.OptionDomainNameServer) {
		x.add(dhcpv4.OptDNS(slices4(x.leases.nameServers(s))...))
	}
	if x.wants(dhcpv4.OptionNTPServers) {
		x.add(dhcpv4.OptNTPServers(slices4(s.NTP)...))
	}
	if x.wants(dhcpv4.OptionBroadcastAddress) {
		x.add(dhcpv4.OptBroadcastAddress(spec.Last(subnet.Prefix).AsSlice()))
	}
	if x.wants(dhcpv4.OptionHostName) {
		x.add(dhcpv4.OptHostName(x.client.Hostname))
	}
	if len(s.Search) > 0 && x.wants(dhcpv4.OptionDomainName) {
		x.add(dhcpv4.OptDomainName(s.Search[0]))
	}
	if len(s.Search) > 0 && x.wants(dhcpv4.OptionDNSDomainSearchList) {
		x.add(dhcpv4.OptDomainSearch(&rfc1035label.Labels{Labels: s.Search}))
	}
	if subnet.Router.IsValid() && x.wants(dhcpv4.OptionRouter) {
		x.add(dhcpv4.OptRouter(subnet.Router.AsSlice()))
	}
	// A client that gets option 121 ignores option 3 (RFC 3442).
	if subnet.Router.IsValid() && x.wants(dhcpv4.OptionClasslessStaticRoute) {
		everywhere := &net.IPNet{IP: net.IPv4zero, Mask: net.CIDRMask(0, 32)}
		x.add(dhcpv4.OptClasslessStaticRoute(&dhcpv4.Route{Dest: everywhere, Router: subnet.Router.AsSlice()}))
	}
	if s.MTU != 0 && x.wants(dhcpv4.OptionInterfaceMTU) {
		x.add(dhcpv4.Option{Code: dhcpv4.OptionInterfaceMTU, Value: dhcpv4.Uint16(s.MTU)})
	}
	x.customize(subnet.Router)
}

// wants reports whether the client gets one of the scope's options. A client without option 55 gets all.
func (x *exchange) wants(code dhcpv4.OptionCode) bool {
	asked := x.request.Options.Get(dhcpv4.OptionParameterRequestList)
	return len(asked) == 0 || slices.Contains(asked, code.Code())
}

// add puts an option into the reply, unless it is empty.
func (x *exchange) add(o dhcpv4.Option) {
	if value := o.Value.ToBytes(); len(value) > 0 {
		x.reply.Options[o.Code.Code()] = value
	}
}

// slices4 converts addresses for the codec.
func slices4(list []netip.Addr) (out []net.IP) {
	for _, a := range list {
		out = append(out, a.AsSlice())
	}
	return out
}

// dispensable lists options that may go when the reply is too long, first the
// ones that hurt least.
var dispensable = []dhcpv4.OptionCode{
	dhcpv4.OptionDNSDomainSearchList, dhcpv4.OptionBroadcastAddress, dhcpv4.OptionDomainName, dhcpv4.OptionHostName,
	dhcpv4.OptionMessage, dhcpv4.OptionClasslessStaticRoute,
}

// maxPacket bounds what is sent: the MTU of our links allows it, and replies must not
// be fragmented.
const maxPacket = 1400

// encode returns the reply as it is sent, within what the client accepts (option 57; without it a datagram of
// 576 bytes, RFC 2131 §2). It also returns the operator's options that the client will miss.
func (x *exchange) encode() (wire []byte, omitted []uint8) {
	const headers = 20 + 8
	wire = x.reply.ToBytes()
	if len(wire) <= dhcpv4.MaxMessageSize-headers {
		return wire, nil
	}
	accepted, _ := x.request.MaxMessageSize() // 0: not given
	room := min(max(dhcpv4.MaxMessageSize, int(accepted)), maxPacket) - headers
	if len(wire) <= room {
		return wire, nil
	}
	omitted = x.fit(room)
	return x.reply.ToBytes(), omitted
}

// fit shortens the reply to room bytes. It returns the operator's options that the client will miss.
func (x *exchange) fit(room int) (omitted []uint8) {
	// All that may go is taken out, and what fits is put back: one long option must not cost the short ones.
	all, shed := maps.Clone(x.reply.Options), x.shed()
	for _, code := range shed {
		delete(x.reply.Options, code)
	}
	for _, code := range slices.Backward(shed) {
		if all[code] == nil {
			continue
		}
		if x.reply.Options[code] = all[code]; len(x.reply.ToBytes()) > room {
			delete(x.reply.Options, code)
			if slices.Contains(x.custom, code) && x.asksFor(code) {
				omitted = append(omitted, code)
			}
		}
	}
	return omitted
}

// hostnameOf reads the client's name (option 12, or the first label of option
// 81) and makes a DNS label of it.
func hostnameOf(m *dhcpv4.DHCPv4) string {
	if h := sanitize(m.HostName()); h != "" {
		return h
	}
	// RFC 4702 §2: flags, two result codes, then the name: as text, or in
	// wire form with the E flag.
	v := m.Options.Get(dhcpv4.OptionFQDN)
	if len(v) < 4 {
		return ""
	}
	flags, name := v[0], v[3:]
	if flags&4 != 0 {
		n := int(name[0])
		if n > 63 || n >= len(name) {
			return ""
		}
		name = name[1 : 1+n]
	}
	return sanitize(string(name))
}

// sanitize makes a DNS label (RFC 1123 §2.1) of a client's name: its first
// label in lower case, with a hyphen for each run of other characters. It is
// empty for a name without a letter or digit, and for localhost.
func sanitize(name string) string {
	name, _, _ = strings.Cut(name, ".")
	name, _, _ = strings.Cut(name, "\x00")
	words := strings.FieldsFunc(strings.ToLower(name), func(c rune) bool {
		return (c < 'a' || c > 'z') && (c < '0' || c > '9')
	})
	name = strings.Join(words, "-")
	name = strings.TrimRight(name[:min(len(name), 63)], "-")
	if name == "localhost" {
		return ""
	}
	return name
}
