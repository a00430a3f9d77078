package dhcp

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"nodenet/internal/state"
)

const fallbackDNS = "[192.0.2.3 192.0.2.4]"

func (b *bed) setDNSAddress(a netip.Addr) {
	b.scope.DNS = []netip.Addr{a}
	b.scope.DNSAddress = DNSAddress{Withheld: b.scope.DNS, Fallback: []netip.Addr{ip("192.0.2.3"), ip("192.0.2.4")}}
}

// wantDNS checks what a new machine is told, and whether the status names a machine with the address.
func (b *bed) wantDNS(want string, user net.HardwareAddr) {
	b.t.Helper()
	if got := fmt.Sprint(b.send(msg(dhcpv4.MessageTypeDiscover, relayMAC)).reply.DNS()); got != want {
		b.t.Errorf("name servers %s, want %s", got, want)
	}
	got := ""
	b.leases.addressProblems(b.scope, func(text, _ string) { got += text })
	if (got == "") != (user == nil) || !strings.Contains(got, user.String()) {
		b.t.Errorf("problems %q, want one only for %q", got, user)
	}
}

func TestDNSAddressIsTakenFromALease(t *testing.T) {
	b := newBed(t)
	addr := b.lease(macA)
	b.setDNSAddress(addr)
	b.wantDNS(fallbackDNS, macA)
	for state, how := range map[string]dhcpv4.Modifier{"renewing": ciaddr(addr), "rebooting": requested(addr)} {
		if out := b.send(msg(dhcpv4.MessageTypeRequest, macA, how)); out.action != actNak {
			t.Errorf("%s: %s, want a NAK", state, out.action)
		}
	}
	if got := b.lease(macA, requested(addr)); got == addr || b.record(addr) != nil {
		t.Errorf("the machine has %s, and the record of %s is %+v", got, addr, b.record(addr))
	}
	if got := b.lease(macB, requested(addr)); got == addr {
		t.Errorf("another machine got %s", got)
	}
	b.wantDNS("["+addr.String()+"]", nil)
}

func TestDNSAddressIsTakenFromAnOffer(t *testing.T) {
	b := newBed(t)
	addr := addr4(b.send(msg(dhcpv4.MessageTypeDiscover, macA)).reply.YourIPAddr)
	b.setDNSAddress(addr)
	if got := b.lease(macA); got == addr {
		t.Errorf("the machine got %s", got)
	}
}

func TestDNSAddressOfAStaticMachine(t *testing.T) {
	b, addr := wired(newBed(t)), ip("192.0.2.53")
	b.setDNSAddress(addr)
	v := &state.View{Nodes: []state.NodeView{{Node: state.Node{LANs: []state.LAN{{MAC: macB}}}}}}
	b.machines.Store(addr, macA)
	b.leases.probeDNS(t.Context(), v, []*Scope{b.scope})
	b.wantDNS(fallbackDNS, macA)
	b.machines.Store(addr, macB) // a node announces it
	b.leases.probeDNS(t.Context(), v, []*Scope{b.scope})
	b.wantDNS("[192.0.2.53]", nil)
}
