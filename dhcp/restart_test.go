package dhcp

import (
	"testing"

	"github.com/insomniacslk/dhcp/dhcpv4"
)

// restart leaves the server only its records.
func (b *bed) restart() {
	b.leases = NewLeaseTable(b.store, b.pick)
	b.leases.Now = b.clock.Now
}

// An offer is lost, so two clients may be offered one address. Only one of them gets it, and the other starts again.
func TestLostOfferLeasesNoAddressTwice(t *testing.T) {
	b := newBed(t)
	addr := addr4(b.send(msg(dhcpv4.MessageTypeDiscover, macA)).reply.YourIPAddr)
	b.restart()
	if again := addr4(b.send(msg(dhcpv4.MessageTypeDiscover, macB)).reply.YourIPAddr); again != addr {
		t.Fatalf("the second client is offered %s, want %s", again, addr)
	}
	if out := b.send(msg(dhcpv4.MessageTypeRequest, macA, requested(addr), serverID(gateway))); out.action != actNak {
		t.Errorf("request for the lost offer: %s, want a NAK", out.action)
	}
	if first, second := b.lease(macA), b.lease(macB); first == addr || second != addr {
		t.Errorf("the clients have %s and %s, want only the second at %s", first, second, addr)
	}
}

func TestDeclineOutlastsARestart(t *testing.T) {
	b := newBed(t)
	addr := b.lease(macA)
	b.send(msg(dhcpv4.MessageTypeDecline, macA, requested(addr), serverID(gateway)))
	b.restart()
	if got := b.lease(macB); got == addr {
		t.Errorf("the declined address %s was leased again", addr)
	}
}
