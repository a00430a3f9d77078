package ingress

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"nodenet/ingress/http1"
)

// dialer makes all connections to backends. It makes up for one lost SYN; see busyWait for what happens then. It gives
// up a silent connection after three lost probes, 30 seconds after the backend's machine has lost its power or network.
var dialer = net.Dialer{Timeout: 2 * time.Second,
	KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3}}

// dial connects to a backend.
func dial(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := dialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &watched{Conn: c}, nil
}

// watched is a TCP connection that closes itself when the other machine acknowledges nothing. Linux would send the
// data again for 15 minutes. TCP_USER_TIMEOUT is no remedy: it also ends uploads to a backend that reads slowly.
type watched struct {
	net.Conn
	armed  atomic.Bool // look is going to run
	hurry  atomic.Bool
	silent atomic.Bool // look has closed it
}

const (
	lookEvery  = 2 * time.Second
	mostTries  = 7 // retransmissions or window probes in a row without an answer; they take 25 seconds at least
	hurryTries = 4 // 3 seconds at least
)

var errSilent = errors.New("the backend's machine acknowledges nothing")

// Read implements net.Conn.
func (w *watched) Read(b []byte) (int, error) {
	n, err := w.Conn.Read(b)
	if err != nil && w.silent.Load() {
		err = errSilent
	}
	return n, err
}

// Write implements net.Conn.
func (w *watched) Write(b []byte) (int, error) {
	w.arm()
	defer w.arm()
	return w.Conn.Write(b)
}

// CloseWrite ends the stream to the backend.
func (w *watched) CloseWrite() error { return http1.CloseWrite(w.Conn) }

// SyscallConn implements syscall.Conn.
func (w *watched) SyscallConn() (syscall.RawConn, error) { return w.Conn.(syscall.Conn).SyscallConn() }

// Hurry implements http1.Hurrier.
func (w *watched) Hurry(yes bool) { w.hurry.Store(yes) }

func (w *watched) arm() {
	if !w.armed.Swap(true) {
		time.AfterFunc(lookEvery, w.look)
	}
}

// look runs while there is data that has not been acknowledged.
func (w *watched) look() {
	w.armed.Store(false)
	info, ok := socketState(w)
	if !ok {
		return // it is closed
	}
	switch {
	case max(info.Retransmits, info.Probes) >= mostTries, w.hurry.Load() && info.Retransmits >= hurryTries:
		w.silent.Store(true)
		w.Close()
	case info.Unacked > 0 || info.Notsent_bytes > 0:
		w.arm()
	}
}
