package dhcp

import (
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"nodenet/internal/state"
)

// TestLeaseKeepsItsIPv6Address: a renewal leaves it, and the next machine does not inherit it.
func TestLeaseKeepsItsIPv6Address(t *testing.T) {
	b := newBed(t)
	addr := b.lease(macA)
	l := *b.record(addr)
	l.Addr6, l.Expires6 = ip("2001:db8::a"), b.clock.Now().Add(1000*time.Hour).Unix()
	if _, err := b.store.Write(t.Context(), func(*state.Snapshot) ([]state.Op, error) {
		return []state.Op{state.Put(state.Lease, state.KindLease, l.Key(), l)}, nil
	}); err != nil {
		t.Fatal(err)
	}
	b.clock.add(time.Minute)
	b.send(msg(dhcpv4.MessageTypeRequest, macA, ciaddr(addr)))
	if got := b.record(addr); got.Expires == l.Expires || got.Addr6 != l.Addr6 || got.Expires6 != l.Expires6 {
		t.Errorf("after a renewal: %+v, before: %+v", got, l)
	}
	b.size = 1
	b.clock.add(100 * time.Hour)
	if got := b.record(b.lease(macB)); got.Addr != addr || got.Addr6.IsValid() {
		t.Errorf("the next machine has %+v", got)
	}
}
