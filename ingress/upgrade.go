package ingress

import (
	"bufio"
	"io"
	"net"
	"net/http"

	"nodenet/ingress/http1"
)

// upgrader answers a request that may become a WebSocket. Thousands of them wait for data
// most of the time, and should not hold a large buffer for each direction meanwhile.
type upgrader struct {
	http.ResponseWriter
	request *http.Request
}

// Unwrap is for http.ResponseController.
func (u upgrader) Unwrap() http.ResponseWriter { return u.ResponseWriter }

// Hijack implements http.Hijacker.
func (u upgrader) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	c, b, err := http.NewResponseController(u.ResponseWriter).Hijack()
	if err != nil && u.request.ProtoMajor == 1 { // net/http has given the connection up, and a client can provoke that
		connOf(u.request).Close()
	}
	return frugal{c}, b, err
}

// frugal is a connection from and to which io.Copy copies with little memory.
type frugal struct{ net.Conn }

// WriteTo implements io.WriterTo.
func (f frugal) WriteTo(w io.Writer) (int64, error) { return pass(w, f.Conn) }

// ReadFrom implements io.ReaderFrom.
func (f frugal) ReadFrom(r io.Reader) (int64, error) { return pass(f.Conn, r) }

// CloseWrite ends the stream to the client.
func (f frugal) CloseWrite() error { return http1.CloseWrite(f.Conn) }

// waitBuffer holds most messages.
const waitBuffer = 2 << 10

// pass copies until the end. It has a large buffer only while there is much to copy.
func pass(to io.Writer, from io.Reader) (n int64, err error) {
	small := make([]byte, waitBuffer)
	for err == nil {
		var k int
		if k, err = once(to, from, small); k == len(small) && err == nil {
			n += int64(k)
			large := buffers{}.Get()
			for k = len(large); k == len(large) && err == nil; n += int64(k) {
				k, err = once(to, from, large)
			}
			buffers{}.Put(large)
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
