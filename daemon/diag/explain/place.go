package explain

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"nodenet/api"
	"nodenet/internal/base/netns"
	"nodenet/internal/state"
)

// How long an attempt to connect may take. The kernel repeats a lost SYN after one second, and again after three.
// Silence that nothing else explains is believed only after lastLimit.
const firstLimit, tracedLimit, lastLimit = 1200 * time.Millisecond, 2 * time.Second, 5 * time.Second

// singleLimit ends an attempt before the kernel repeats its SYN.
const singleLimit = 700 * time.Millisecond

// patiently returns a context that ends after a limit. The time is counted in short steps, so that which passes while
// a busy machine does not run the daemon is not taken for the silence of others.
func patiently(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	const step = 50 * time.Millisecond
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for ; limit > 0 && ctx.Err() == nil; limit -= step {
			time.Sleep(step)
		}
		cancel(os.ErrDeadlineExceeded)
	}()
	return ctx, func() { cancel(nil) }
}

// place is a network namespace of this host. The zero value is the node's own.
type place struct {
	netns  string // path
	closed string // why it cannot be entered; empty: it can
}

func placeOf(e *state.EndpointView) place {
	path := e.Netns
	if e.Container != nil {
		path = cmp.Or(e.Container.Netns, path)
	}
	switch id := api.NetnsID(path); {
	case path == "":
		return place{closed: nameOf(e) + " has no known network namespace"}
	case id == "" || e.NetnsID != "" && id != e.NetnsID || id == api.NetnsID("/proc/thread-self/ns/net"):
		return place{closed: "the network namespace of " + nameOf(e) + " is no longer at " + path}
	}
	return place{netns: path}
}

// do runs fn in the place. Sockets that fn opens stay there.
func (p place) do(fn func() error) error {
	switch {
	case p.closed != "":
		return errors.New(p.closed)
	case p.netns == "":
		return fn()
	}
	return netns.In(p.netns, fn)
}

// mayProbe reports whether nodenet connects to an address for others. Servers on loopback and link-local
// addresses count on being out of reach.
func mayProbe(a netip.Addr) bool { return a.IsGlobalUnicast() && a.Zone() == "" }

// source returns the address that the kernel chooses for a destination. It sends nothing.
func (p place) source(to netip.Addr) (a netip.Addr, _ error) {
	err := p.do(func() error {
		c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9)))
		if err != nil {
			return err
		}
		a = c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
		return c.Close()
	})
	return a, err
}

// dial opens a socket in the place. from is the client's port; 0: any.
func (p place) dial(ctx context.Context, protocol string, from uint16, to netip.AddrPort) (net.Conn, error) {
	var d net.Dialer
	switch {
	case protocol == "udp":
		d.LocalAddr = &net.UDPAddr{Port: int(from)}
	case protocol != "tcp":
		return nil, errors.ErrUnsupported
	case from != 0:
		d.LocalAddr = &net.TCPAddr{Port: int(from)}
	}
	return p.dialWith(ctx, &d, protocol, to)
}

// dialWith returns a socket whose Close resets a TCP connection. After a FIN alone, a server that never reads stays in
// CLOSE-WAIT, and answers a later SYN from that port with a challenge ACK (RFC 5961 §4), which looks like packet loss.
func (p place) dialWith(ctx context.Context, d *net.Dialer, protocol string, to netip.AddrPort) (c net.Conn, _ error) {
	if !mayProbe(to.Addr()) {
		return nil, errors.New("not tried, because the address is local to a host or a link")
	}
	err := p.do(func() (err error) { c, err = d.DialContext(ctx, protocol, to.String()); return err })
	if errors.Is(err, context.Canceled) {
		err = context.Cause(ctx)
	}
	if tcp, ok := c.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // it fails on a closed socket only
	}
	return c, err
}

// connect opens a TCP connection and closes it, or sends an empty datagram and waits for an answer.
func (p place) connect(ctx context.Context, protocol string, from uint16, to netip.AddrPort, limit time.Duration) error {
	ctx, cancel := patiently(ctx, limit)
	defer cancel()
	c, err := p.dial(ctx, protocol, from, to)
	if err != nil {
		return err
	}
	defer c.Close()
	if protocol == "tcp" {
		return nil
	}
	if _, err := c.Write(nil); err != nil {
		return err
	}
	return receive(ctx, c)
}

// receive waits for a byte or a datagram, and discards it.
func receive(ctx context.Context, c net.Conn) error {
	defer context.AfterFunc(ctx, func() { _ = c.SetReadDeadline(time.Now()) })() // it fails on a closed socket only
	_, err := c.Read(make([]byte, 1))
	return err
}

// isSilence reports whether an attempt ended without any answer.
func isSilence(err error) bool {
	e, ok := errors.AsType[net.Error](err)
	return ok && e.Timeout()
}

// reason is the error of an attempt without its addresses.
func reason(err error) string {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno.Error()
	}
	if isSilence(err) {
		return "timed out"
	}
	return err.Error()
}
