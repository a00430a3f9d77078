package dhcp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
)

// destination is where a reply goes. A nil mac is the broadcast address.
type destination struct {
	addr netip.AddrPort
	mac  net.HardwareAddr
}

// action is the result of a request, for metrics and tests.
type action string

// Actions with a reply, without, and reasons to drop a request.
const (
	actOffer    action = "offer"
	actAck      action = "ack"
	actNak      action = "nak"
	actRelease  action = "release"
	actDecline  action = "decline"
	actWithdraw action = "withdraw" // the client took another server's offer

	dropMalformed   action = "malformed"
	dropBOOTP       action = "bootp"     // no option 53 (RFC 1534 would allow an answer)
	dropOther       action = "other"     // for another server
	dropUnknown     action = "unknown"   // a RELEASE or DECLINE without a lease
	dropExhausted   action = "exhausted" // no address left
	dropUnsupported action = "unsupported"
	dropFault       action = "fault" // the lease could not be written
	dropNoScope     action = "no-scope"
	dropRate        action = "rate"
	dropBusy        action = "busy"
)

// outcome is the result of handle. A nil reply means silence.
type outcome struct {
	reply  *dhcpv4.DHCPv4
	wire   []byte // the reply, encoded
	to     destination
	action action
	addr   netip.Addr // the address that the request is about
	err    error      // with dropFault, and the reason for a DHCPNAK
	// granted: the client did not have this lease before.
	granted bool
	omitted []uint8 // options of the operator that the client asked for, and that did not fit
}

const (
	serverPort = 67
	clientPort = 68
	// minLease is the shortest lease that a client may ask for.
	minLease = time.Minute
)

// exchange is one request being handled.
type exchange struct {
	ctx      context.Context
	scope    *Scope
	leases   *LeaseTable
	request  *dhcpv4.DHCPv4
	reply    *dhcpv4.DHCPv4 // with the fields that every reply has (§4.3.1, table 3)
	mac      net.HardwareAddr
	client   Client
	relay    netip.Addr // invalid: the client is on the link
	serverID netip.Addr
	custom   []uint8 // codes of the options that the operator set for this client
}

// handle decides about one request on a scope (RFC 2131 §4.3). It changes nothing
// but the lease table. mac sent the packet: the client, a relay or a router.
func handle(ctx context.Context, s *Scope, l *LeaseTable, m *dhcpv4.DHCPv4, mac net.HardwareAddr,
	src netip.Addr) outcome {
	if m.OpCode != dhcpv4.OpcodeBootRequest || !validHardware(m) {
		return outcome{action: dropMalformed}
	}
	x := exchange{ctx: ctx, scope: s, leases: l, request: m, mac: mac, client: clientOf(m, s),
		relay: addr4(m.GatewayIPAddr), serverID: s.serverID()}
	// A relay may ask to be taken for the server (RFC 5107).
	if a := relayAddr(m, dhcpv4.ServerIdentifierOverrideSubOption); a.IsValid() {
		x.serverID = a
	}
	x.reply = replyTo(m)
	x.reply.UpdateOption(dhcpv4.OptServerIdentifier(x.serverID.AsSlice()))
	other := addr4(m.ServerIdentifier())
	// The first block, whose router names the server, may have closed since the lease began.
	forOther := other.IsValid() && other != x.serverID &&
		(s.Shared || !slices.ContainsFunc(s.Subnets, func(n Subnet) bool { return n.Router == other }))
	switch t := m.MessageType(); {
	case t == dhcpv4.MessageTypeDiscover:
		return x.discover()
	case t == dhcpv4.MessageTypeRequest && forOther: // SELECTING, and another server was selected
		l.Withdraw(s.Network, x.client)
		return outcome{action: actWithdraw}
	case t == dhcpv4.MessageTypeRequest:
		return x.commit()
	case t == dhcpv4.MessageTypeInform:
		return x.inform(src)
	case t == dhcpv4.MessageTypeNone:
		return outcome{action: dropBOOTP}
	case t != dhcpv4.MessageTypeDecline && t != dhcpv4.MessageTypeRelease:
		return outcome{action: dropUnsupported}
	case forOther:
		return outcome{action: dropOther}
	case t == dhcpv4.MessageTypeDecline:
		return x.end(actDecline, x.client.Requested, l.Decline)
	}
	return x.end(actRelease, addr4(m.ClientIPAddr), l.Release)
}

