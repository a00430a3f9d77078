package explain

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/api"
)

const (
	// connections is how many are tried for each address. Bonds, ECMP and load balancers choose by the source port, so
	// a fault of every second flow goes unnoticed once in 4096 times. Many more would trigger servers' rate limits.
	connections = 12
	// stagger is the wait for an unanswered attempt before the next one starts beside it.
	stagger = 25 * time.Millisecond
)

// tally is the outcome of the attempts at one address.
type tally struct {
	api.Attempts
	err  error // of a failed attempt, and silence only if there is no other; nil: none failed
	slow bool  // all timed out, and then a more patient one succeeded
}

func (t *tally) count(err error) {
	t.Tried++
	if err == nil {
		t.Succeeded++
	} else if t.err == nil || isSilence(t.err) {
		t.err = err
		t.Error = reason(err)
	}
}

// countLate adds the result of one more attempt, after all others have failed.
func (t *tally) countLate(err error) {
	t.slow = err == nil && isSilence(t.err)
	t.count(err)
}

// flaw orders tallies from the best to the worst.
type flaw int

const (
	flawless flaw = iota
	lossy         // clients get through, but late
	partial       // some connections fail
	total
)

func (in *inquiry) flawOf(t tally) flaw {
	switch failure := in.isFailure(t.err); {
	case failure && t.Succeeded == 0:
		return total
	case failure && !t.slow:
		return partial
	case t.Retransmitted > 0, t.err != nil && t.Succeeded > 0:
		return lossy
	}
	return flawless
}

// describe says how many of how many attempts succeeded.
func (in *inquiry) describe(t tally) string {
	to := fmt.Sprintf("%s/%s", t.To, in.Protocol)
	if t.Backend != "" {
		to += " (" + t.Backend + ")"
	}
	text := fmt.Sprintf("%d of %d connections to %s succeed", t.Succeeded, t.Tried, to)
	if in.Protocol == "udp" {
		text = fmt.Sprintf("%d of %d empty datagrams to %s are answered", t.Succeeded, t.Tried, to)
	}
	if t.Retransmitted > 0 {
		text += fmt.Sprintf(", %d only after a retransmission", t.Retransmitted)
	}
	switch {
	case t.slow:
		text += fmt.Sprintf(": the others got no response within %s", firstLimit)
	case t.err != nil:
		text += ": " + t.Error
	}
	return text
}

// totals returns the sum of some attempts, and those of the address with the most failures.
func totals(all []api.Attempts) (sum, worst api.Attempts) {
	for _, a := range all {
		sum.Tried += a.Tried
		sum.Succeeded += a.Succeeded
		sum.Answered += a.Answered
		if a.Tried-a.Succeeded > worst.Tried-worst.Succeeded {
			worst = a
		}
	}
	return sum, worst
}

// tryOften connects to an address several times, each time from a new socket and so from another port. If one
// connection opens, the others get until lastLimit.
func (p place) tryOften(ctx context.Context, protocol string, to netip.AddrPort) tally {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	attempts := make([]attempt, connections)
	var opened, answered atomic.Bool // by any attempt
	var dialing, running sync.WaitGroup
	for i := range attempts {
		a := &attempts[i]
		if i%2 == 1 { // Linux allocates even ports in connect(2), and odd ones in bind(2)
			a.dialer.LocalAddr = &net.TCPAddr{}
		}
		open := make(chan struct{})
		done := make(chan struct{})
		dialing.Add(1)
		running.Go(func() {
			defer close(done)
			c := a.open(ctx, p, protocol, to)
			if c == nil {
				dialing.Done()
				return
			}
			opened.Store(true)
			close(open)
			dialing.Done()
			if a.finish(ctx, c); a.answered {
				answered.Store(true)
			}
		})
		select {
		case <-done:
		case <-time.After(stagger):
		case <-open: // wait for the server to accept it, or the attempts would overflow a short accept queue
			await(ctx, done, roundTime)
		}
	}
	if !await(ctx, ended(&dialing), firstLimit) && !opened.Load() {
		cancel(os.ErrDeadlineExceeded)
	}
	dialing.Wait()
	if answered.Load() { // the server speaks first, so the others are late or lost
		await(ctx, ended(&running), tracedLimit)
	}
	cancel(nil)
	running.Wait()

	t := tally{Attempts: api.Attempts{To: to}}
	for _, a := range attempts {
		t.count(a.err)
		if a.retransmitted {
			t.Retransmitted++
		}
		if a.answered {
			t.Answered++
		}
	}
	return t
}

// await reports whether a channel is closed within a limit.
func await(ctx context.Context, done <-chan struct{}, limit time.Duration) bool {
	ctx, cancel := patiently(ctx, limit)
	defer cancel()
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}

func ended(wg *sync.WaitGroup) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		wg.Wait()
		close(done)
	}()
	return done
}

// attempt is one connection of tryOften.
type attempt struct {
	dialer        net.Dialer // for TCP
	retransmitted bool
	answered      bool // data came back
	err           error
}

// open returns a TCP connection; nil: the attempt is over.
func (a *attempt) open(ctx context.Context, p place, protocol string, to netip.AddrPort) *net.TCPConn {
	if protocol != "tcp" {
		a.err = p.connect(ctx, protocol, 0, to, firstLimit)
		a.answered = a.err == nil
		return nil
	}
	ctx, cancel := patiently(ctx, lastLimit)
	defer cancel()
	conn, err := p.dialWith(ctx, &a.dialer, protocol, to)
	if err != nil {
		a.err = err
		return nil
	}
	c := conn.(*net.TCPConn)
	a.retransmitted = tcpInfo(c).Total_retrans > 0
	return c
}

// finish ends the client's half of the connection, and waits for the server's data or its end.
func (a *attempt) finish(ctx context.Context, c *net.TCPConn) {
	defer c.Close()
	_ = c.CloseWrite() // it fails after a reset, and so does the read
	a.answered = receive(ctx, c) == nil
}

// tryAll tries the front of a destination, and each target that the client can connect to. The front comes first.
func (in *inquiry) tryAll(ctx context.Context, d destination) []tally {
	all := d.direct()
	if i := slices.Index(all[1:], d.front); i >= 0 { // one of a name's addresses
		all = slices.Delete(all, i+1, i+2)
	}
	tallies := make([]tally, len(all))
	var wg sync.WaitGroup
	for i, to := range all {
		wg.Go(func() {
			t := in.place.tryOften(ctx, in.Protocol, to)
			isTarget := len(all) > 1 && slices.Contains(d.targets, to)
			if isTarget && !in.untraced && in.Protocol == "tcp" && t.Succeeded == 0 && isSilence(t.err) {
				t.countLate(in.confirm(ctx, to, t.err)) // or a slow backend would hide a broken one
			}
			if i > 0 && d.service != nil {
				t.Behind = d.front
			}
			if e := in.v.WorkloadAt(d.endOf(to).Addr()); e != nil {
				t.Backend = nameOf(e)
			}
			tallies[i] = t
		})
	}
	wg.Wait()
	return tallies
}
