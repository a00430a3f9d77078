package dhcp6

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv6"
	"github.com/mdlayher/ndp"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/nd"
	"nodenet/internal/base/supervise"
	"nodenet/test/harness/bubble"
)

// bed is a bridge whose socket and leases write one transcript.
type bed struct {
	net.PacketConn
	t      *testing.T
	bridge *bridge

	mu    sync.Mutex
	lines []string
	full  error // of the disk
}

func newBed(t *testing.T) *bed {
	b, log := &bed{t: t}, slog.New(slog.DiscardHandler)
	b.bridge = newBridge(&Options{Leases: b, Logger: log, Part: supervise.New("test", log)}, scopeOf(nil),
		&net.Interface{HardwareAddr: net.HardwareAddr{2, 0, 0, 0, 0, 1}}, b)
	return b
}

func (b *bed) note(format string, a ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lines = append(b.lines, fmt.Sprintf(format, a...))
}

func (b *bed) Bind(context.Context, string, MAC, Machine, time.Time) error {
	b.note("bind")
	return b.full
}
func (b *bed) Unbind(context.Context, string, MAC, Machine) error { b.note("unbind"); return b.full }
func (b *bed) Expire(context.Context) error                       { return nil }
func (b *bed) SetWriteDeadline(time.Time) error                   { return nil }

func (b *bed) WriteTo(p []byte, to net.Addr) (int, error) {
	if to.String() != vmMAC.String() {
		b.t.Errorf("a frame goes to %s", to)
	}
	if p[6] == unix.IPPROTO_UDP {
		m, err := dhcpv6.MessageFromBytes(p[ipv6.HeaderLen+udpHeaderLen:])
		b.note("%s", summary(m))
		return len(p), err
	}
	m, err := ndp.ParseMessage(p[ipv6.HeaderLen:])
	if ra, ok := m.(*ndp.RouterAdvertisement); ok {
		text := fmt.Sprintf("router=%.0f", ra.RouterLifetime.Seconds())
		for _, o := range ra.Options {
			if dns, ok := o.(*ndp.RecursiveDNSServer); ok {
				text += fmt.Sprint(" dns=", dns.Servers[0])
			}
		}
		b.note("%s", text)
	}
	return len(p), err
}

func (b *bed) set(machines map[MAC]Machine) {
	b.bridge.update(b.t.Context(), scopeOf(machines), b.bridge.ifi)
}

func (b *bed) ask(from MAC, p []byte) {
	if r, ok := parseRequest(p, from[:]); ok {
		b.bridge.take(b.t.Context(), r)
	}
	synctest.Wait()
}

// want compares what has happened since the last call.
func (b *bed) want(what, want string) {
	b.t.Helper()
	synctest.Wait()
	if got := strings.Join(b.lines, "; "); got != want {
		b.t.Errorf("%s: %q, want %q", what, got, want)
	}
	b.lines = nil
}

func (b *bed) wantProblem(want string) {
	b.t.Helper()
	got := ""
	if _, problems := b.bridge.report(); len(problems) > 0 {
		got = problems[0].text
	}
	if got != want {
		b.t.Errorf("the status says %q, want %q", got, want)
	}
}

const advertised = "router=9000 dns=2001:db8::1"

var (
	solicitation = nd.IPPacket(vmLinkLocal, vmLinkLocal, unix.IPPROTO_ICMPV6, []byte{133, 0, 0, 0, 0, 0, 0, 0})
	solicit      = packetOf(message(dhcpv6.MessageTypeSolicit, duid, association(1)))
	renew        = packetOf(message(dhcpv6.MessageTypeRenew, duid, ours, association(1, "2001:db8::7")))
)

// TestOnlyMachinesWithALease: nobody else gets a frame, and a machine that asked too early need not ask again.
func TestOnlyMachinesWithALease(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b, container := newBed(t), MAC{2, 0, 0, 0, 0, 0xc}
		b.set(map[MAC]Machine{container: {}})
		for range 2 {
			b.wantProblem("")
			for _, mac := range []MAC{vmMAC, container} {
				b.ask(mac, solicitation)
				b.ask(mac, solicit)
			}
			time.Sleep(time.Minute)
		}
		b.want("without a lease", "")
		b.wantProblem("02:00:00:00:00:0a requests an IPv6 address and has no IPv4 lease")

		both := map[MAC]Machine{container: {}, vmMAC: vm}
		b.set(both)
		b.want("the lease is there", advertised+"; ADVERTISE 2001:db8::7=3600")
		b.wantProblem("")
		b.set(both)
		b.want("the same again", "")
		b.ask(vmMAC, solicitation)
		b.want("a solicitation", advertised)
		time.Sleep(advertisements.Most)
		b.set(both)
		b.want("later", advertised)

		b.set(map[MAC]Machine{vmMAC: {}})
		b.ask(vmMAC, solicitation)
		b.ask(vmMAC, renew)
		b.want("on another node", "")
		b.set(both)
		b.want("back", advertised)
		b.bridge.withdraw()
		b.want("switched off", "router=0 dns=2001:db8::1")
	})
}

// TestAnswerFollowsTheRecord: a machine gets no address that is not on disk, and none that it found in use.
func TestAnswerFollowsTheRecord(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := newBed(t)
		b.set(map[MAC]Machine{vmMAC: vm})
		b.full = errors.New("no space left on device")
		b.ask(vmMAC, renew)
		b.want("a full disk", advertised+"; bind")
		b.wantProblem("02:00:00:00:00:0a got no response: no space left on device")
		b.full = nil
		b.ask(vmMAC, renew)
		b.want("with space", "bind; REPLY 2001:db8::7=3600")
		b.wantProblem("")

		b.ask(vmMAC, packetOf(message(dhcpv6.MessageTypeDecline, duid, ours, association(1, "2001:db8::7"))))
		b.ask(vmMAC, solicit)
		b.want("declined", "unbind; REPLY Success")
		b.wantProblem("02:00:00:00:00:0a found its address 2001:db8::7 in use")
		time.Sleep(quarantine)
		for range 5 * limitBurst {
			b.ask(vmMAC, solicit)
		}
		if len(b.lines) != limitBurst {
			t.Errorf("%d answers to a flood, want %d", len(b.lines), limitBurst)
		}
	})
}
