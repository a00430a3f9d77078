package dhcp

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"nodenet/api"
)

// FuzzHandle: whatever comes off the wire, the server does not fail, and what
// it sends is a message that parses, is short enough and goes somewhere.
func FuzzHandle(f *testing.F) {
	for _, m := range []*dhcpv4.DHCPv4{
		msg(dhcpv4.MessageTypeDiscover, macA, ask(1, 3, 6, 12, 15, 119, 121), hostname("vm1")),
		msg(dhcpv4.MessageTypeRequest, macA, serverID(gateway), requested(ip("192.0.2.10"))),
		msg(dhcpv4.MessageTypeRequest, macA, ciaddr(ip("192.0.2.99"))),
		msg(dhcpv4.MessageTypeRequest, macA, giaddr("192.0.2.3"), option(82, 5, 4, 192, 0, 2, 0, 11, 4, 192, 0, 2, 3), requested(ip("192.0.2.99"))),
		msg(dhcpv4.MessageTypeInform, macA, ciaddr(ip("192.0.2.10")), option(81, 4, 0, 0, 3, 'v', 'm', '7')),
		msg(dhcpv4.MessageTypeDiscover, macA, option(57, 2, 64), clientID("\x00x"), option(80)),
		msg(dhcpv4.MessageTypeDecline, macA, requested(ip("192.0.2.10"))),
		msg(dhcpv4.MessageTypeRelease, macA, ciaddr(ip("192.0.2.10"))),
	} {
		f.Add(m.ToBytes())
	}
	bed := newBed(f)
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := dhcpv4.FromBytes(b)
		if err != nil {
			return
		}
		scopeFor(bed.scope, nil, m)
		out := handle(t.Context(), bed.scope, bed.leases, m, macA, ip("192.0.2.10"))
		if out.action == "" {
			t.Fatal("no action")
		}
		if out.reply == nil {
			return
		}
		wire := out.reply.ToBytes()
		if _, err := dhcpv4.FromBytes(wire); err != nil {
			t.Fatalf("own reply: %v", err)
		}
		// Options 61 and 82 go back whatever their length; a client that
		// sends them accepts them.
		if n := len(wire) - len(m.Options.Get(dhcpv4.OptionClientIdentifier)) - len(m.Options.Get(dhcpv4.OptionRelayAgentInformation)); n > maxPacket {
			t.Fatalf("reply of %d bytes", n)
		}
		if !out.to.addr.IsValid() || !out.to.addr.Addr().Is4() {
			t.Fatalf("reply to %v", out.to.addr)
		}
	})
}

func TestLimiter(t *testing.T) {
	l := limiter{seed: testSeed}
	now := time.Now()
	count := func(client string, at time.Time) int {
		n := 0
		for range 100 {
			if l.allow([]byte(client), at) {
				n++
			}
		}
		return n
	}
	if n := count("flood", now); n != limitBurst {
		t.Errorf("burst of %d, want %d", n, limitBurst)
	}
	if n := count("other", now); n != limitBurst {
		t.Errorf("another client got %d, want %d", n, limitBurst)
	}
	if n := count("flood", now.Add(time.Second)); n < limitRate-1 || n > limitRate+1 {
		t.Errorf("%d after a second, want %d", n, limitRate)
	}
}

func TestScopeErrors(t *testing.T) {
	s := New(Options{Leases: newBed(t).leases})
	good := Scope{Network: "pods", Device: "nnt-dhcp-none", Subnets: []Subnet{pods}}
	twice := good
	twice.Network = "twice"
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	s.Set(7, []Scope{good, twice})
	st := waitStatus(t, s, func(st api.SubsystemStatus) bool { return st.Error != "" })
	if st.OK || st.Desired != 7 || st.Applied != 0 || st.Detail != "pods: not served" || st.Fix == "" {
		t.Errorf("%+v", st)
	}
	for _, want := range []string{"network twice", "find bridge nnt-dhcp-none"} {
		if !bytes.Contains([]byte(st.Error), []byte(want)) {
			t.Errorf("error %q does not mention %q", st.Error, want)
		}
	}
	s.Set(8, nil)
	st = waitStatus(t, s, func(st api.SubsystemStatus) bool { return st.Applied == 8 })
	if !st.OK || st.Error != "" || st.Detail != "no network has dhcp" {
		t.Errorf("%+v", st)
	}
	cancel()
	if err := <-done; err != nil {
		t.Errorf("run: %v", err)
	}
}

// waitStatus waits until the server says what is wanted.
func waitStatus(t *testing.T, s *Server, ok func(api.SubsystemStatus) bool) api.SubsystemStatus {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		st := s.Status().Line()
		if ok(st) {
			return st
		}
		select {
		case <-ctx.Done():
			t.Fatalf("status stays %+v", st)
		case <-tick.C:
		}
	}
}
