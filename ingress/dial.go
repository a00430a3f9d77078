package ingress

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/ingress/http1"
)

// dialer gives up a silent connection 30 seconds after the backend's machine has lost its power or network.
var dialer = net.Dialer{Timeout: http1.DialWait,
	KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3}}

// dial connects to a backend, for uploads and streams.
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
	armed atomic.Bool // look is going to run
}

const (
	lookEvery = 5 * time.Second
	mostTries = 7 // retransmissions or window probes in a row without an answer; they take 25 seconds at least
)

// Write implements net.Conn.
func (w *watched) Write(b []byte) (int, error) {
	w.arm()
	defer w.arm()
	return w.Conn.Write(b)
}

// CloseWrite ends the stream to the backend.
func (w *watched) CloseWrite() error { return http1.CloseWrite(w.Conn) }

func (w *watched) arm() {
	if !w.armed.Swap(true) {
		time.AfterFunc(lookEvery, w.look)
	}
}

// look runs while there is data that has not been acknowledged.
func (w *watched) look() {
	w.armed.Store(false)
	var info *unix.TCPInfo
	raw, err := w.Conn.(syscall.Conn).SyscallConn()
	if err != nil || raw.Control(func(fd uintptr) {
		info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
	}) != nil || err != nil {
		return // it is closed
	}
	switch {
	case max(info.Retransmits, info.Probes) >= mostTries:
		w.Close()
	case info.Unacked > 0 || info.Notsent_bytes > 0:
		w.arm()
	}
}
