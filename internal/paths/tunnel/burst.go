package tunnel

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/backoff"
	"nodenet/internal/paths/synprobe"
)

// gatewayPort is the one that firewalls leave open on a bridge.
const gatewayPort = 53

// burst tries a plain route with SYNs, because echoes have no ports: all would take the same link of a bond.
func (s *sockets) burst(ctx context.Context, w *Way, b burst) (sample, error) {
	if w.Port == 0 {
		to := synprobe.Target{From: w.From, To: netip.AddrPortFrom(w.To, gatewayPort)}
		answered, err := synprobe.Series(ctx, to, b.probes, b.gap, b.wait)
		return sampleOf(answered), err
	}
	f := &flight{sizes: map[uint64]int{}, began: time.Now(), done: make(chan struct{})}
	s.mu.Lock()
	first := s.next + 1
	for range b.probes {
		s.next++
		f.sizes[s.next] = uncounted
		s.flights[s.next] = f
	}
	s.mu.Unlock()
	for i := range uint64(b.probes) {
		if i > 0 && b.gap > 0 && !backoff.Sleep(ctx, b.gap) {
			break
		}
		s.mu.Lock()
		s.send(w, message{kind: kindLarge, number: first + i}, 0)
		s.mu.Unlock()
	}
	select {
	case <-f.done:
	case <-ctx.Done():
	case <-time.After(b.wait):
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	answered := make([]bool, b.probes)
	for i := range answered {
		number := first + uint64(i)
		answered[i] = s.flights[number] == nil
		delete(s.flights, number)
	}
	return sampleOf(answered), ctx.Err()
}

// uncounted stands for the size of a burst's probe, which must not add to the counts of small ones.
const uncounted = -1

// responds takes an error of this host for a response: it is no evidence against the other one.
func (*sockets) responds(ctx context.Context, enough synprobe.Result, targets []synprobe.Target) synprobe.Result {
	got, err := synprobe.Probe(ctx, answerTime, enough, targets...)
	if err != nil {
		return synprobe.Open
	}
	return got
}

// sourcePorts is how many a node's probes use. It bounds their conntrack entries on hosts with a firewall.
const sourcePorts = 64

// sendFrom sends a packet from one of the ports around that of the permanent socket. They are in the range of local
// ports, from which the kernel's VXLAN takes its source ports too. A port is held only for the moment, so that it
// stays free for other programs. s.mu is held.
func (s *sockets) sendFrom(index uint64, packet []byte, to netip.AddrPort, noChecksum bool) error {
	own := s.udp.LocalAddr().(*net.UDPAddr).AddrPort().Port()
	from := netip.AddrPortFrom(s.local, own-own%sourcePorts+uint16(index%sourcePorts))
	family := unix.AF_INET
	if to.Addr().Is6() {
		family = unix.AF_INET6
	}
	fd, err := unix.Socket(family, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()
	if err := errors.Join(dontFragment(fd, to.Addr().Is6()), unix.Bind(fd, synprobe.Sockaddr(from))); err != nil {
		return err
	}
	if noChecksum {
		if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_NO_CHECK, 1); err != nil {
			return err
		}
	}
	_ = unix.Sendto(fd, packet, 0, synprobe.Sockaddr(to)) // see send
	return nil
}
