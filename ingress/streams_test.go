package ingress

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// TestBlockedStreams: a client that takes no answers keeps only as many requests in memory as it has places. They
// are free again when it leaves.
func TestBlockedStreams(t *testing.T) {
	for _, tc := range []struct{ header, want int }{{0, 1 + 10}, {3 * placeBytes, 2}} {
		synctest.Test(t, func(t *testing.T) {
			s := New(Options{})
			s.streams = newStreams(20)
			ln := make(pipes)
			defer s.serve(ln, false).Close()
			defer close(ln)
			c := ln.dial()
			defer c.Close()
			answered := make(chan bool, 100)
			go func() {
				for frames := http2.NewFramer(nil, c); ; {
					f, err := frames.ReadFrame()
					if err != nil {
						return
					}
					if _, ok := f.(*http2.HeadersFrame); ok {
						answered <- true
					}
				}
			}()
			flood(c, cap(answered), tc.header)
			if synctest.Wait(); len(answered) != tc.want {
				t.Errorf("headers of %d bytes: %d answers wait for the client, want %d", tc.header, len(answered), tc.want)
			}
			c.Close()
			if synctest.Wait(); s.streams.left != 20 || len(s.streams.taken)+len(s.streams.hasOne) > 0 {
				t.Errorf("after the client has left: %+v", s.streams)
			}
		})
	}
}

// flood sends requests with some bytes of headers, and lets no answer have a body.
func flood(c net.Conn, requests, header int) {
	io.WriteString(c, http2.ClientPreface)
	frames := http2.NewFramer(c, nil)
	frames.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize})
	var block bytes.Buffer
	fields := hpack.NewEncoder(&block)
	for i := range requests {
		block.Reset()
		for _, f := range [][2]string{{":method", "GET"}, {":scheme", "http"}, {":authority", "x"}, {":path", "/"}} {
			fields.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
		}
		for range header / 2048 {
			fields.WriteField(hpack.HeaderField{Name: "cookie", Value: strings.Repeat("x", 2048)})
		}
		frames.WriteHeaders(http2.HeadersFrameParam{StreamID: uint32(2*i + 1), BlockFragment: block.Bytes(), EndStream: true, EndHeaders: true})
	}
}

// TestStreamsAreShared: one client cannot take all places, whatever addresses of its IPv6 subnet it uses.
func TestStreamsAreShared(t *testing.T) {
	s := newStreams(100)
	takes := func(format string) (n int) {
		for i := range 1000 {
			r := httptest.NewRequest(http.MethodGet, "/", nil)
			if r.RemoteAddr = fmt.Sprintf(format, 1+i%4); s.begin(r) != nil {
				n++
			}
		}
		return n - 4 // one of each connection is free
	}
	if a, b := takes("[2001:db8::%d]:1000"), takes("192.0.2.1:%d"); a != 50 || b != 25 {
		t.Errorf("the clients have %d and %d places, want 50 and 25", a, b)
	}
}
