package ingress

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"nodenet/ingress/http1"
)

// forward takes a request to a backend, and the answer to the client. Each part goes on as soon as it has arrived.
func (x *exchange) forward(w http.ResponseWriter, r *http.Request) {
	if x.ofDevice() && connOf(r) != nil {
		defer x.whileGranted(connOf(r).Conn)()
	}
	x.client, x.in = w, r
	out := x.outgoing(r)
	answer, err := x.RoundTrip(out)
	if x.gate.close(); err != nil {
		x.fail(w, r, err)
		return
	}
	defer answer.Body.Close()
	if answer.StatusCode == http.StatusSwitchingProtocols {
		x.upgrade(w, r, answer)
		return
	}
	dropHops(answer.Header)
	x.answer(answer)
	header := w.Header()
	addAll(header, answer.Header)
	if len(answer.Trailer) > 0 {
		header["Trailer"] = []string{strings.Join(slices.Sorted(maps.Keys(answer.Trailer)), ", ")}
	}
	if header["Content-Type"] == nil {
		header["Content-Type"] = nil // net/http would guess one, and could turn an upload into a web page
	}
	x.writeHeader(answer.StatusCode)
	if err := x.copyBody(answer); err != nil {
		if !errors.Is(err, errClientGone) && r.Context().Err() == nil && x.body.fault() == nil {
			x.failed(fmt.Errorf("the response broke off: %w", err))
		}
		x.Flush()
		panic(http.ErrAbortHandler) // the client learns that there should be more
	}
	if len(answer.Trailer) > 0 {
		x.Flush() // without a length, so that there can be trailers
		for name, v := range answer.Trailer {
			header[http.TrailerPrefix+name] = v
		}
	}
}

// outgoing returns the request that the backend gets.
func (x *exchange) outgoing(r *http.Request) *http.Request {
	x.out, x.url = *r, *r.URL
	out := &x.out
	out.URL, out.Body, out.Close = &x.url, nil, false
	if x.route.Log { // it shows what the client has sent
		out.Header = r.Header.Clone()
	}
	trailers, upgrade := httpguts.HeaderValuesContainsToken(r.Header["Te"], "trailers"), upgradeOf(r.Header)
	dropHops(out.Header)
	if trailers {
		out.Header["Te"] = []string{"trailers"}
	}
	if upgrade != "" && r.ProtoAtLeast(1, 1) {
		out.Header["Connection"], out.Header["Upgrade"] = []string{"Upgrade"}, []string{upgrade}
	}
	if r.ContentLength != 0 {
		x.body = &upload{ReadCloser: x.expect(r, out)}
		out.Body = x.body
		if c := connOf(r); c != nil && r.ProtoMajor == 1 {
			c.uploads = true
		}
	}
	x.rewrite(r, out)
	return out
}

// errClientGone is why an answer could not be written.
var errClientGone = errors.New("the client stopped reading")

func (x *exchange) copyBody(answer *http.Response) error {
	b := http1.Buffers.Get().(*http1.Buffer)
	defer http1.Buffers.Put(b)
	// The pool flushes by itself. An answer in gRPC that has only headers must end with them.
	flush := answer.ProtoMajor > 1 && answer.ContentLength != 0
	for {
		if flush {
			if err := x.Flush(); err != nil {
				return err
			}
		}
		n, err := answer.Body.Read(b[:])
		if n > 0 {
			if _, err := x.client.Write(b[:n]); err != nil {
				return errClientGone
			}
			x.sent += int64(n)
		}
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// Flush implements http1.Client.
func (x *exchange) Flush() error {
	if http.NewResponseController(x.client).Flush() != nil {
		return errClientGone
	}
	return nil
}

// Interim implements http1.Client.
func (x *exchange) Interim(answer *http.Response) {
	if answer.StatusCode == http.StatusContinue && x.gate.open() || !x.in.ProtoAtLeast(1, 1) {
		return
	}
	header := x.client.Header()
	final := maps.Clone(header)
	clear(header)
	dropHops(answer.Header)
	maps.Copy(header, answer.Header)
	x.writeHeader(answer.StatusCode)
	clear(header)
	maps.Copy(header, final)
}

// writeHeader begins an answer of the backend. The names get their spelling last, in stallGuard.
func (x *exchange) writeHeader(status int) {
	if c := connOf(x.in); c != nil && x.in.ProtoMajor == 1 {
		c.answerSpelling = x.call.AnswerSpelling
	}
	x.client.WriteHeader(status)
}

func addAll(to, from http.Header) {
	for name, values := range from {
		if before := to[name]; before != nil {
			values = slices.Concat(before, values)
		}
		to[name] = values
	}
}

// hops are the headers that concern one connection alone, beside those that Connection lists (RFC 9110
// section 7.6.1).
var hops = []string{
	"Connection", "Proxy-Connection", "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization",
	"Te", "Trailer", "Transfer-Encoding", "Upgrade",
}

func dropHops(h http.Header) {
	for _, list := range h["Connection"] {
		for name := range strings.SplitSeq(list, ",") {
			if name = strings.TrimSpace(name); name != "keep-alive" { // its canonical form would be garbage
				h.Del(name)
			}
		}
	}
	for _, name := range hops {
		delete(h, name)
	}
}
