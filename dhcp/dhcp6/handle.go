package dhcp6

import (
	"crypto/sha256"
	"net"
	"net/netip"
	"slices"

	"github.com/insomniacslk/dhcp/dhcpv6"
	"github.com/insomniacslk/dhcp/iana"
	"github.com/insomniacslk/dhcp/rfc1035label"
)

// effect is what a request changes in the lease. The reply is sent after that.
type effect int

const (
	noEffect effect = iota
	bind
	release
	decline
)

// maxAssociations bounds the identity associations of a request, and the addresses in one, so that the reply
// fits into a packet. Clients have one or two.
const maxAssociations = 4

// serverID is the same on all nodes, so that a machine that has moved renews its address with the new node.
func serverID(network string) dhcpv6.DUID {
	sum := sha256.Sum256([]byte("nodenet dhcpv6 " + network))
	return &dhcpv6.DUIDUUID{UUID: [16]byte(sum[:16])}
}

// acceptable reports whether a message is one for this server (RFC 8415 §16).
func acceptable(q *dhcpv6.Message, self dhcpv6.DUID) bool {
	named, server := q.Options.ClientID() != nil, q.Options.ServerID()
	associations := len(q.Options.IANA()) + len(q.Options.IATA()) + len(q.Options.IAPD())
	if associations > maxAssociations || server != nil && !self.Equal(server) {
		return false
	}
	switch q.MessageType {
	case dhcpv6.MessageTypeSolicit, dhcpv6.MessageTypeConfirm, dhcpv6.MessageTypeRebind:
		return named && server == nil
	case dhcpv6.MessageTypeRequest, dhcpv6.MessageTypeRenew, dhcpv6.MessageTypeRelease, dhcpv6.MessageTypeDecline:
		return named && server != nil
	case dhcpv6.MessageTypeInformationRequest:
		return associations == 0
	}
	return false
}

// handle answers the message of a machine (RFC 8415 §18.3). A nil reply means silence.
func handle(s *Scope, m Machine, q *dhcpv6.Message) (*dhcpv6.Message, effect) {
	self := serverID(s.Network)
	if !acceptable(q, self) {
		return nil, noEffect
	}
	reply := &dhcpv6.Message{MessageType: dhcpv6.MessageTypeReply, TransactionID: q.TransactionID}
	reply.AddOption(dhcpv6.OptServerID(self))
	if id := q.Options.ClientID(); id != nil {
		reply.AddOption(dhcpv6.OptClientID(id))
	}
	var named []netip.Addr
	for _, ia := range q.Options.IANA() {
		named = append(named, addresses(ia)...)
	}
	does := noEffect
	switch q.MessageType {
	case dhcpv6.MessageTypeConfirm:
		if len(named) == 0 {
			return nil, noEffect
		}
		// The address of another machine may well be on the link. But this status is the one
		// that makes a clone with a copied lease file start again.
		if slices.ContainsFunc(named, func(a netip.Addr) bool { return a != m.Addr }) {
			reply.AddOption(status(iana.StatusNotOnLink))
			return reply, noEffect
		}
		reply.AddOption(status(iana.StatusSuccess))
		return reply, bind
	case dhcpv6.MessageTypeRelease, dhcpv6.MessageTypeDecline:
		reply.AddOption(status(iana.StatusSuccess))
		switch {
		case !slices.Contains(named, m.Addr):
			return reply, noEffect
		case q.MessageType == dhcpv6.MessageTypeDecline:
			return reply, decline
		}
		return reply, release
	case dhcpv6.MessageTypeInformationRequest:
		reply.AddOption(dhcpv6.OptInformationRefreshTime(s.LeaseTime))
	default:
		if assign(s, m, q, reply); len(q.Options.IANA()) > 0 {
			does = bind
		}
	}
	if q.MessageType == dhcpv6.MessageTypeSolicit {
		if q.GetOneOption(dhcpv6.OptionRapidCommit) != nil {
			dhcpv6.WithRapidCommit(reply)
		} else {
			reply.MessageType, does = dhcpv6.MessageTypeAdvertise, noEffect
			if len(q.Options.IANA()) > 0 {
				reply.AddOption(dhcpv6.OptPreference(255)) // the client need not wait for other servers
			}
		}
	}
	if m.DNS.IsValid() && q.IsOptionRequested(dhcpv6.OptionDNSRecursiveNameServer) {
		reply.AddOption(dhcpv6.OptDNS(net.IP(m.DNS.AsSlice())))
	}
	if len(s.Search) > 0 && q.IsOptionRequested(dhcpv6.OptionDomainSearchList) {
		reply.AddOption(dhcpv6.OptDomainSearchList(&rfc1035label.Labels{Labels: s.Search}))
	}
	return reply, does
}

// assign answers each identity association. The first one for permanent addresses gets the machine's address.
func assign(s *Scope, m Machine, q, reply *dhcpv6.Message) {
	renews := q.MessageType == dhcpv6.MessageTypeRenew || q.MessageType == dhcpv6.MessageTypeRebind
	for i, asked := range q.Options.IANA() {
		ia := &dhcpv6.OptIANA{IaId: asked.IaId}
		if i == 0 {
			ia.T1, ia.T2 = s.LeaseTime/2, s.LeaseTime/5*4
			ia.Options.Add(&dhcpv6.OptIAAddress{IPv6Addr: m.Addr.AsSlice(), PreferredLifetime: s.LeaseTime,
				ValidLifetime: s.LeaseTime})
		} else {
			ia.Options.Add(status(iana.StatusNoAddrsAvail))
		}
		for _, a := range addresses(asked) {
			if renews && a != m.Addr { // the lifetime 0 takes it away
				ia.Options.Add(&dhcpv6.OptIAAddress{IPv6Addr: a.AsSlice()})
			}
		}
		reply.AddOption(ia)
	}
	for _, asked := range q.Options.IATA() {
		ia := &dhcpv6.OptIATA{IaId: asked.IaId}
		ia.Options.Add(status(iana.StatusNoAddrsAvail))
		reply.AddOption(ia)
	}
	for _, asked := range q.Options.IAPD() {
		ia := &dhcpv6.OptIAPD{IaId: asked.IaId}
		ia.Options.Add(status(iana.StatusNoPrefixAvail))
		reply.AddOption(ia)
	}
}

// addresses returns the first of those that a client names in an association.
func addresses(ia *dhcpv6.OptIANA) (out []netip.Addr) {
	for _, o := range ia.Options.Addresses() {
		if a, ok := netip.AddrFromSlice(o.IPv6Addr); ok && !a.IsUnspecified() && len(out) < maxAssociations {
			out = append(out, a)
		}
	}
	return out
}

func status(code iana.StatusCode) dhcpv6.Option {
	return &dhcpv6.OptStatusCode{StatusCode: code, StatusMessage: code.String()}
}
