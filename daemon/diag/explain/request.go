package explain

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"nodenet/api"
)

// Any member may ask for a request. So it is a GET without credentials, it stays with the URL's host, and no step
// quotes a body, or the path and query of a redirect.

const (
	stepRequest  = "request"
	requestLimit = 10 * time.Second
	maxRedirects = 10
	maxBody      = 256 << 10 // bytes of a response that are read
)

var errRedirectLoop = errors.New("redirect loop")

// portOf returns the port of a URL; 0: it is not valid.
func portOf(u *url.URL) uint16 {
	defaults := map[string]string{"http": "80", "https": "443", "socks5": "1080", "socks5h": "1080"}
	port, err := strconv.ParseUint(cmp.Or(u.Port(), defaults[u.Scheme]), 10, 16)
	if err != nil {
		return 0
	}
	return uint16(port)
}

// response is the outcome of a request.
type response struct {
	url    *url.URL // the last one that was requested
	status int      // 0: none came
	err    error
	roots  []string // the files with the client's CAs
}

// get requests the URL from the client's place. Connections for the inquiry's port go to target, others to front.
func (in *inquiry) get(ctx context.Context, front netip.Addr, target netip.AddrPort) response {
	ctx, cancel := patiently(ctx, requestLimit)
	defer cancel()
	pool, files := in.client.settings.roots()
	r := response{url: in.url, roots: files}
	jar, _ := cookiejar.New(nil) // it has no errors
	c := http.Client{Jar: jar, Transport: &http.Transport{
		Proxy: http.ProxyURL(in.proxy), TLSClientConfig: &tls.Config{RootCAs: pool}, TLSHandshakeTimeout: 2 * requestLimit,
		ForceAttemptHTTP2: true, DisableKeepAlives: true, MaxResponseHeaderBytes: maxBody,
		DialContext: func(_ context.Context, _, address string) (net.Conn, error) {
			if port := portOf(&url.URL{Host: address}); port != in.Port {
				return in.place.dial(ctx, "tcp", 0, netip.AddrPortFrom(front, port))
			}
			return in.place.dial(ctx, "tcp", 0, target)
		},
		OnProxyConnectResponse: func(_ context.Context, _ *url.URL, _ *http.Request, resp *http.Response) error {
			if resp.StatusCode != http.StatusOK {
				return proxyRefusal(resp.StatusCode)
			}
			return nil
		},
	}, CheckRedirect: func(next *http.Request, via []*http.Request) error {
		switch {
		case next.URL.Hostname() != in.url.Hostname() || (in.client.settings.proxy(next.URL) == nil) != (in.proxy == nil):
			return http.ErrUseLastResponse
		case len(via) > maxRedirects:
			return errRedirectLoop
		}
		r.url = next.URL
		return nil
	}}
	req := &http.Request{URL: in.url, Header: http.Header{"User-Agent": {"nodenet-explain"}, "Accept": {"*/*"}}}
	resp, err := c.Do(req.WithContext(ctx))
	if status, refused := errors.AsType[proxyRefusal](err); refused {
		r.status = int(status)
	} else if err != nil {
		r.err = errors.Unwrap(err) // without the URL
	} else {
		defer resp.Body.Close()
		r.status = resp.StatusCode
		n, err := io.Copy(io.Discard, io.LimitReader(resp.Body, maxBody))
		if r.err = err; isSilence(err) && n > 0 && resp.ContentLength < 0 {
			r.err = errStream
		}
	}
	return r
}

var errStream = errors.New("the body does not end, and may be a stream")

// proxyRefusal is the status of a failed CONNECT.
type proxyRefusal int

func (p proxyRefusal) Error() string { return http.StatusText(int(p)) }

// step judges the response of a server.
func (r response) step(server string) api.Check {
	const otherProtocol = "the port is that of another protocol"
	const lostOnPath = "the server hangs or fails, or packets with data are lost: read its log, or use `nodectl capture`"
	got := fmt.Sprintf("%s responds to GET with %d %s", server, r.status, http.StatusText(r.status))
	invalid, _ := errors.AsType[*tls.CertificateVerificationError](r.err)
	switch {
	case invalid != nil && errors.As(r.err, new(x509.UnknownAuthorityError)):
		return fail("certificate", "add that CA to the client (`nodectl ingress ca` prints the cluster's), or let the "+
			"server send its whole chain", "the client does not trust the CA %.100q; its CA files: %s",
			invalid.UnverifiedCertificates[0].Issuer.CommonName, cmp.Or(some(r.roots), "none"))
	case invalid != nil:
		return fail("certificate", "give the server a valid certificate for this name", "%.300q", invalid.Err)
	case errors.Is(r.err, http.ErrSchemeMismatch):
		return fail("tls", "use http://, or the server's port for HTTPS", "%s does not speak TLS", server)
	case errors.As(r.err, new(tls.RecordHeaderError)):
		return guessing(fail("tls", "", "%s does not speak TLS", server), otherProtocol)
	case errors.Is(r.err, errRedirectLoop):
		return guessing(fail(stepRequest, "", "redirect loop: %s redirects more than %d times", server, maxRedirects),
			"the application does not trust X-Forwarded-Proto, or has a wrong base URL")
	case errors.Is(r.err, errStream):
		return warn(stepRequest, "", "%s, and %v", got, r.err)
	case r.err != nil && r.status != 0:
		return guessing(fail(stepRequest, "", "%s, and the body is incomplete", got), lostOnPath)
	case isSilence(r.err) || errors.As(r.err, new(*net.OpError)):
		return guessing(fail(stepRequest, "", "no response from %s for %s://%s: %s", server, r.url.Scheme, r.url.Host,
			reason(r.err)), lostOnPath)
	case r.err != nil: // its text may quote the server
		return guessing(fail(stepRequest, "", "%s sends no valid HTTP response", server), otherProtocol+
			", or the server fails: read its log")
	case r.status == http.StatusUnauthorized || r.status == http.StatusProxyAuthRequired:
		return warn(stepRequest, "", "%s, and no credentials are tried", got)
	case r.status >= http.StatusBadRequest:
		return fail(stepRequest, "read the server's log", "%s", got)
	case r.status >= http.StatusMultipleChoices:
		return warn(stepRequest, "", "%s, and a redirect to another host or proxy is not followed", got)
	}
	return ok(stepRequest, "%s", got)
}

