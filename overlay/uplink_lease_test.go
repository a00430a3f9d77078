package overlay

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// leaseServer stands in for the LAN's DHCP server.
type leaseServer struct {
	refusal  error
	requests []string
}

func (s *leaseServer) renew(_ context.Context, l UplinkLease) (time.Duration, []byte, error) {
	s.requests = append(s.requests, fmt.Sprintf("%s %s %x", l.Addr, l.MAC, l.ClientIDs))
	return 24 * time.Hour, l.ClientIDs[len(l.ClientIDs)-1], s.refusal
}

const leasedAddress = "ip address add 192.168.1.11/24 dev eth0 valid_lft 600 preferred_lft 600"

// renewWithin makes the attempts that are due within a time, and returns their requests.
func (h *uplinkHost) renewWithin(d time.Duration) string {
	h.server.requests = nil
	h.o.renewLeases(h.t.Context(), func(l movedLease) bool { return time.Until(l.due) < d })
	return strings.Join(h.server.requests, ", ")
}

// wantProblem expects a text in the status; empty: no problem of a lease.
func (h *uplinkHost) wantProblem(text string) {
	h.t.Helper()
	got := fmt.Sprint(h.o.Status().Problems)
	if !strings.Contains(got, text) || text == "" && strings.Contains(got, "lease") {
		h.t.Errorf("status %q, want %q", got, text)
	}
}

func (h *uplinkHost) editRecord(edit func(eth0 *card)) {
	h.t.Helper()
	err := h.o.cards.edit(func(all map[string]*card, _ func() error) error {
		edit(all["eth0"])
		return nil
	})
	if err != nil {
		h.t.Fatal(err)
	}
}

func TestUplinkLeaseIsRenewed(t *testing.T) {
	h := newUplinkHost(t, leasedAddress)
	h.plan("eth0")
	h.want("ip -4 address show nn-lan", "valid_lft forever")
	h.plan("eth0")
	if got := h.renewWithin(11 * time.Hour); got != "" {
		t.Errorf("before half of the lease time: %s", got)
	}
	const acceptedFirst = "192.168.1.11 02:00:00:00:00:11 [01020000000011 ]"
	if got := h.renewWithin(13 * time.Hour); got != acceptedFirst {
		t.Errorf("after half of the lease time: %q, want %q", got, acceptedFirst)
	}
	h.wantProblem("")

	h.plan()
	h.want("ip -4 address show eth0", `dynamic eth0\s+valid_lft 8\d{4}sec`)
	if got := h.renewWithin(longestLease); got != "" {
		t.Errorf("after the card has its address back: %s", got)
	}
}

func TestUplinkLeaseOfAClientOnTheBridge(t *testing.T) {
	h := newUplinkHost(t, leasedAddress)
	h.plan("eth0")
	h.sh("ip address change 192.168.1.11/24 dev nn-lan valid_lft 600 preferred_lft 600")
	h.plan("eth0")
	if got := h.renewWithin(longestLease); got != "" {
		t.Errorf("renewed beside that client: %s", got)
	}
}

func TestUplinkWithoutRenewalIsRefused(t *testing.T) {
	h := newUplinkHost(t, leasedAddress)
	h.server.refusal = errors.New("no DHCP server responds")
	got := fmt.Sprint(h.tryPlan("eth0"))
	if !strings.Contains(got, "no DHCP server responds") || !strings.Contains(got, "static address") {
		t.Errorf("got %s, want the cause and the fix", got)
	}
	h.editRecord(func(eth0 *card) {
		if !eth0.pending() {
			t.Error("the card is confirmed")
		}
	})
	h.wantProblem("is not renewed")

	h.server.refusal = nil
	h.plan("eth0")
	h.wantProblem("")
}

// An earlier release has let the lease end.
func TestUplinkLeaseThatHasEnded(t *testing.T) {
	h := newUplinkHost(t, leasedAddress)
	h.plan("eth0")
	h.editRecord(func(eth0 *card) { eth0.Leases[pfx("192.168.1.11/24")] = time.Now().Add(-time.Hour) })
	h.server.refusal = errors.New("refused")
	h.plan("eth0")
	h.renewWithin(0)
	h.wantProblem("192.168.1.11 on nn-lan has ended")
	h.want("ip -4 address show nn-lan", "192.168.1.11/24")

	h.server.refusal = nil
	h.renewWithin(mostRetry + time.Second)
	h.wantProblem("")
}

// A server that renews the former address would end the lease of the new one.
func TestUplinkRenewsItsLatestLease(t *testing.T) {
	h := newUplinkHost(t, leasedAddress)
	h.plan("eth0")
	h.sh("ip address add 192.168.1.12/24 dev eth0 valid_lft 3600 preferred_lft 3600")
	h.plan("eth0")
	if got := h.renewWithin(longestLease); !strings.HasPrefix(got, "192.168.1.12 ") || strings.Contains(got, ",") {
		t.Errorf("renewed %q, want only 192.168.1.12", got)
	}
	h.wantProblem("another address since")
}

func TestNetworkdClientID(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "2"), []byte("ADDRESS=192.168.1.11\nCLIENTID=ff0102\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprintf("%x,%x", networkdClientID(dir, 2), networkdClientID(dir, 3)); got != "ff0102," {
		t.Errorf("got %s, want the identifier of link 2 alone", got)
	}
}