// replyTo returns a reply with the fields that come from the request (§4.3.1, table 3). dhcpv4.NewReplyFromRequest
// would first draw a random transaction ID, with a timer and a system call, and then overwrite it.
func replyTo(request *dhcpv4.DHCPv4) *dhcpv4.DHCPv4 {
	reply := &dhcpv4.DHCPv4{ClientIPAddr: net.IPv4zero, YourIPAddr: net.IPv4zero, ServerIPAddr: net.IPv4zero,
		GatewayIPAddr: request.GatewayIPAddr, Options: dhcpv4.Options{}}
	dhcpv4.WithReply(request)(reply)
	dhcpv4.WithOptionCopied(request, dhcpv4.OptionRelayAgentInformation)(reply) // RFC 3046 §2.2
	dhcpv4.WithOptionCopied(request, dhcpv4.OptionClientIdentifier)(reply)      // RFC 6842
	return reply
}

// duration is the lease time: what the client asks for, within bounds.
func (x *exchange) duration() time.Duration {
	most := x.scope.LeaseTime
	return min(most, max(x.request.IPAddressLeaseTime(most), minLease))
}

// discover answers with an offer (§4.3.1).
func (x *exchange) discover() outcome {
	lease, err := x.leases.Offer(x.ctx, x.scope.Network, x.client)
	switch {
	case errors.Is(err, ErrExhausted), errors.Is(err, ErrNotYours), errors.Is(err, ErrUnknown):
		return outcome{action: dropExhausted, err: err}
	case errors.Is(err, errBusy), errors.Is(err, ErrLeftToOthers):
		return outcome{action: dropBusy}
	case err != nil:
		return outcome{action: dropFault, err: fmt.Errorf("offer an address to %s: %w", x.client.MAC, err)}
	}
	x.reply.YourIPAddr = lease.Addr.AsSlice()
	x.leaseTimes(x.duration())
	x.parameters(lease)
	return x.send(dhcpv4.MessageTypeOffer, lease.Addr)
}

// commit answers a REQUEST (§4.3.2). The states of table 4 differ in the address:
// that of the client in RENEWING and REBINDING, option 50 in SELECTING and
// INIT-REBOOT. The last two differ in what the table has, an offer or a lease.
func (x *exchange) commit() outcome {
	addr := addr4(x.request.ClientIPAddr)
	if addr.IsValid() {
		x.reply.ClientIPAddr = x.request.ClientIPAddr
	} else if addr = x.client.Requested; !addr.IsValid() {
		return outcome{action: dropMalformed}
	}
	d := x.duration()
	lease, err := x.leases.Commit(x.ctx, x.scope.Network, x.client, addr, d)
	switch {
	case errors.Is(err, ErrUnknown) && x.scope.Shared && !x.scope.wrongNetwork(addr):
		return outcome{action: dropUnknown, addr: addr}
	case errors.Is(err, ErrUnknown), errors.Is(err, ErrNotYours), errors.Is(err, ErrExhausted):
		// No address, no lease, no parameters (table 3).
		x.reply.ClientIPAddr = net.IPv4zero
		text := err.Error()
		x.reply.UpdateOption(dhcpv4.OptMessage(text[:min(len(text), 255)]))
		out := x.send(dhcpv4.MessageTypeNak, addr)
		out.err = err
		return out
	case err != nil:
		return outcome{action: dropFault, err: fmt.Errorf("lease %s to %s: %w", addr, x.client.MAC, err)}
	}
	x.reply.YourIPAddr = lease.Addr.AsSlice()
	x.leaseTimes(d)
	x.parameters(lease)
	out := x.send(dhcpv4.MessageTypeAck, lease.Addr)
	out.granted = lease.New
	return out
}

// end handles RELEASE and DECLINE (§4.3.3, §4.3.4), which have no reply.
func (x *exchange) end(a action, addr netip.Addr,
	end func(context.Context, string, Client, netip.Addr) error) outcome {
	if !addr.IsValid() {
		return outcome{action: dropMalformed}
	}
	err := end(x.ctx, x.scope.Network, x.client, addr)
	switch {
	case errors.Is(err, ErrUnknown):
		a = dropUnknown
	case err != nil:
		return outcome{action: dropFault, err: fmt.Errorf("%s of %s by %s: %w", a, addr, x.client.MAC, err)}
	}
	return outcome{action: a, addr: addr}
}

