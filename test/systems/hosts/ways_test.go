package hosts

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"nodenet/internal/base/netns"
)

const (
	port      = 7000 // of every server, for TCP and UDP
	published = 8000 // on node1, to near
	nearPort  = 30001
	farPort   = 30002
	nearVIP   = "10.96.1.1"
	farVIP    = "10.96.1.2"
	resolver  = "10.96.0.10"
	outside   = "203.0.113.10"
	// external belongs to both services. Whichever node announces it has one backend near and one far.
	external = "192.168.1.201"

	nearRouted, farRouted = "198.18.0.1", "198.18.0.2"

	answerLimit = 2 * time.Second
)

// way is a cell of the table.
type way struct {
	name string
	try  func() error
}

func at[T any](addr T, port int) string { return net.JoinHostPort(fmt.Sprint(addr), fmt.Sprint(port)) }

// ways returns those that every set-up meets.
func (h *hosts) ways() (out []way) {
	both := func(name, from, to, server string) {
		out = append(out, tcp(name, from, to, server), udp(name, from, to, server))
	}
	client, world := h.client.Netns, h.netns("outside")
	both("workload to workload, near", client, at(h.near.Addr, port), "near")
	both("workload to workload, far", client, at(h.far.Addr, port), "far")
	both("workload to service, near", client, at(nearVIP, nearPort), "near")
	both("workload to service, far", client, at(farVIP, farPort), "far")
	both("workload to its own service", h.near.Netns, at(nearVIP, nearPort), "near")
	both("workload to outside", client, at(outside, port), "outside")
	for _, proto := range []string{"tcp", "udp"} {
		out = append(out, lookup("workload to DNS, near", proto, client), lookup("workload to DNS, far", proto, h.far.Netns))
	}
	both("outside to external address, node1's backend", world, at(external, nearPort), "near")
	both("outside to external address, node2's backend", world, at(external, farPort), "far")
	out = append(out, h.moving(nearRouted, "near"), h.moving(farRouted, "far"))
	for _, entry := range h.entries {
		both("outside to node port, near, at "+entry, world, at(entry, nearPort), "near")
		both("outside to node port, far, at "+entry, world, at(entry, farPort), "far")
		both("outside to published port at "+entry, world, at(entry, published), "near")
		out = append(out, tcp("outside to web entry, near, at "+entry, world, at(entry, 80), "near"),
			tcp("outside to web entry, far, at "+entry, world, at(entry, 80), "far"))
	}
	return out
}

// keeps adds ways that the other program opens or leaves open.
func (h *hosts) keeps(ways ...way) { h.others = append(h.others, ways...) }

// blocks adds a TCP port that the other program closes. A server must listen there.
func (h *hosts) blocks(name, from, to string) {
	h.keeps(way{name + " stays closed", func() error {
		c, err := dial(from, "tcp", to, answerLimit/4)
		if err != nil {
			return nil
		}
		return errors.Join(errors.New("it is open"), c.Close())
	}})
}

// check is a way that works if a script succeeds on a node.
func (h *hosts) check(name string, node int, script string) way {
	return way{name, func() error {
		_, err := h.try(node, script)
		return err
	}}
}

// try tries ways at the same time, and describes those that fail.
func try(ways []way) (failed []string) {
	errs := make([]error, len(ways))
	var wg sync.WaitGroup
	for i, w := range ways {
		wg.Go(func() { errs[i] = w.try() })
	}
	wg.Wait()
	for i, err := range errs {
		if err != nil {
			failed = append(failed, fmt.Sprintf("%s: %v", ways[i].name, err))
		}
	}
	return failed
}

// dial connects from a network namespace. The limit is for the whole conversation.
func dial(from, proto, to string, limit time.Duration) (c net.Conn, err error) {
	err = netns.In(from, func() error {
		c, err = net.DialTimeout(proto, to, limit)
		return err
	})
	if err != nil {
		return nil, err
	}
	return c, c.SetDeadline(time.Now().Add(limit))
}

func converse(name, from, proto, to string, talk func(net.Conn) error) way {
	return way{name + " (" + proto + ")", func() error {
		c, err := dial(from, proto, to, answerLimit)
		if err != nil {
			return err
		}
		return errors.Join(talk(c), c.Close())
	}}
}