// request gets the URL from each server behind the destination, until one fails.
func (in *inquiry) request(ctx context.Context, d destination) {
	var step api.Check
	for _, to := range slices.Backward(d.direct()) { // backends first, so that the failing one is named
		var r response
		r, step = in.getOften(ctx, d, to)
		if step.Status == api.CheckOK {
			continue
		}
		if failed(step) && step.Name == stepRequest && in.proxy == nil {
			if in.isIngress(d) {
				in.add(in.behindIngress(ctx, to.Addr(), r)...)
			} else if r.url.Scheme == "http" && in.place.speaksTLS(ctx, to, in.Host) {
				in.add(fail("tls", "use https://", "%s expects TLS", to))
			}
		}
		break
	}
	if step.Status == api.CheckWarn {
		in.qualify(step)
		return
	}
	in.add(step)
	in.proven = step.Detail
}

// getOften repeats the request if a node port or the ingress chooses among backends. It returns the first response
// that is not in order, or else the last one.
func (in *inquiry) getOften(ctx context.Context, d destination, to netip.AddrPort) (r response, step api.Check) {
	times := 1
	if in.hidesBackends(ctx, d) {
		times = connections
	}
	tried := 0
	succeeded := 0
	for began := time.Now(); tried < times && time.Since(began) < requestLimit; tried++ {
		next := in.get(ctx, d.front.Addr(), to)
		if succeeded > 0 && next.status == http.StatusTooManyRequests { // caused by the repetition
			break
		}
		judged := next.step(to.String())
		if tried == succeeded {
			r = next
			step = judged
		}
		if judged.Status == api.CheckOK {
			succeeded++
		}
	}
	if tried > 1 && succeeded > 0 {
		step.Detail += fmt.Sprintf(" (%d of %d requests succeed)", succeeded, tried)
	}
	return r, step
}

// hidesBackends reports whether requests to a destination go to several backends that the client cannot address.
func (in *inquiry) hidesBackends(ctx context.Context, d destination) bool {
	if in.proxy != nil || !in.isIngress(d) {
		return d.entry != nil && len(d.targets) > 1
	}
	tr, err := in.WebTrace(ctx, url.Values{"url": {in.url.String()}})
	return err != nil || len(tr.Backends) > 1
}

// speaksTLS reports whether a server presents a certificate. The handshake ends there.
func (p place) speaksTLS(ctx context.Context, to netip.AddrPort, name string) bool {
	ctx, cancel := patiently(ctx, tracedLimit)
	defer cancel()
	c, err := p.dial(ctx, "tcp", 0, to)
	if err != nil {
		return false
	}
	defer c.Close()
	err = tls.Client(c, &tls.Config{ServerName: name, RootCAs: x509.NewCertPool()}).HandshakeContext(ctx)
	return errors.As(err, new(*tls.CertificateVerificationError))
}

// isInternal reports whether a host is in the cluster, where a proxy outside cannot reach it.
func (in *inquiry) isInternal(host string) bool {
	service, a, _ := find(in.v, host) // an error leaves both empty
	return service != "" || in.v.WorkloadAt(a) != nil || !strings.ContainsAny(host, ".:") || in.isClusterName(in.v, host)
}

// checkProxy turns the inquiry to the client's proxy, if it has one for the URL.
func (in *inquiry) checkProxy() {
	u := in.url
	if u == nil {
		scheme := map[uint16]string{80: "http", 8080: "http", 443: "https", 8443: "https"}[in.Port]
		u = &url.URL{Scheme: scheme, Host: net.JoinHostPort(in.Host, strconv.Itoa(int(in.Port)))}
	}
	proxy := in.client.settings.proxy(u)
	if proxy == nil || in.Protocol != "tcp" {
		return
	}
	step := warn("proxy", "add "+in.Host+" to no_proxy in the client, unless the proxy should get these requests",
		"%s_proxy of the client sends requests for %s to %s", u.Scheme, in.Host, proxy.Host)
	if in.url == nil {
		in.qualify(step)
		return
	}
	in.add(step)
	in.proxy, in.Host, in.Port = proxy, proxy.Hostname(), portOf(proxy)
}
