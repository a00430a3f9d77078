package dhcp6

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv6"
)

var (
	vmMAC = MAC{2, 0, 0, 0, 0, 0xa}
	vm    = Machine{Lease: netip.MustParseAddr("192.0.2.7"), Addr: netip.MustParseAddr("2001:db8::7"),
		OnLink: netip.MustParsePrefix("2001:db8::/120"), DNS: netip.MustParseAddr("2001:db8::1")}
	vmLinkLocal = netip.MustParseAddr("fe80::a")

	duid = dhcpv6.OptClientID(&dhcpv6.DUIDUUID{UUID: [16]byte{1}})
	ours = dhcpv6.OptServerID(serverID("vms"))
)

func scopeOf(machines map[MAC]Machine) *Scope {
	return &Scope{Network: "vms", Source: netip.MustParseAddr("fe80::1"), Router: true, MTU: 1450,
		Search: []string{"example.org"}, LeaseTime: time.Hour, Machines: machines}
}

func association(id byte, addrs ...string) dhcpv6.Option {
	ia := &dhcpv6.OptIANA{IaId: [4]byte{id}}
	for _, a := range addrs {
		ia.Options.Add(&dhcpv6.OptIAAddress{IPv6Addr: net.ParseIP(a)})
	}
	return ia
}

func message(t dhcpv6.MessageType, options ...dhcpv6.Option) *dhcpv6.Message {
	return &dhcpv6.Message{MessageType: t, TransactionID: dhcpv6.TransactionID{1, 2, 3},
		Options: dhcpv6.MessageOptions{Options: options}}
}

// summary returns what matters of a reply.
func summary(m *dhcpv6.Message) string {
	if m == nil {
		return "silence"
	}
	words := []string{m.MessageType.String()}
	add := func(s *dhcpv6.OptStatusCode) {
		if s != nil {
			words = append(words, s.StatusCode.String())
		}
	}
	add(m.Options.Status())
	for _, ia := range m.Options.IANA() {
		add(ia.Options.Status())
		for _, a := range ia.Options.Addresses() {
			words = append(words, fmt.Sprintf("%s=%.0f", a.IPv6Addr, a.ValidLifetime.Seconds()))
		}
	}
	for _, ia := range m.Options.IAPD() {
		add(ia.Options.Status())
	}
	for _, a := range m.Options.DNS() {
		words = append(words, "dns="+a.String())
	}
	if l := m.Options.DomainSearchList(); l != nil {
		words = append(words, l.Labels...)
	}
	return strings.Join(words, " ")
}

func TestHandle(t *testing.T) {
	none, own, other := association(1), association(1, "2001:db8::7"), association(1, "2001:db8::8")
	rapid := &dhcpv6.OptionGeneric{OptionCode: dhcpv6.OptionRapidCommit}
	names := dhcpv6.OptRequestedOption(dhcpv6.OptionDNSRecursiveNameServer, dhcpv6.OptionDomainSearchList)
	for _, tt := range []struct {
		name string
		q    *dhcpv6.Message
		want string
		does effect
	}{
		{"solicit", message(dhcpv6.MessageTypeSolicit, duid, none), "ADVERTISE 2001:db8::7=3600", noEffect},
		{"rapid commit", message(dhcpv6.MessageTypeSolicit, duid, none, rapid), "REPLY 2001:db8::7=3600", bind},
		{"request of another address", message(dhcpv6.MessageTypeRequest, duid, ours, other),
			"REPLY 2001:db8::7=3600", bind},
		{"request to another server", message(dhcpv6.MessageTypeRequest, duid, dhcpv6.OptServerID(serverID("x")), own),
			"silence", noEffect},
		{"request without a server", message(dhcpv6.MessageTypeRequest, duid, own), "silence", noEffect},
		{"no client", message(dhcpv6.MessageTypeSolicit, none), "silence", noEffect},
		{"renew", message(dhcpv6.MessageTypeRenew, duid, ours, own), "REPLY 2001:db8::7=3600", bind},
		{"renew after the IPv4 address changed", message(dhcpv6.MessageTypeRenew, duid, ours, other),
			"REPLY 2001:db8::7=3600 2001:db8::8=0", bind},
		{"rebind of a clone", message(dhcpv6.MessageTypeRebind, duid, other), "REPLY 2001:db8::7=3600 2001:db8::8=0", bind},
		{"confirm", message(dhcpv6.MessageTypeConfirm, duid, own), "REPLY Success", bind},
		{"confirm of a clone", message(dhcpv6.MessageTypeConfirm, duid, other), "REPLY NotOnLink", noEffect},
		{"confirm of nothing", message(dhcpv6.MessageTypeConfirm, duid, none), "silence", noEffect},
		{"release", message(dhcpv6.MessageTypeRelease, duid, ours, own), "REPLY Success", release},
		{"release of a clone", message(dhcpv6.MessageTypeRelease, duid, ours, other), "REPLY Success", noEffect},
		{"decline", message(dhcpv6.MessageTypeDecline, duid, ours, own), "REPLY Success", decline},
		{"two associations", message(dhcpv6.MessageTypeRequest, duid, ours, none, association(2)),
			"REPLY 2001:db8::7=3600 NoAddrsAvail", bind},
		{"too many", message(dhcpv6.MessageTypeSolicit, duid, none, none, none, none, none), "silence", noEffect},
		{"a prefix", message(dhcpv6.MessageTypeRequest, duid, ours, &dhcpv6.OptIAPD{}), "REPLY NoPrefixAvail", noEffect},
		{"information", message(dhcpv6.MessageTypeInformationRequest, names), "REPLY dns=2001:db8::1 example.org", noEffect},
		{"a server's message", message(dhcpv6.MessageTypeAdvertise, duid, ours, own), "silence", noEffect},
	} {
		if reply, does := handle(scopeOf(nil), vm, tt.q); summary(reply) != tt.want || does != tt.does {
			t.Errorf("%s: %s with effect %d, want %s with %d", tt.name, summary(reply), does, tt.want, tt.does)
		}
	}
}

// FuzzRequest: whatever a machine sends, a reply can be read and gives no address but its own.
func FuzzRequest(f *testing.F) {
	f.Add(packetOf(message(dhcpv6.MessageTypeSolicit, duid, association(1))))
	f.Add(packetOf(message(dhcpv6.MessageTypeRenew, duid, ours, association(1, "2001:db8::8"), &dhcpv6.OptIAPD{})))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, ok := parseRequest(b, vmMAC[:])
		q, err := dhcpv6.MessageFromBytes(r.payload)
		if !ok || err != nil {
			return
		}
		reply, _ := handle(scopeOf(nil), vm, q)
		if reply == nil {
			return
		}
		if reply, err = dhcpv6.MessageFromBytes(reply.ToBytes()); err != nil {
			t.Fatal(err)
		}
		for _, ia := range reply.Options.IANA() {
			for _, a := range ia.Options.Addresses() {
				if a.ValidLifetime > 0 && a.IPv6Addr.String() != vm.Addr.String() {
					t.Errorf("the reply gives %s", a.IPv6Addr)
				}
			}
		}
	})
}

// packetOf returns a message as it comes from the socket, whose filter has looked at the port.
func packetOf(m *dhcpv6.Message) []byte {
	return udpPacket(vmLinkLocal, netip.MustParseAddr("ff02::1:2"), m.ToBytes())
}
