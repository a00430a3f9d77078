package traefik

import (
	"bufio"
	"cmp"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

var anyClient = netip.MustParseAddr("127.0.0.1")

// request is sent as it is written. net/http would correct its spelling.
type request struct {
	scheme, host, target string
	login                string // USER:PASSWORD
	from                 netip.Addr
	sni                  string // empty: the host's name
}

func parseRequest(t *testing.T, line string) request {
	words := strings.Fields(line)
	scheme, rest, _ := strings.Cut(words[0], "://")
	host, path, _ := strings.Cut(rest, "/")
	q := request{scheme: scheme, host: host, target: "/" + path, from: anyClient}
	for _, w := range words[1:] {
		switch key, value, _ := strings.Cut(w, "="); key {
		case "from":
			addr, err := netip.ParseAddr(value)
			must(t, err)
			q.from = addr
		case "sni":
			q.sni = value
		default:
			q.login = w
		}
	}
	return q
}

func (q request) url() string { return q.scheme + "://" + q.host + q.target }

func (q request) port() uint16 { return map[string]uint16{"http": 80, "https": 443}[q.scheme] }

// name returns the host in its usual spelling.
func (q request) name() string {
	name, _, _ := strings.Cut(q.host, ":")
	return strings.ToLower(strings.TrimSuffix(name, "."))
}

// response is that of a proxy.
type response struct {
	serial   string
	status   int // 0: there was none
	location string
	// text lacks what may differ: a proxy's own pages, and the status of a redirect.
	text string
}

const needsCertificate = "certificate required"

var errNeedsCertificate = errors.New(needsCertificate)

func (r response) is(statuses ...int) bool { return slices.Contains(statuses, r.status) }

// served reports whether the request has reached a backend.
func (r response) served() bool { return r.status/100 == 2 }

// rejected reports whether a login, an allowlist or a check of client certificates has ended the request.
func (r response) rejected() bool {
	return r.is(http.StatusUnauthorized, http.StatusForbidden) || strings.HasPrefix(r.location, loginPage) ||
		r.text == needsCertificate
}

// route is what the requests on one connection have in common.
type route struct {
	to   netip.AddrPort
	from netip.Addr
	sni  string // empty: without TLS
}

// dial resumes a session of TLS if it can, which saves a signature.
func dial(r route, sessions tls.ClientSessionCache) (net.Conn, error) {
	conn, err := net.DialTCP("tcp", net.TCPAddrFromAddrPort(netip.AddrPortFrom(r.from, 0)), net.TCPAddrFromAddrPort(r.to))
	if err != nil {
		return nil, err
	}
	_ = conn.SetLinger(0) // TIME_WAIT would use up the ports
	_ = conn.SetDeadline(time.Now().Add(2 * time.Minute))
	if r.sni == "" {
		return conn, nil
	}
	// In TLS 1.2 a missing certificate fails the handshake, and not the first read.
	secure := tls.Client(conn, &tls.Config{InsecureSkipVerify: true, ServerName: r.sni, MaxVersion: tls.VersionTLS12,
		ClientSessionCache:   sessions,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return nil, errNeedsCertificate }})
	if err := secure.Handshake(); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return secure, nil
}

type connection struct {
	net.Conn
	reader *bufio.Reader
}

// client keeps its connections until the test ends. It has no certificate, and follows no redirect.
type client struct {
	t        *testing.T
	open     map[route]connection
	sessions map[netip.AddrPort]tls.ClientSessionCache
}

func newClient(t *testing.T) *client {
	c := &client{t: t, open: map[route]connection{}, sessions: map[netip.AddrPort]tls.ClientSessionCache{}}
	t.Cleanup(func() {
		for _, conn := range c.open {
			_ = conn.Close()
		}
	})
	return c
}

// serialHeader finds a request in Traefik's access log.
const serialHeader = "X-Serial"

var serials atomic.Int64

func (c *client) ask(addr netip.Addr, port uint16, q request) response {
	r := route{to: netip.AddrPortFrom(addr, port), from: q.from}
	if q.scheme == "https" {
		r.sni = cmp.Or(q.sni, q.name())
	}
	conn, ok := c.open[r]
	if !ok {
		if c.sessions[r.to] == nil {
			c.sessions[r.to] = tls.NewLRUClientSessionCache(0)
		}
		opened, err := dial(r, c.sessions[r.to])
		if errors.Is(err, errNeedsCertificate) {
			return response{text: needsCertificate}
		} else if err != nil {
			return response{text: "no response"}
		}
		conn = connection{opened, bufio.NewReader(opened)}
		c.open[r] = conn
	}
	out := response{serial: strconv.FormatInt(serials.Add(1), 10)}
	head := fmt.Sprintf("GET %s HTTP/1.1\r\nHost: %s\r\n%s: %s\r\n", q.target, q.host, serialHeader, out.serial)
	if q.login != "" {
		head += "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(q.login)) + "\r\n"
	}
	_, err := io.WriteString(conn, head+"\r\n")
	must(c.t, err)
	resp, err := http.ReadResponse(conn.reader, nil)
	must(c.t, err)
	body, err := io.ReadAll(resp.Body)
	must(c.t, errors.Join(err, resp.Body.Close()))
	if resp.Close {
		_ = conn.Close()
		delete(c.open, r)
	}
	out.status = resp.StatusCode
	out.location = resp.Header.Get("Location")
	switch out.status / 100 {
	case 2:
		out.text = fmt.Sprintf("%s -> %s", body, headers(resp.Header, "Connection", "Content-Length", "Date", "Vary"))
	case 3:
		out.text = "redirect to " + out.location
	default:
		out.text = strconv.Itoa(out.status)
	}
	return out
}
