package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	wire "github.com/miekg/dns"
	"golang.org/x/sync/errgroup"
)

// transport is how clients reach a server.
type transport struct {
	network string // udp or tcp
	offset  int    // of its port from the server's
	alpn    string // empty: without TLS
}

var (
	overUDP = transport{network: "udp"}
	overTCP = transport{network: "tcp"}
	overDoT = transport{network: "tcp", offset: 1, alpn: "dot"}
	overDoH = transport{network: "tcp", offset: 2, alpn: "h2"}
)

// pipelined is a load of some connections, each of which sends a new query for each response. Every query has a write
// of its own, as it has from real clients.
type pipelined struct {
	transport
	conns, window int // window: queries in flight on each
}

// run sends each query of a workload once.
func (p pipelined) run(s *server, w workload, trust *tls.Config) (tally, error) {
	var (
		mu      sync.Mutex
		t       tally
		clients errgroup.Group
	)
	see := func(response []byte) {
		mu.Lock()
		defer mu.Unlock()
		t.see(response)
	}
	exchange := p.exchangeDNS
	if p.transport == overDoH {
		exchange = p.exchangeHTTP
	}
	for queries := range slices.Chunk(w.packets, len(w.packets)/p.conns) {
		clients.Go(func() error {
			c, err := p.dial(s, trust)
			if err != nil {
				return err
			}
			defer c.Close()
			return exchange(c, queries, see)
		})
	}
	err := clients.Wait()
	return t, err
}

func (p pipelined) dial(s *server, trust *tls.Config) (c net.Conn, err error) {
	err = s.beside(func() error {
		c, err = net.Dial(p.network, fmt.Sprint("127.0.0.1:", s.port+p.offset))
		return err
	})
	if err != nil {
		return nil, err
	}
	_ = c.SetDeadline(time.Now().Add(time.Minute)) // the exchange reports a closed connection
	if p.alpn == "" {
		return c, nil
	}
	cfg := trust.Clone()
	cfg.NextProtos = []string{p.alpn}
	return tls.Client(c, cfg), nil
}

func (p pipelined) exchangeDNS(c net.Conn, queries [][]byte, see func([]byte)) error {
	conn := &wire.Conn{Conn: c}
	for i := range len(queries) + p.window {
		if i >= p.window {
			if p.transport == overUDP { // Unbound drops a query now and then
				_ = c.SetReadDeadline(time.Now().Add(time.Second)) // the read reports a closed socket
			}
			response, err := conn.ReadMsgHeader(nil)
			if lost := p.transport == overUDP && errors.Is(err, os.ErrDeadlineExceeded); err != nil && !lost {
				return err
			}
			see(response)
		}
		if i < len(queries) {
			if _, err := conn.Write(queries[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

func (p pipelined) exchangeHTTP(c net.Conn, queries [][]byte, see func([]byte)) error {
	client := http.Client{Transport: &http.Transport{
		DialTLSContext:    func(context.Context, string, string) (net.Conn, error) { return c, nil },
		ForceAttemptHTTP2: true,
	}}
	post := func(query []byte) error {
		resp, err := client.Post("https://"+serverName+"/dns-query", "application/dns-message", bytes.NewReader(query))
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		response, err := io.ReadAll(resp.Body)
		see(response)
		return err
	}
	if err := post(queries[0]); err != nil { // the others then share its connection
		return err
	}
	var requests errgroup.Group
	requests.SetLimit(p.window)
	for _, query := range queries[1:] {
		requests.Go(func() error { return post(query) })
	}
	return requests.Wait()
}
