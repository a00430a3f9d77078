package synprobe

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Series sends count SYNs to a target, gap apart and each from another port, and reports for each whether it got a
// response. It waits up to timeout after the last one. With Target.From, the ports are even and odd
// in turn. Errors are as those of Probe.
func Series(ctx context.Context, t Target, count int, gap, timeout time.Duration) ([]bool, error) {
	s := series{index: map[int32]int{}, answered: make([]bool, count)}
	defer func() {
		for fd := range s.index {
			_ = unix.Close(int(fd))
		}
	}()
	for i := range count {
		t.portAtConnect = i%2 == 0 // a bond may choose its link by the port's lowest bit
		fd, sent, err := connect(t)
		if err != nil {
			return nil, err
		}
		s.index[fd] = i
		if sent {
			s.polls = append(s.polls, unix.PollFd{Fd: fd, Events: unix.POLLOUT})
		}
		if gap > 0 {
			if err := s.collect(ctx, gap); err != nil {
				return nil, err
			}
		}
	}
	// Most responses take a millisecond or two.
	for waited := time.Duration(0); waited < timeout && len(s.polls) > 0; {
		pause := min(waited+2*time.Millisecond, step)
		if err := s.collect(ctx, pause); err != nil {
			return nil, err
		}
		waited += pause
	}
	return s.answered, nil
}

type series struct {
	polls    []unix.PollFd
	index    map[int32]int // of the open sockets
	answered []bool
}

// collect sleeps, and then closes the sockets that have a result, before they complete their handshakes.
func (s *series) collect(ctx context.Context, pause time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(pause):
	}
	if _, err := unix.Poll(s.polls, 0); err != nil && !errors.Is(err, unix.EINTR) {
		return err
	}
	s.polls = slices.DeleteFunc(s.polls, func(p unix.PollFd) bool {
		if p.Revents == 0 {
			return false
		}
		s.answered[s.index[p.Fd]] = result(p) != Silent
		delete(s.index, p.Fd)
		_ = unix.Close(int(p.Fd))
		return true
	})
	return nil
}
