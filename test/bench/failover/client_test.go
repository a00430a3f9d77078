package failover

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"nodenet/test/harness/scenario"
)

const (
	dnsPort        = 53
	requestEvery   = 25 * time.Millisecond
	requestTimeout = 900 * time.Millisecond // before TCP repeats a SYN
	// observed is how long requests go on: until gossip has withdrawn the node, so that a relapse shows.
	observed      = 8 * time.Second
	longestOutage = 20 * time.Second
)

// target is a port of a floating IP.
type target struct {
	kind string
	at   netip.AddrPort
}

func (t target) String() string {
	switch {
	case t.kind == peer:
		return peer
	case t.at.Addr().Is4():
		return t.kind + ", IPv4"
	}
	return t.kind + ", IPv6"
}

// request sends one DNS query, or one HTTP request on a new connection.
func (t target) request(from *scenario.Workload) error {
	network := "tcp"
	if t.at.Port() == dnsPort {
		network = "udp"
	}
	deadline := time.Now().Add(requestTimeout)
	var c net.Conn
	err := from.Do(func() (err error) {
		c, err = (&net.Dialer{Deadline: deadline}).Dial(network, t.at.String())
		return err
	})
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	if err := c.SetDeadline(deadline); err != nil {
		return err
	}
	if network == "udp" {
		return query(&dns.Conn{Conn: c})
	}
	if _, err := io.WriteString(c, "GET / HTTP/1.0\r\nHost: web.example\r\n\r\n"); err != nil {
		return err
	}
	response, err := io.ReadAll(c)
	if !strings.Contains(string(response), " saw ") {
		return errors.Join(err, fmt.Errorf("response %q", response))
	}
	return nil
}

func query(c *dns.Conn) error {
	if err := c.WriteMsg(new(dns.Msg).SetQuestion("web.default.svc.cluster.local.", dns.TypeA)); err != nil {
		return err
	}
	response, err := c.ReadMsg()
	if err == nil && len(response.Answer) == 0 {
		return fmt.Errorf("response without an address: %s", dns.RcodeToString[response.Rcode])
	}
	return err
}

// outage has times since a power cut.
type outage struct {
	firstResponse time.Duration // zero: there was none
	lastFailure   time.Duration // when the last request began that failed
}

// measure starts a request at each interval, without waiting for earlier ones.
func (t target) measure(from *scenario.Workload, cut time.Time) outage {
	var mu sync.Mutex
	var wg sync.WaitGroup
	var o outage
	goesOn := func() bool {
		mu.Lock()
		defer mu.Unlock()
		return time.Since(cut) < observed || o.firstResponse == 0 && time.Since(cut) < longestOutage
	}
	for goesOn() {
		wg.Go(func() {
			began := time.Since(cut)
			err := t.request(from)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				o.lastFailure = max(o.lastFailure, began)
			} else if o.firstResponse == 0 {
				o.firstResponse = time.Since(cut)
			}
		})
		time.Sleep(requestEvery)
	}
	wg.Wait()
	return o
}
