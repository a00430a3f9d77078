package dns

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"nodenet/dns/batch"
	"nodenet/dns/plugin/packed"
)

// streamReadSize is the read buffer of a connection, which takes some dozens of queries.
const streamReadSize = 2048

// streamConn is one client's connection over TCP or TLS. Its reader answers plain queries itself, and their responses
// leave together before it reads from the socket again. Each of the other queries gets a goroutine.
type streamConn struct {
	*streamServer
	ctx    context.Context // of the queries
	from   netip.AddrPort
	socket *batch.Stream
	conn   net.Conn // socket, or TLS on top of it
	in     *bufio.Reader

	jobs sync.WaitGroup
	busy chan struct{} // one for each query in the chain
}

// serve answers the queries of one connection until it is idle for too long, ends, or sends something that is not DNS.
func (t *streamServer) serve(socket *batch.Stream, from netip.AddrPort) {
	c := &streamConn{
		streamServer: t, ctx: connContext(t.ctx, socket), from: from, socket: socket, conn: socket,
		busy: make(chan struct{}, maxPipelined),
	}
	if t.tls != nil {
		c.conn = tls.Server(socket, t.tls)
	}
	c.in = bufio.NewReaderSize(c.conn, streamReadSize)
	c.answerAll()
	_ = socket.Flush() // ends a hold; a client that is gone is no failure
	c.jobs.Wait()
	_ = socket.Flush() // Close would give a slow client less time
	c.conn.Close()
}

func (c *streamConn) answerAll() {
	var frame []byte
	for {
		query := c.readQuery()
		if query == nil {
			return
		}
		frame = c.srv.appendPacked(c.ctx, append(frame[:0], 0, 0), c.srv.table(c.at), query, c.from)
		if len(frame) == 2 {
			c.chain(query)
			continue
		}
		c.socket.Hold()
		if c.write(frame) != nil {
			return
		}
	}
}

// readQuery returns the next query, or nil if the connection has to end.
func (c *streamConn) readQuery() []byte {
	if c.conn.SetReadDeadline(time.Now().Add(c.idle())) != nil {
		return nil
	}
	var length [2]byte
	if _, err := io.ReadFull(c.in, length[:]); err != nil {
		return nil
	}
	n := int(binary.BigEndian.Uint16(length[:]))
	if n < packed.HeaderLen {
		return nil
	}
	if !c.srv.table(c.at).limit.Allow(c.from.Addr(), time.Now()) {
		c.srv.metrics.limited.Inc()
		return nil
	}
	query := make([]byte, n)
	if _, err := io.ReadFull(c.in, query); err != nil {
		return nil
	}
	return query
}

// chain lets a goroutine answer a query through the plugins.
func (c *streamConn) chain(query []byte) {
	select {
	case c.busy <- struct{}{}:
	default: // a client that asks faster than we answer waits, but gets the responses that are ready
		_ = c.socket.Flush() // the next write fails too
		c.busy <- struct{}{}
	}
	c.jobs.Go(func() {
		defer func() { <-c.busy }()
		c.srv.serve(c.ctx, c.srv.table(c.at), query, c.from, cmp.Or(c.at.scheme, "tcp"), func(m []byte) {
			if c.write(append(make([]byte, 2, 2+len(m)), m...)) != nil {
				c.socket.Close() // the reader ends too
			}
		})
	})
}

// write sends a response, which follows two bytes of room for its length. One Write keeps it apart from others.
func (c *streamConn) write(frame []byte) error {
	binary.BigEndian.PutUint16(frame, uint16(len(frame)-2))
	_, err := c.conn.Write(frame)
	return err
}
