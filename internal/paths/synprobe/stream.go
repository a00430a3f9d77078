package synprobe

import (
	"errors"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"
)

// lateTime is for how long a Stream waits for a response. A saturated link delays all of them alike.
const lateTime = 3 * time.Second

// Stream sends SYNs at its caller's pace. The kernel keeps each response until it is read, so a caller that was
// starved of CPU misses none. The zero value is ready. It is not safe for concurrent use.
type Stream struct {
	flights []flight
}

type flight struct {
	fd   int32
	to   netip.AddrPort
	sent time.Time
}

// Send sends one SYN from a new port. Errors are as those of Probe.
func (s *Stream) Send(t Target) error {
	fd, sent, err := connect(t)
	if err != nil {
		return err
	}
	if !sent {
		_ = unix.Close(int(fd))
		return nil
	}
	s.flights = append(s.flights, flight{fd: fd, to: t.To, sent: time.Now()})
	return nil
}

// Responses returns the targets that have responded since the last call. Within 200 ms of a response, the call also
// keeps its handshake from completing.
func (s *Stream) Responses() (targets []netip.AddrPort, _ error) {
	polls := make([]unix.PollFd, len(s.flights))
	for i, f := range s.flights {
		polls[i] = unix.PollFd{Fd: f.fd, Events: unix.POLLOUT}
	}
	if _, err := unix.Poll(polls, 0); err != nil && !errors.Is(err, unix.EINTR) {
		return nil, err
	}
	waiting := s.flights[:0]
	for i, f := range s.flights {
		if result(polls[i]) != Silent {
			targets = append(targets, f.to)
		}
		if polls[i].Revents == 0 && time.Since(f.sent) < lateTime {
			waiting = append(waiting, f)
		} else {
			_ = unix.Close(int(f.fd))
		}
	}
	s.flights = waiting
	return targets, nil
}

// Close drops the SYNs that still wait. The Stream can be used again.
func (s *Stream) Close() {
	for _, f := range s.flights {
		_ = unix.Close(int(f.fd))
	}
	s.flights = nil
}
