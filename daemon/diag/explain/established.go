package explain

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/api"
)

// roundTime is the wait for a server to hang up, and for one pair of echoes.
const roundTime = 200 * time.Millisecond

// checkEstablished looks for what TCP handshakes do not show: a server that hangs up, a connection that carries
// nothing, and an MTU black hole.
func (in *inquiry) checkEstablished(ctx context.Context, d destination) {
	direct := d.direct()
	sizes := make([]int, len(direct))
	faults := make([]*api.Check, len(direct))
	var wg sync.WaitGroup
	for i, to := range direct {
		wg.Go(func() { sizes[i], faults[i] = in.inspect(ctx, d, to) })
	}
	wg.Wait()
	for _, fault := range slices.Backward(faults) { // a backend says more than its service
		if fault != nil {
			in.add(*fault)
			return
		}
	}

	steps := make([]api.Check, len(d.targets))
	for i, to := range d.targets {
		wg.Go(func() { steps[i] = in.checkMTU(ctx, to.Addr(), sizes[0]) })
	}
	wg.Wait()
	for _, status := range []string{api.CheckFail, api.CheckSkip} {
		if i := slices.IndexFunc(steps, func(c api.Check) bool { return c.Status == status }); i >= 0 {
			in.add(steps[i])
			return
		}
	}
}

// inspect opens one more connection, and returns its segmentSize. It sends no data: a FIN takes a sequence number too,
// so it needs an open window and gets an ACK.
func (in *inquiry) inspect(ctx context.Context, d destination, to netip.AddrPort) (size int, fault *api.Check) {
	server := in.serverAt(d, to)
	dialing, cancel := patiently(ctx, lastLimit)
	defer cancel()
	conn, err := in.place.dial(dialing, "tcp", 0, to)
	if errors.Is(err, unix.ECONNRESET) {
		return 0, new(resetsAtOnce(server))
	} else if err != nil {
		return 0, new(guessing(fail(stepConnection, "", "one more connection to %s fails: %s", server, reason(err)),
			"a rate limit, or a server that restarts"))
	}
	c := conn.(*net.TCPConn)
	defer c.Close()
	size = segmentSize(c)

	greeting, cancel := patiently(ctx, roundTime)
	defer cancel()
	switch err := receive(greeting, c); {
	case errors.Is(err, io.EOF):
		return size, new(guessing(fail("server", "", "%s accepts the connection and closes it at once", server),
			"it refuses this client, or is a proxy without a backend: read its log"))
	case err != nil && !isSilence(err):
		return size, new(resetsAtOnce(server))
	}

	_ = c.CloseWrite() // it fails after a reset, which shows as well that packets pass
	closing, cancel := patiently(ctx, lastLimit)
	defer cancel()
	for awaitsACK(c) && closing.Err() == nil {
		time.Sleep(stagger)
	}
	switch {
	case !awaitsACK(c):
		return size, nil
	case tcpInfo(c).Unacked == 0: // the FIN was not even sent
		return size, new(guessing(fail("window", "", "%s accepts the connection, but its receive window stays zero, "+
			"so the client can send nothing", server),
			"a firewall rewrites the window, or a SYN proxy or a tarpit responds in the server's place"))
	}
	return size, new(guessing(fail(stepConnection, "", "%s accepts the connection, but acknowledges nothing after "+
		"the handshake", server),
		"a firewall passes only SYNs, or sees one direction only; or the accept queue is full"))
}

// serverAt returns an address of a destination, with the workload behind it if there is one.
func (in *inquiry) serverAt(d destination, to netip.AddrPort) string {
	if e := in.v.WorkloadAt(d.endOf(to).Addr()); e != nil {
		return to.String() + " (" + nameOf(e) + ")"
	}
	return to.String()
}

func resetsAtOnce(server string) api.Check {
	return guessing(fail("server", "", "%s accepts the connection and resets it at once", server),
		"the server refuses this client, or a firewall resets the connection")
}

// awaitsACK reports whether the client's FIN is unacknowledged.
func awaitsACK(c *net.TCPConn) bool {
	waiting := []uint8{unix.BPF_TCP_FIN_WAIT1, unix.BPF_TCP_CLOSING, unix.BPF_TCP_LAST_ACK}
	return slices.Contains(waiting, tcpInfo(c).State)
}

// tcpInfo returns the kernel's data of a connection; zero: not known.
func tcpInfo(c *net.TCPConn) (info unix.TCPInfo) {
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // it fails on a closed socket only
			if got, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				info = *got
			}
		})
	}
	return info
}
