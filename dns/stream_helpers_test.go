package dns

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	wire "github.com/miekg/dns"
)

// streams is a server with one block for TCP, TLS and HTTPS.
type streams struct {
	*Server
	at    map[string]netip.AddrPort // by protocol
	trust *tls.Config
}

func servingStreams(t *testing.T, o Options, directives string) *streams {
	t.Helper()
	cert, key := certificate(t, "dns.example")
	s := &streams{at: map[string]netip.AddrPort{}, trust: trusting(t, cert)}
	for _, proto := range []string{"tcp", "tls", "https"} {
		s.at[proto] = netip.AddrPortFrom(addr("127.0.0.1"), uint16(freePort(t)))
	}
	o.Servers = servers(t, fmt.Sprintf(".:%d tls://.:%d https://.:%d {\n tls %s %s\n%s\n}\n",
		s.at["tcp"].Port(), s.at["tls"].Port(), s.at["https"].Port(), cert, key, directives))
	s.Server = running(t, o, nil, addr("127.0.0.1"))
	waitFor(t, "the sockets", func() bool { return len(s.Status().Listening) == len(s.at) })
	return s
}

// tableOf returns the table of a protocol's socket.
func (s *streams) tableOf(proto string) *table {
	if proto == "tcp" {
		return s.table(site{addr: s.at[proto]})
	}
	return s.table(site{addr: s.at[proto], scheme: proto})
}

func trusting(t *testing.T, cert string) *tls.Config {
	t.Helper()
	pem, err := os.ReadFile(cert)
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(pem)
	return &tls.Config{RootCAs: pool, ServerName: "dns.example"}
}

// streamClient is a connection over TCP or TLS.
type streamClient struct {
	net.Conn
	t *testing.T
}

func dialerFrom(client string) *net.Dialer {
	return &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(client)}}
}

func (s *streams) dial(t *testing.T, proto, client string) streamClient {
	t.Helper()
	c, err := dialerFrom(client).Dial("tcp", s.at[proto].String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	_ = c.SetDeadline(time.Now().Add(2 * time.Minute))
	if proto == "tls" {
		return streamClient{tls.Client(c, s.trust), t}
	}
	return streamClient{c, t}
}

func (c streamClient) send(b []byte) {
	c.t.Helper()
	if _, err := c.Write(b); err != nil {
		c.t.Fatal(err)
	}
}

func (c streamClient) receive() []byte {
	c.t.Helper()
	var length [2]byte
	if _, err := io.ReadFull(c, length[:]); err != nil {
		c.t.Fatalf("read a response: %v", err)
	}
	b := make([]byte, binary.BigEndian.Uint16(length[:]))
	if _, err := io.ReadFull(c, b); err != nil {
		c.t.Fatalf("read a response: %v", err)
	}
	return b
}

func framed(msg []byte) []byte {
	return append(binary.BigEndian.AppendUint16(nil, uint16(len(msg))), msg...)
}

func mustPack(t *testing.T, m *wire.Msg) []byte {
	t.Helper()
	b, err := m.Pack()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func mustUnpack(t *testing.T, b []byte) *wire.Msg {
	t.Helper()
	m := new(wire.Msg)
	if err := m.Unpack(b); err != nil {
		t.Fatalf("unpack %x: %v", b, err)
	}
	return m
}
