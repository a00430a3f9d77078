package ingress

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"nodenet/test/harness/bubble"
)

// TestBlockedStreams: a client that takes no answers keeps only as many requests in memory as it has places. They
// are free again when it leaves.
func TestBlockedStreams(t *testing.T) {
	for _, tc := range []struct{ header, want int }{{0, 1 + 10}, {placeBytes, 5}} {
		bubble.Test(t, func(t *testing.T) {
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
			flood(c, "GET", cap(answered), slices.Repeat([][2]string{{"cookie", strings.Repeat("x", 2048)}}, tc.header/2048)...)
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

// TestRefusedStreams: the requests that net/http refuses by itself do not wait for their client for ever.
func TestRefusedStreams(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := dialAlone(t, false)
		c.SetReadDeadline(time.Now().Add(2 * headerWait))
		go flood(c, "GET", 1, [2]string{"connection", "not in HTTP/2"})
		for frames := http2.NewFramer(nil, c); ; {
			f, err := frames.ReadFrame()
			if err != nil {
				t.Fatal("the stream is not reset: ", err)
			}
			if f.Header().Type == http2.FrameRSTStream {
				return
			}
		}
	})
}

// TestManyRefusedStreams: they would be in memory all at once, so they end their connection.
func TestManyRefusedStreams(t *testing.T) {
	large := slices.Repeat([][2]string{{"a", strings.Repeat("x", 2048)}}, 17)
	for _, more := range [][][2]string{{{"connection", "x"}}, {{"te", "x"}}, large} {
		bubble.Test(t, func(t *testing.T) {
			c := dialAlone(t, false)
			go flood(c, "GET", 100, more...)
			began := time.Now()
			if io.Copy(io.Discard, c); time.Since(began) >= headerWait {
				t.Errorf("with the header %s, the connection lasts %s", more[0][0], time.Since(began))
			}
		})
	}
}

// TestAnswersWait: of the answers in gRPC that a client does not take, most stays with the backend.
func TestAnswersWait(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var sent atomic.Int64
		c := inMemory(t, func(w http.ResponseWriter, _ *http.Request) {
			for n, err := 0, error(nil); err == nil; n, err = w.Write(make([]byte, 16<<10)) {
				sent.Add(int64(n))
			}
		}).dial()
		go io.Copy(io.Discard, c)
		flood(c, "POST", 1, [2]string{"content-type", "application/grpc"})
		if synctest.Wait(); sent.Load() == 0 || sent.Load() > placeMemory {
			t.Errorf("%d bytes have left the backend, want some, and %d at most", sent.Load(), placeMemory)
		}
	})
}

// flood sends requests with some more headers, and lets no answer have a body.
func flood(c net.Conn, method string, requests int, more ...[2]string) {
	io.WriteString(c, http2.ClientPreface)
	frames := http2.NewFramer(c, nil)
	frames.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize})
	var block bytes.Buffer
	fields := hpack.NewEncoder(&block)
	for i := range requests {
		block.Reset()
		for _, f := range append([][2]string{{":method", method}, {":scheme", "http"}, {":authority", "x"}, {":path", "/"}}, more...) {
			fields.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
		}
		frames.WriteHeaders(http2.HeadersFrameParam{StreamID: uint32(2*i + 1), BlockFragment: block.Bytes(), EndStream: true, EndHeaders: true})
	}
}

// TestManyFields: a request with hundreds of headers or trailers ends its connection.
func TestManyFields(t *testing.T) {
	addr, client := secureFront(t, view(t, nil))
	_, plain := front(t, view(t, nil))
	fields := http.Header{}
	for i := range mostFields + 1 {
		fields.Set(fmt.Sprint("A", i), "b")
	}
	for _, url := range []string{"https://" + addr, plain.URL} {
		for _, trailers := range []bool{false, true} {
			r, _ := http.NewRequest(http.MethodGet, url, nil)
			if r.Header = fields; trailers {
				r, _ = http.NewRequest(http.MethodPost, url, io.LimitReader(zeros{}, 1))
				r.Trailer = fields
			}
			if answer, err := client.Do(r); err == nil && (answer.StatusCode != 431 || !answer.Close) {
				t.Errorf("%s, trailers %t: %s", url, trailers, answer.Status)
			}
		}
	}
}

// TestStreamsAreShared: one client cannot take all places, whatever addresses of its IPv6 subnet it uses.
func TestStreamsAreShared(t *testing.T) {
	s := newStreams(100)
	takes := func(format string) (n int) {
		for i := range 1000 {
			if s.begin(fmt.Sprintf(format, 1+i%4), 0) != nil {
				n++
			}
		}
		return n - 4 // one of each connection is free
	}
	if a, b := takes("[2001:db8::%d]:1000"), takes("192.0.2.1:%d"); a != 50 || b != 25 {
		t.Errorf("the clients have %d and %d places, want 50 and 25", a, b)
	}
}
