package ingress

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"nodenet/spec"
	"nodenet/test/harness/bubble"
)

// TestStalls: an upload may be slow or pause, and so may its backend. All sleeps are in virtual time.
func TestStalls(t *testing.T) {
	const long = 10 * time.Minute
	for _, tc := range []struct {
		what, path string
		pause      time.Duration // of the client, between the ten bytes of its body
		want       string
	}{
		{"slow upload", "/", time.Minute, "200 got 10"},
		{"the route's timeout is for the backend", "/timed", time.Minute, "200 got 10"},
		{"slow backend", "/pauses", 0, "200 got 10 and more"},
		{"paused upload", "/", long, "200 got 10"},
	} {
		for _, version := range []int{1, 2} {
			t.Run(fmt.Sprint(tc.what, " HTTP", version), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					front, back := make(pipes), make(pipes)
					backend := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						pause := map[string]time.Duration{"/pauses": long}[r.URL.Path]
						time.Sleep(pause)
						n, _ := io.Copy(io.Discard, r.Body)
						if fmt.Fprint(w, "got ", n); pause > 0 {
							http.NewResponseController(w).Flush()
							time.Sleep(pause)
							fmt.Fprint(w, " and more")
						}
					})}
					go backend.Serve(back)
					v := view(t, [][2]string{{"/timed", "web"}, {"/", "web"}}, service("web", 80, netip.MustParseAddrPort("10.0.0.1:80")))
					v.Ingress[0].Timeout = spec.Duration(time.Second)
					s := New(Options{})
					s.table.Store(newTable(v))
					s.pool.Dial = func(context.Context, string, string) (net.Conn, error) { return back.dial(), nil }
					srv := s.serve(front, false)
					defer func() { close(front); close(back); srv.Close(); backend.Close(); time.Sleep(11 * long) }()
					client := clientOfVersion(version)
					client.DialContext = func(context.Context, string, string) (net.Conn, error) { return front.dial(), nil }

					body, upload := io.Pipe()
					go func() {
						for range 10 {
							upload.Write([]byte{1})
							time.Sleep(tc.pause)
						}
						upload.Close()
					}()
					got := make(chan string, 1)
					go func() {
						defer close(got)
						if answer, err := (&http.Client{Transport: client}).Post("http://x"+tc.path, "", body); err == nil {
							defer answer.Body.Close()
							b, _ := io.ReadAll(answer.Body)
							got <- fmt.Sprintf("%d %s", answer.StatusCode, b)
						}
					}()
					if got := <-got; got != tc.want {
						t.Errorf("answer %q, want %q", got, tc.want)
					}
				})
			})
		}
	}
}

// TestLongDownload: a download of six hours arrives whole, in both versions of HTTP. All sleeps are in virtual time.
func TestLongDownload(t *testing.T) {
	const minutes, perMinute = 360, 64 << 10
	for _, version := range []int{1, 2} {
		bubble.Test(t, func(t *testing.T) {
			front := inMemory(t, func(w http.ResponseWriter, r *http.Request) {
				io.Copy(io.Discard, r.Body)
				w.Header().Set("Content-Length", fmt.Sprint(minutes*perMinute))
				io.CopyN(w, zeros{}, minutes*perMinute)
			})
			client := clientOfVersion(version)
			client.DialContext = func(context.Context, string, string) (net.Conn, error) { return front.dial(), nil }
			answer, err := (&http.Client{Transport: client}).Post("http://x/", "", io.LimitReader(zeros{}, 1)) // a GET needs real sockets
			if err != nil {
				t.Fatal(err)
			}
			defer answer.Body.Close()
			for minute := range minutes {
				if _, err := io.CopyN(io.Discard, answer.Body, perMinute); err != nil {
					t.Fatalf("HTTP/%d, minute %d: %v", version, minute, err)
				}
				time.Sleep(time.Minute) // the client is slow
			}
		})
	}
}

// clientOfVersion speaks one version of HTTP, without TLS.
func clientOfVersion(version int) *http.Transport {
	t := &http.Transport{Protocols: new(http.Protocols)}
	t.Protocols.SetHTTP1(version == 1)
	t.Protocols.SetUnencryptedHTTP2(version == 2)
	return t
}
