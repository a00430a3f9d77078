package dns

import (
	"context"
	"net"

	"nodenet/internal/access"
	"nodenet/internal/base/hoplimit"
)

// A query's context says whether it is from a container that has the address of its node: see access.IsMasqueraded.

type masqueradedKey struct{}

func asMasqueraded(ctx context.Context) context.Context {
	return context.WithValue(ctx, masqueradedKey{}, true)
}

func isMasqueraded(ctx context.Context) bool { return ctx.Value(masqueradedKey{}) != nil }

// connContext returns the context for the queries on a connection of a screened listener.
func connContext(ctx context.Context, c net.Conn) context.Context {
	if _, ok := c.RemoteAddr().(masqueradedAddr); ok {
		return asMasqueraded(ctx)
	}
	return ctx
}

// screened is a listener whose masqueraded connections show that in their address, which TLS and limits pass on.
type screened struct{ net.Listener }

// Accept implements net.Listener.
func (l screened) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil && access.IsMasqueraded(hoplimit.OfConn(c)) {
		return masqueradedConn{c}, nil
	}
	return c, err
}

type (
	masqueradedConn struct{ net.Conn }
	masqueradedAddr struct{ *net.TCPAddr }
)

// RemoteAddr implements net.Conn.
func (c masqueradedConn) RemoteAddr() net.Addr {
	return masqueradedAddr{c.Conn.RemoteAddr().(*net.TCPAddr)}
}
