package dnsproxy

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/internal/base/backoff"
	"nodenet/internal/base/supervise"
)

const (
	// These limits are for each server. Queries that wait for a dead upstream leave room for others.
	maxQueries     = 2 * maxForwarded
	maxConnections = 64

	idleTime  = 10 * time.Second
	queryTime = 13 * time.Second // Docker tries three servers for four seconds each
	drainTime = 2 * time.Second
	linger    = 100 * time.Millisecond
)

// Handler returns the response to a query; nil: there is none.
type Handler func(ctx context.Context, q *wire.Msg, from netip.AddrPort, tcp bool) *wire.Msg

// Server responds on sockets that another process may take over.
type Server struct {
	handler Handler
	part    *supervise.Part

	reading, responding context.Context
	stopReading, abort  context.CancelFunc
	work                sync.WaitGroup
}

// NewServer returns one without sockets.
func NewServer(h Handler, part *supervise.Part) *Server {
	s := &Server{handler: h, part: part}
	s.reading, s.stopReading = context.WithCancel(context.Background())
	s.responding, s.abort = context.WithCancel(context.Background())
	return s
}

// Drain stops reading, and waits for the pending responses. The sockets stay open.
func (s *Server) Drain() {
	s.stopReading()
	defer time.AfterFunc(drainTime, s.abort).Stop()
	s.work.Wait()
}

// survives reports whether a loop continues after the error of a socket.
func (s *Server) survives(err error) bool {
	return !errors.Is(err, os.ErrDeadlineExceeded) && backoff.Sleep(s.reading, linger)
}

// spawn runs f in the background once one of the slots is free.
func (s *Server) spawn(slots chan struct{}, f func()) {
	slots <- struct{}{}
	s.work.Go(func() {
		defer func() { <-slots }()
		s.part.Do(f)
	})
}

// ServeUDP reads from a socket in the background.
func (s *Server) ServeUDP(c *net.UDPConn) {
	context.AfterFunc(s.reading, func() { _ = c.SetReadDeadline(time.Now()) }) // it fails if the socket is closed
	s.work.Go(func() {
		slots := make(chan struct{}, maxQueries)
		buf := make([]byte, wire.DefaultMsgSize)
		for {
			n, from, err := c.ReadFromUDPAddrPort(buf)
			if err != nil && !s.survives(err) {
				return
			}
			q := new(wire.Msg)
			if err != nil || q.Unpack(buf[:n]) != nil {
				continue
			}
			s.spawn(slots, func() {
				if response := s.respond(q, from, false); response != nil {
					_, _ = c.WriteToUDPAddrPort(response, from) // the client repeats its query
				}
			})
		}
	})
}

// ServeTCP accepts connections in the background.
func (s *Server) ServeTCP(l *net.TCPListener) {
	context.AfterFunc(s.reading, func() { _ = l.SetDeadline(time.Now()) }) // it fails if the socket is closed
	s.work.Go(func() {
		slots := make(chan struct{}, maxConnections)
		for {
			c, err := l.AcceptTCP()
			if err == nil {
				s.spawn(slots, func() { s.serveConnection(c) })
			} else if !s.survives(err) {
				return
			}
		}
	})
}

// serveConnection responds to one query at a time, as Docker's resolver does.
func (s *Server) serveConnection(c *net.TCPConn) {
	defer c.Close()
	idle := time.AfterFunc(idleTime, func() { c.Close() })
	defer idle.Stop()
	var asked atomic.Bool
	defer context.AfterFunc(s.reading, func() {
		wait := drainTime / 2 // a client that has just connected still sends its query
		if asked.Load() {
			wait = linger
		}
		_ = c.SetReadDeadline(time.Now().Add(wait))
		_ = c.SetWriteDeadline(time.Now().Add(drainTime + linger))
	})()
	stream := wire.Conn{Conn: c}
	for {
		packet, err := stream.ReadMsgHeader(nil)
		q := new(wire.Msg)
		if err != nil || q.Unpack(packet) != nil {
			return
		}
		asked.Store(true)
		idle.Stop()
		response := s.respond(q, c.RemoteAddr().(*net.TCPAddr).AddrPort(), true)
		if response == nil {
			return
		}
		idle.Reset(idleTime)
		if _, err := stream.Write(response); err != nil {
			return
		}
	}
}

// respond returns the packed response; nil: there is none.
func (s *Server) respond(q *wire.Msg, from netip.AddrPort, tcp bool) []byte {
	if q.Response {
		return nil
	}
	ctx, cancel := context.WithTimeout(s.responding, queryTime)
	defer cancel()
	m := s.handler(ctx, q, from, tcp)
	if m == nil || s.responding.Err() != nil { // the client repeats its query, for the next process
		return nil
	}
	m.Compress = true
	packet, _ := m.Pack() // it came from a packet
	return packet
}