// inform gives parameters to a host with an address of its own (§4.3.5):
// neither an address nor lease times.
func (x *exchange) inform(src netip.Addr) outcome {
	addr := addr4(x.request.ClientIPAddr)
	if x.relay.IsValid() && !x.scope.subnet(addr).Prefix.IsValid() {
		// Only the relay reaches this client, and without yiaddr only by broadcast.
		x.reply.ClientIPAddr = x.request.ClientIPAddr
		x.reply.SetBroadcast()
		x.parameters(Lease{Addr: subnetOf(x.request)})
		return x.send(dhcpv4.MessageTypeAck, addr)
	}
	if x.relay.IsValid() { // the reply goes directly to the client: a relay would send it to yiaddr, which is zero
		x.relay, x.reply.GatewayIPAddr = netip.Addr{}, net.IPv4zero
		x.reply.Options.Del(dhcpv4.OptionRelayAgentInformation)
	}
	if !addr.IsValid() {
		addr = src // some clients leave it out
	}
	if !addr.IsValid() || addr.IsUnspecified() {
		return outcome{action: dropMalformed}
	}
	x.reply.ClientIPAddr = addr.AsSlice()
	x.parameters(Lease{Addr: addr})
	return x.send(dhcpv4.MessageTypeAck, addr)
}

// send decides where the reply goes (§4.1).
func (x *exchange) send(t dhcpv4.MessageType, addr netip.Addr) outcome {
	m, nak := x.reply, t == dhcpv4.MessageTypeNak
	m.UpdateOption(dhcpv4.OptMessageType(t))
	out := outcome{reply: m, action: action(typeName(t)), addr: addr}
	switch client := addr4(m.ClientIPAddr); {
	case x.relay.IsValid():
		if nak { // the relay has to broadcast it: the client's address is wrong
			m.SetBroadcast()
		}
		out.to = destination{netip.AddrPortFrom(x.relay, serverPort), x.mac}
	case nak && len(x.scope.Relays) > 0: // of a renewal by the routers, where no broadcast goes
		out.to.addr = netip.AddrPortFrom(addr, clientPort)
	case !nak && client.IsValid():
		out.to = destination{netip.AddrPortFrom(client, clientPort), x.mac}
	case nak || m.IsBroadcast() || len(m.ClientHWAddr) != 6:
		out.to.addr = netip.AddrPortFrom(everybody, clientPort)
	default:
		// The client cannot answer ARP yet: its address goes straight into
		// the frame.
		out.to = destination{netip.AddrPortFrom(addr, clientPort), m.ClientHWAddr}
	}
	out.wire, out.omitted = x.encode()
	return out
}

// validHardware refuses addresses that no client can have.
func validHardware(m *dhcpv4.DHCPv4) bool {
	mac := m.ClientHWAddr
	if len(mac) == 0 {
		return m.Options.Has(dhcpv4.OptionClientIdentifier)
	}
	return len(mac) != 6 || mac[0]&1 == 0 && !bytes.Equal(mac, make([]byte, 6))
}

// clientOf reads the sender of a message.
func clientOf(m *dhcpv4.DHCPv4, s *Scope) Client {
	c := Client{MAC: m.ClientHWAddr, Hostname: hostnameOf(m), Requested: addr4(m.RequestedIPAddress()),
		OnLink: s.Subnets, Withheld: s.DNSAddress.Withheld}
	if !addr4(m.ClientIPAddr).IsValid() { // it starts
		c.OnLink = slices.DeleteFunc(slices.Clone(s.Subnets), func(n Subnet) bool { return n.Former })
	}
	c.State, c.Relayed = stateOf(m), addr4(m.GatewayIPAddr).IsValid()
	// RFC 2132 §9.14: at least two bytes. A shorter one is no identifier.
	if id := m.Options.Get(dhcpv4.OptionClientIdentifier); len(id) >= 2 {
		c.ID = id
	}
	return c
}

// subnetOf is the address that chooses the scope of a relayed request: the
// link selection sub-option (RFC 3527) or else the relay's address. It is
// invalid for a request that came from the link itself.
func subnetOf(m *dhcpv4.DHCPv4) netip.Addr {
	relay := addr4(m.GatewayIPAddr)
	if a := relayAddr(m, dhcpv4.LinkSelectionSubOption); relay.IsValid() && a.IsValid() {
		return a
	}
	return relay
}

// relayAddr reads an address in the information of a relay.
func relayAddr(m *dhcpv4.DHCPv4, sub dhcpv4.OptionCode) netip.Addr {
	if info := m.RelayAgentInfo(); info != nil {
		return addr4(dhcpv4.GetIP(sub, info.Options))
	}
	return netip.Addr{}
}

// addr4 converts an address; the unspecified one becomes the invalid one.
func addr4(ip net.IP) netip.Addr {
	a, ok := netip.AddrFromSlice(ip)
	// net.IP holds 0.0.0.0 in a 16-byte form too.
	if a = a.Unmap(); !ok || a.IsUnspecified() {
		return netip.Addr{}
	}
	return a
}
