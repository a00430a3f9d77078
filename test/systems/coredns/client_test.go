package coredns

import (
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/plugintest"
)

// query is what a client sends: "NAME TYPE", and then any of tcp, edns, do, subnet, norec, chaos, other (a client in another
// subnet), ipv6 and serial=N (of IXFR).
type query string

func (q query) has(option string) bool { return strings.Contains(string(q)+" ", " "+option+" ") }

func (q query) message() *wire.Msg {
	words := strings.Fields(string(q))
	m := new(wire.Msg).SetQuestion(wire.Fqdn(words[0]), wire.StringToType[words[1]])
	m.RecursionDesired = !q.has("norec")
	if q.has("chaos") {
		m.Question[0].Qclass = wire.ClassCHAOS
	}
	if q.has("edns") || q.has("do") {
		m.SetEdns0(1232, q.has("do"))
	}
	if q.has("subnet") {
		subnet := &wire.EDNS0_SUBNET{Code: wire.EDNS0SUBNET, Family: 1, SourceNetmask: 24, Address: net.IPv4(203, 0, 113, 0)}
		m.SetEdns0(1232, false).IsEdns0().Option = []wire.EDNS0{subnet}
	}
	if _, serial, ok := strings.Cut(string(q), "serial="); ok {
		m.Ns = []wire.RR{plugintest.RR(m.Question[0].Name + " SOA . . " + serial + " 0 0 0 0")}
	}
	return m
}

// outcome is what a query causes.
type outcome struct {
	*wire.Msg               // of a zone transfer, with the records of all messages
	upstream  []string      // the queries that upstreams got
	age       time.Duration // of the server, and so at most that of a cached response
}

const timeout = 20 * time.Second

func (q query) send() (*wire.Msg, error) {
	from, to := clientAddr, serverAddr
	if q.has("other") {
		from = otherClient
	} else if q.has("ipv6") {
		from, to = client6, serverAddr6
	}
	local := netip.AddrPortFrom(netip.MustParseAddr(from), 0)
	c := &wire.Client{Dialer: &net.Dialer{LocalAddr: net.UDPAddrFromAddrPort(local)}, UDPSize: wire.MaxMsgSize}
	if q.has("tcp") {
		c.Net, c.Dialer.LocalAddr = "tcp", net.TCPAddrFromAddrPort(local)
	}
	conn, err := c.Dial(net.JoinHostPort(to, "53"))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if tcp, ok := conn.Conn.(*net.TCPConn); ok {
		// On a fast machine, connections in TIME_WAIT would take all local ports.
		if err := tcp.SetLinger(0); err != nil {
			return nil, err
		}
	}
	if err := conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return nil, err
	}
	m := q.message()
	if err := conn.WriteMsg(m); err != nil {
		return nil, err
	}
	r, err := conn.ReadMsg()
	for err == nil && continues(m, r) {
		var more *wire.Msg
		if more, err = conn.ReadMsg(); err == nil {
			r.Answer = append(r.Answer, more.Answer...)
		}
	}
	return r, err
}

// continues reports whether a zone transfer has begun and not ended.
func continues(q, r *wire.Msg) bool {
	qtype, n := q.Question[0].Qtype, len(r.Answer)
	if qtype != wire.TypeAXFR && qtype != wire.TypeIXFR || n == 0 || r.Answer[0].Header().Rrtype != wire.TypeSOA {
		return false
	}
	return r.Answer[n-1].Header().Rrtype != wire.TypeSOA || n == 1 && qtype == wire.TypeAXFR
}

type starter func(*testing.T, string) (stop func(), err error)

// run starts a server with a Corefile, and sends it queries one by one. The error is the refusal of the Corefile.
func (b *bench) run(t *testing.T, start starter, text string, queries []query) ([]outcome, error) {
	t.Helper()
	stop, err := start(t, text)
	if err != nil {
		return nil, err
	}
	defer stop()
	b.take()

	began := time.Now()
	var all []outcome
	for _, q := range queries {
		r, err := q.send()
		if err != nil {
			t.Fatalf("%s: %v\n%s", q, err, text)
		}
		all = append(all, outcome{Msg: r, upstream: b.take(), age: time.Since(began)})
	}
	return all, nil
}
