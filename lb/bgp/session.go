package bgp

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"time"

	packet "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"nodenet/internal/base/reconcile"
)

const (
	// openWait bounds each step of the handshake.
	openWait = 30 * time.Second
	// closeWait is how long a NOTIFICATION may take, and how long a blocked write may delay a stop.
	closeWait = time.Second
)

var errClosed = errors.New("the router closed the connection")

func isReset(err error) bool {
	return errors.Is(err, errClosed) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// session is one TCP connection to a peer. One goroutine may receive while another one sends.
type session struct {
	offer
	terms
	conn  net.Conn
	in    *bufio.Reader
	local netip.Addr // the next hop of all routes

	endOfRIB bool // it was sent
}

func newSession(conn net.Conn, o offer) *session {
	s := &session{offer: o, conn: conn, in: bufio.NewReader(conn), terms: terms{hold: openWait}}
	if a, ok := conn.LocalAddr().(*net.TCPAddr); ok {
		s.local = a.AddrPort().Addr().Unmap()
	}
	return s
}

// connect returns an established session.
func connect(ctx context.Context, o offer) (*session, error) {
	conn, err := dial(ctx, &o)
	if err != nil {
		return nil, err
	}
	s := newSession(conn, o)
	if err := s.handshake(ctx); err != nil {
		s.close(err)
		return nil, err
	}
	return s, nil
}

// handshake takes the session to the state Established of RFC 4271.
func (s *session) handshake(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { _ = s.conn.Close() })()
	own, err := s.open()
	if err != nil {
		return err
	}
	if err := s.send(own); err != nil {
		return err
	}
	open, err := expect[*packet.BGPOpen](s)
	if err != nil {
		return err
	}
	agreed, err := s.negotiate(open)
	if err != nil {
		return err
	}
	if err := s.send(packet.NewBGPKeepAliveMessage()); err != nil {
		return err
	}
	_, err = expect[*packet.BGPKeepAlive](s)
	s.terms = agreed
	return err
}

func expect[M packet.BGPBody](s *session) (M, error) {
	body, err := s.read()
	m, ok := body.(M)
	if !ok {
		err = cmp.Or(err, errUnexpected)
	}
	return m, err
}

func (s *session) read() (packet.BGPBody, error) {
	var deadline time.Time
	if s.hold > 0 {
		deadline = time.Now().Add(s.hold)
	}
	_ = s.conn.SetReadDeadline(deadline) // on a closed connection the read fails too
	m, err := readMessage(s.in)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = errHoldTime
	case errors.Is(err, io.EOF):
		err = errClosed
	}
	return m, err
}

// receive reads until the session fails. It signals when the peer asks for all routes again (RFC 2918).
func (s *session) receive(refresh chan<- struct{}) error {
	for {
		m, err := s.read()
		if err != nil {
			return err
		}
		switch m := m.(type) {
		case *packet.BGPOpen:
			return errUnexpected
		case *packet.BGPRouteRefresh:
			if packet.NewFamily(m.AFI, m.SAFI) == s.family() {
				reconcile.Wake(refresh)
			}
		}
	}
}

// send fails if the peer stops reading, which would otherwise keep withdrawn routes alive (RFC 9687).
func (s *session) send(m *packet.BGPMessage) error {
	b, err := m.Serialize()
	if err != nil {
		return err
	}
	_ = s.conn.SetWriteDeadline(time.Now().Add(cmp.Or(s.hold, openWait))) // as in read
	_, err = s.conn.Write(b)
	return err
}

// update sends prefixes in as many messages as they need.
func (s *session) update(prefixes []netip.Prefix, encode func([]packet.PathNLRI) (*packet.BGPMessage, error)) error {
	for chunk := range slices.Chunk(prefixes, perUpdate) {
		var routes []packet.PathNLRI
		for _, p := range chunk {
			nlri, err := packet.NewIPAddrPrefix(p)
			if err != nil {
				return err
			}
			routes = append(routes, packet.PathNLRI{NLRI: nlri})
		}
		m, err := encode(routes)
		if err != nil {
			return err
		}
		if err := s.send(m); err != nil {
			return err
		}
	}
	return nil
}

// close ends the session, with a NOTIFICATION if the reason is one. Without it the peer begins a graceful restart.
func (s *session) close(reason error) {
	if e, ok := errors.AsType[*packet.MessageError](reason); ok {
		defer s.closeSoon().Stop()
		if s.send(packet.NewBGPNotificationMessage(e.TypeCode, e.SubTypeCode, e.Data)) == nil {
			// Closing with unread data resets the connection, and the peer may then miss the message.
			_, _ = io.Copy(io.Discard, s.conn)
		}
	}
	_ = s.conn.Close()
}

func (s *session) closeSoon() *time.Timer {
	return time.AfterFunc(closeWait, func() { _ = s.conn.Close() })
}
