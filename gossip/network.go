package gossip

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
	"golang.org/x/sys/unix"

	"nodenet/internal/paths/synprobe"
)

// network is where sockets come from: every one that gossip opens passes
// here. The zero value is the host's network; tests put another in its place.
type network struct {
	// dial opens a stream to host:port; nil: TCP.
	dial func(ctx context.Context, addr string) (net.Conn, error)
	// listen takes streams on a port; nil: TCP. Its address is a *net.TCPAddr.
	listen func(port uint16) (net.Listener, error)
	// syn probes ports; nil: synprobe.Probe.
	syn func(context.Context, time.Duration, synprobe.Result, ...synprobe.Target) (synprobe.Result, error)
	// secure stands in for TLS; nil: TLS 1.3.
	secure func(raw net.Conn, c *tls.Config) secureConn
	// transport carries memberlist; nil: UDP and TCP.
	transport func(port uint16) (memberlist.NodeAwareTransport, error)
	// scripted stands in for memberlist altogether; nil: memberlist.
	scripted func(ctx context.Context, g *Gossip) error
}

// secureConn is what gossip needs of a *tls.Conn.
type secureConn interface {
	net.Conn
	HandshakeContext(context.Context) error
	ConnectionState() tls.ConnectionState
	NetConn() net.Conn
}

// listenOn opens the sync port on one address, or on all where bind names none.
func (n *network) listenOn(ctx context.Context, bind netip.Addr, port uint16) (net.Listener, error) {
	if n.listen != nil {
		return n.listen(port)
	}
	addr := fmt.Sprintf(":%d", port) // both families, where there are two
	if bind.IsValid() && !bind.IsUnspecified() {
		addr = netip.AddrPortFrom(bind, port).String()
	}
	return (&net.ListenConfig{Control: listening, KeepAlive: noKeepAlive}).Listen(ctx, "tcp", addr)
}

// noKeepAlive turns off TCP's own: links and relays have pings, and all other connections have deadlines.
const noKeepAlive = -1

// listening prepares a TCP socket for a port of ours.
func listening(network, addr string, c syscall.RawConn) error {
	return errors.Join(smallSegments(network, addr, c), anyAddress(network, addr, c))
}

// anyAddress lets a socket have an address before an interface has it: the tunnel's comes a moment later.
func anyAddress(_, _ string, c syscall.RawConn) (err error) {
	cerr := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_FREEBIND, 1) })
	return errors.Join(cerr, err)
}

// dialFrom opens a stream to host:port, from bind where that names an address.
func (n *network) dialFrom(ctx context.Context, bind netip.Addr, addr string) (net.Conn, error) {
	if n.dial != nil {
		return n.dial(ctx, addr)
	}
	d := net.Dialer{Control: smallSegments, KeepAlive: noKeepAlive}
	if bind.IsValid() && !bind.IsUnspecified() {
		d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(bind, 0))
	}
	return d.DialContext(ctx, "tcp", addr)
}

func (n *network) probeSYN(ctx context.Context, timeout time.Duration, enough synprobe.Result,
	targets ...synprobe.Target) (synprobe.Result, error) {
	if n.syn != nil {
		return n.syn(ctx, timeout, enough, targets...)
	}
	return synprobe.Probe(ctx, timeout, enough, targets...)
}

// maxSegment fits, with all headers, into the least MTU of IPv6 (1280 bytes).
const maxSegment = 1180

// smallSegments makes a TCP socket send and ask for segments that every path carries. Where
// a path takes less than the cards at its ends, and a firewall drops the ICMP errors that
// say so, larger ones would be lost again and again, and with them the connection.
func smallSegments(_, _ string, c syscall.RawConn) (err error) {
	cerr := c.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG, maxSegment)
	})
	return errors.Join(cerr, err)
}

func (n *network) server(raw net.Conn, c *tls.Config) secureConn {
	if n.secure != nil {
		return n.secure(raw, c)
	}
	return tls.Server(raw, c)
}

func (n *network) client(raw net.Conn, c *tls.Config) secureConn {
	if n.secure != nil {
		return n.secure(raw, c)
	}
	return tls.Client(raw, c)
}

// members opens the gossip port, with a gate before its streams.
func (n *network) members(bind netip.AddrPort, g *gate, barred *atomic.Bool,
	patience func() time.Duration) (memberlist.NodeAwareTransport, error) {
	if n.transport != nil {
		return n.transport(bind.Port())
	}
	return newTransport(bind, g, barred, patience)
}

// Protocols negotiated on the sync port (ALPN).
const (
	alpnSync   = "nodenet-sync/1"
	alpnJoin   = "nodenet-join/1"
	alpnStream = "nodenet-relay/1"
)

// tlsConfig accepts any certificate, because a refusal within the handshake
// could not say why; what counts is Secrets.Verify, called before anything else is
// sent or read.
func tlsConfig(cert tls.Certificate, protos ...string) *tls.Config {
	return &tls.Config{
		Certificates:           []tls.Certificate{cert},
		MinVersion:             tls.VersionTLS13,
		ClientAuth:             tls.RequireAnyClientCert,
		InsecureSkipVerify:     true,
		NextProtos:             protos,
		SessionTicketsDisabled: true, // a resumed session would skip the certificate
	}
}
