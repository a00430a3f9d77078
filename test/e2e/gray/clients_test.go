package gray

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"

	"nodenet/internal/base/netns"
)

const (
	// interval is the time between two requests of a client, whether the first has a response or not.
	interval = 200 * time.Millisecond
	// timeout ends a request before TCP repeats a SYN, which would hide a loss.
	timeout = 900 * time.Millisecond

	// shortRun and longRun count the requests of each client. longRun outlasts a period of the flapping link.
	shortRun = 10
	longRun  = 50
)

// client repeats one request, each time from a new socket.
type client struct {
	name    string
	netns   string
	request func() error // runs in netns
	due     chan struct{}

	mu      sync.Mutex
	results []*result // in the order of sending
}

type result struct {
	sent time.Time
	done bool
	err  error
}

// since returns the results from a time on, up to the first request that still waits.
func (c *client) since(begin time.Time) (results []result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.results {
		if r.sent.Before(begin) {
			continue
		}
		if !r.done {
			break
		}
		results = append(results, *r)
	}
	return results
}

// send makes one request, and notes its result.
func (c *client) send() {
	r := &result{}
	c.mu.Lock()
	r.sent = time.Now()
	c.results = append(c.results, r)
	c.mu.Unlock()

	err := c.request()

	c.mu.Lock()
	defer c.mu.Unlock()
	r.done = true
	r.err = err
}

// work sends requests when they are due. It keeps its thread, because a new one for each request costs more than that.
func (c *client) work() error {
	return netns.In(c.netns, func() error {
		for range c.due {
			c.send()
		}
		return nil
	})
}

func lost(results []result) []result {
	return slices.DeleteFunc(slices.Clone(results), func(r result) bool { return r.err == nil })
}

// load is all clients of a cluster.
type load struct {
	*cluster
	clients []*client
	rate    float64 // requests a second that are meant for the backends
}

// startClients sends requests until the test ends. VIPs have a client on each node. Those of the floating IP and the
// ingress are behind the router, and that of DNS is on the LAN.
func (c *cluster) startClients(r row) *load {
	l := &load{cluster: c}
	host := "web.example.com"
	if r.unchecked {
		host = "unchecked.example.com"
	}
	outside := c.netns("outside")
	pc := c.addHost("pc", 2)
	for i, version := range []string{"IPv4", "IPv6"} {
		add := func(name, ns string, request func() error) {
			name += " " + version
			l.clients = append(l.clients, &client{name: name, netns: ns, request: request, due: make(chan struct{})})
		}
		for node := 1; node <= size; node++ {
			if node != 1 || !r.localLoss {
				add(fmt.Sprint("VIP on node", node), c.netns(fmt.Sprint("client", node)), get(vip[i], host))
			}
		}
		add("floating IP", outside, get(c.service[i], host))
		add("ingress", outside, get(c.ingress[i], host))
		add("dns_address", pc, resolve(c.dns[i]))
	}
	l.rate = float64(len(l.clients)-len(c.dns)) / interval.Seconds()
	if *figures > 0 { // it passes only one bridge, so its losses show a stall of the machine
		control := &client{name: "control", netns: c.netns("client2"), request: get(c.backends[1].Addr, host),
			due: make(chan struct{})}
		l.clients = append(l.clients, control)
	}
	var running errgroup.Group
	c.T().Cleanup(func() { c.must(running.Wait()) })
	for i, client := range l.clients {
		for range timeout/interval + 2 {
			running.Go(client.work)
		}
		running.Go(func() error {
			time.Sleep(interval * time.Duration(i) / time.Duration(len(l.clients))) // no bursts
			client.pace(c.T().Context())
			return nil
		})
	}
	return l
}

// pace makes a request due in each interval, until ctx ends.
func (c *client) pace(ctx context.Context) {
	defer close(c.due)
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for range ticker.C {
		select {
		case c.due <- struct{}{}:
		case <-ctx.Done():
			return
		}
	}
}

// dial returns a connection that ends after the timeout.
func dial(network string, to netip.AddrPort) (net.Conn, error) {
	dialer := net.Dialer{Deadline: time.Now().Add(timeout)}
	conn, err := dialer.Dial(network, to.String())
	if err != nil {
		return nil, err
	}
	if err := conn.SetDeadline(dialer.Deadline); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// get wants the response of a backend.
func get(addr netip.Addr, host string) func() error {
	return func() error {
		conn, err := dial("tcp", netip.AddrPortFrom(addr, 80))
		if err != nil {
			return err
		}
		defer conn.Close()
		if _, err := fmt.Fprintf(conn, "GET / HTTP/1.0\r\nHost: %s\r\n\r\n", host); err != nil {
			return err
		}
		response, err := io.ReadAll(conn)
		if strings.Contains(string(response), " saw ") {
			return nil
		}
		status, _, _ := strings.Cut(string(response), "\r")
		return errors.Join(err, fmt.Errorf("response %q", status))
	}
}

var queries atomic.Int64

// resolve asks for a new name each time, so that the response must come from the upstream behind the router.
func resolve(server netip.Addr) func() error {
	return func() error {
		conn, err := dial("udp", netip.AddrPortFrom(server, 53))
		if err != nil {
			return err
		}
		defer conn.Close()
		exchange := dns.Conn{Conn: conn}
		name := fmt.Sprintf("n%d.example.com.", queries.Add(1))
		if err := exchange.WriteMsg(new(dns.Msg).SetQuestion(name, dns.TypeA)); err != nil {
			return err
		}
		response, err := exchange.ReadMsg()
		if err == nil && response.Rcode != dns.RcodeNameError {
			err = fmt.Errorf("response %s", dns.RcodeToString[response.Rcode])
		}
		return err
	}
}

// awaitCleanRun waits until the last requests of all clients have succeeded.
func (l *load) awaitCleanRun(when string, begin time.Time, length int) {
	l.T().Helper()
	l.Eventually("no loss "+when, *patience, func() (err error) {
		for _, c := range l.clients {
			all := c.since(begin)
			last := all[max(0, len(all)-length):]
			if failed := lost(last); len(failed) > 0 {
				err = errors.Join(err, fmt.Errorf("%s lost %d of its last %d requests: %w",
					c.name, len(failed), len(last), failed[len(failed)-1].err))
			} else if len(last) < length {
				err = errors.Join(err, fmt.Errorf("%s has sent only %d requests", c.name, len(last)))
			}
		}
		return err
	})
	l.T().Logf("%s: %d requests lost, and a run without a loss after %.0f s",
		when, l.lostSince(begin), time.Since(begin).Seconds())
}

func (l *load) lostSince(begin time.Time) (count int) {
	for _, c := range l.clients {
		count += len(lost(c.since(begin)))
	}
	return count
}
