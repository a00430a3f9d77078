package ingress

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"

	"golang.org/x/net/http/httpguts"

	"nodenet/ingress/http1"
)

// upgradeOf returns the protocols to which a message wants to switch its connection; empty: none.
func upgradeOf(h http.Header) string {
	if !httpguts.HeaderValuesContainsToken(h["Connection"], "Upgrade") {
		return ""
	}
	return strings.Join(h["Upgrade"], ", ")
}

// upgrade joins the client with a backend that has switched to another protocol, such as WebSocket.
func (x *exchange) upgrade(w http.ResponseWriter, r *http.Request, answer *http.Response) {
	backend, ok := answer.Body.(net.Conn)
	protocol := answer.Header.Get("Upgrade")
	if !ok || protocol == "" || !httpguts.HeaderValuesContainsToken(x.out.Header["Upgrade"], protocol) {
		x.fail(w, r, fmt.Errorf("the backend switches to the protocol %q, which the client has not offered", protocol))
		return
	}
	client, buffers, err := http.NewResponseController(w).Hijack()
	if err != nil { // net/http has given the connection up, and a client can provoke that
		x.status = statusClientGone
		connOf(r).Close()
		return
	}
	defer client.Close()
	x.answer(answer)
	addAll(answer.Header, w.Header())
	x.call.AnswerSpelling.Apply(answer.Header)
	fmt.Fprintf(buffers, "HTTP/1.1 101 %s\r\n", http.StatusText(answer.StatusCode))
	_ = answer.Header.Write(buffers)
	_, _ = buffers.WriteString("\r\n")
	if buffers.Flush() != nil {
		return
	}
	ahead, _ := buffers.Peek(buffers.Reader.Buffered())
	join(&frugal{client, bytes.Clone(ahead)}, &frugal{Conn: backend})
}

// frugal is a connection from which io.Copy copies with little memory. Thousands of WebSockets wait for data
// most of the time, and should not hold a large buffer for each direction meanwhile.
type frugal struct {
	net.Conn
	ahead []byte // has been read from it
}

// WriteTo implements io.WriterTo.
func (f *frugal) WriteTo(w io.Writer) (int64, error) {
	if len(f.ahead) > 0 {
		if _, err := w.Write(f.ahead); err != nil {
			return 0, err
		}
	}
	return pass(w, f.Conn)
}

// CloseWrite ends the stream to the other side.
func (f *frugal) CloseWrite() error { return http1.CloseWrite(f.Conn) }

// waitBuffer holds most messages.
const waitBuffer = 2 << 10

// pass copies until the end. It has a large buffer only while there is much to copy.
func pass(to io.Writer, from io.Reader) (n int64, err error) {
	small := make([]byte, waitBuffer)
	for err == nil {
		var k int
		if k, err = once(to, from, small); k == len(small) && err == nil {
			n += int64(k)
			large := http1.Buffers.Get().(*http1.Buffer)
			for k = len(large); k == len(large) && err == nil; n += int64(k) {
				k, err = once(to, from, large[:])
			}
			http1.Buffers.Put(large)
			continue
		}
		n += int64(k)
	}
	if err == io.EOF {
		err = nil
	}
	return n, err
}

func once(to io.Writer, from io.Reader, b []byte) (int, error) {
	n, err := from.Read(b)
	if n > 0 {
		if _, werr := to.Write(b[:n]); werr != nil {
			return n, werr
		}
	}
	return n, err
}