// tcp is a web request with full-size packets in both directions, which the named server must answer.
func tcp(name, from, to, server string) way {
	return converse(name, from, "tcp", to, post(to, server))
}

// moving is tcp to a routed address. The router changes from node1 to node2 after the handshake.
func (h *hosts) moving(addr, server string) way {
	route := func(via string) error {
		_, err := h.Lab.Exec(h.t.Context(), "router", "ip", "route", "replace", addr, "via", via)
		return err
	}
	w := converse("outside to a moving address, "+server, h.netns("outside"), "tcp", at(addr, port), func(c net.Conn) error {
		return errors.Join(route("192.168.1.12"), post(addr, server)(c))
	})
	return way{w.name, func() error { return errors.Join(route("192.168.1.11"), w.try()) }}
}

func post(to, server string) func(net.Conn) error {
	return func(c net.Conn) error {
		payload := strings.Repeat("x", 16<<10)
		req, err := http.NewRequest(http.MethodPost, "http://"+to+"/"+server, strings.NewReader(payload))
		if err != nil {
			return err
		}
		if err := req.Write(c); err != nil {
			return err
		}
		resp, err := http.ReadResponse(bufio.NewReader(c), req)
		if err != nil {
			return err
		}
		got, err := io.ReadAll(resp.Body)
		if err == nil && string(got) != server+payload {
			err = fmt.Errorf("%s: %.60q", resp.Status, got)
		}
		return err
	}
}

// udp sends several datagrams from one socket: the later ones belong to a known connection, and take other rules.
// The socket is connected, so a reply from another address does not count.
func udp(name, from, to, server string) way {
	return converse(name, from, "udp", to, func(c net.Conn) error {
		buf := make([]byte, 4096)
		for i, size := range []int{20, 20, 1200, 3000, 20} { // one is in fragments
			payload := bytes.Repeat([]byte{byte('a' + i)}, size)
			if _, err := c.Write(payload); err != nil {
				return fmt.Errorf("datagram %d: %w", i+1, err)
			}
			n, err := c.Read(buf)
			if err != nil {
				return fmt.Errorf("datagram %d: %w", i+1, err)
			}
			if string(buf[:n]) != server+string(payload) {
				return fmt.Errorf("datagram %d: answered with %.20q", i+1, buf[:n])
			}
		}
		return nil
	})
}

// lookup asks for names of the cluster and of the outside, on one socket.
func lookup(name, proto, from string) way {
	return converse(name, from, proto, at(resolver, 53), func(c net.Conn) error {
		conn := &dns.Conn{Conn: c}
		for _, q := range [][2]string{
			{"to-near.default.svc.cluster.local.", nearVIP}, {"example.com.", outside},
			{"to-far.default.svc.cluster.local.", farVIP},
		} {
			if err := conn.WriteMsg(new(dns.Msg).SetQuestion(q[0], dns.TypeA)); err != nil {
				return err
			}
			m, err := conn.ReadMsg()
			if err != nil {
				return fmt.Errorf("%s: %w", q[0], err)
			}
			if len(m.Answer) != 1 || dns.Field(m.Answer[0], 1) != q[1] {
				return fmt.Errorf("%s: %s %v", q[0], dns.RcodeToString[m.Rcode], m.Answer)
			}
		}
		return nil
	})
}

// serve answers tcp and udp in a network namespace, with a name and what was sent, until the test ends.
func (h *hosts) serve(where, name string, port int) {
	h.t.Helper()
	var l net.Listener
	var pc net.PacketConn
	h.must(netns.In(where, func() (err error) {
		if l, err = net.Listen("tcp4", at("", port)); err == nil {
			pc, err = net.ListenPacket("udp4", at("", port))
		}
		return err
	}))
	web := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // the client notices what is missing
		_, _ = w.Write(append([]byte(name), body...))
	})}
	h.t.Cleanup(func() { _, _ = web.Close(), pc.Close() })
	go func() { _ = web.Serve(l) }()
	go func() {
		for buf := make([]byte, 4096); ; {
			n, from, err := pc.ReadFrom(buf)
			if err != nil {
				return
			}
			_, _ = pc.WriteTo(append([]byte(name), buf[:n]...), from)
		}
	}()
}
