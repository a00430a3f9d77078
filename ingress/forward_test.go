package ingress

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"nodenet/spec"
)

// scripted is a backend that answers each request with what a function returns, byte for byte, and
// closes the connection if that is nothing. n counts the connections.
func scripted(t *testing.T, answer func(n int, request string) string) netip.AddrPort {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() {
		for n := 1; ; n++ {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				for r := bufio.NewReader(c); ; {
					request := ""
					for !strings.HasSuffix(request, "\r\n\r\n") {
						line, err := r.ReadString('\n')
						if err != nil {
							return
						}
						request += line
					}
					text := answer(n, request)
					if io.WriteString(c, text); text == "" {
						return
					}
				}
			}()
		}
	}()
	return netip.MustParseAddrPort(ln.Addr().String())
}

const okay = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"

// TestBackendConnections: a connection serves one request after the other, and nothing that a backend does
// wrong reaches the next client.
func TestBackendConnections(t *testing.T) {
	for _, tc := range []struct {
		what   string
		answer func(n int, request string) string
		want   [3]string // bodies of the answers, or their status
		conns  int
	}{
		{"kept", func(n int, _ string) string { return okay }, [3]string{"ok", "ok", "ok"}, 1},
		{"closed", func(n int, _ string) string {
			return strings.Replace(okay, "Con", "Connection: close\r\nCon", 1)
		}, [3]string{"ok", "ok", "ok"}, 3},
		{"closed instead of an answer", func(n int, request string) string {
			if n == 1 && strings.Contains(request, " /2 ") {
				return ""
			}
			return okay
		}, [3]string{"ok", "ok", "ok"}, 2},
		{"more than an answer", func(n int, request string) string {
			if strings.Contains(request, " /1 ") {
				return okay + strings.Replace(okay, "ok", "no", 1)
			}
			return okay
		}, [3]string{"ok", "ok", "ok"}, 2},
		{"endless headers", func(n int, request string) string {
			if strings.Contains(request, " /2 ") {
				return "HTTP/1.1 200 OK\r\n" + strings.Repeat("A: b\r\n", 1<<20/6) + "\r\n"
			}
			return okay
		}, [3]string{"ok", "502", "ok"}, 2},
	} {
		conns := 0
		last := make(chan int, 10)
		at := scripted(t, func(n int, request string) string { last <- n; return tc.answer(n, request) })
		_, srv := front(t, view(t, [][2]string{{"/", "web"}}, service("web", 80, at)))
		for i, want := range tc.want {
			status, body, _ := ask(t, srv, "GET", "", fmt.Sprintf("/%d", i+1), nil)
			if got := fmt.Sprint(status); body != want && got != want {
				t.Errorf("%s: answer %d is %s %q, want %s", tc.what, i+1, got, body, want)
			}
			for len(last) > 0 {
				conns = <-last
			}
		}
		if conns != tc.conns {
			t.Errorf("%s: %d connections, want %d", tc.what, conns, tc.conns)
		}
	}
}

// TestCutShort: if an answer ends too early, the client learns it.
func TestCutShort(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "he")
		http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	})
	_, srv := front(t, view(t, [][2]string{{"/", "web"}}, service("web", 80, at)))
	answer, err := http.Get(srv.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if b, err := io.ReadAll(answer.Body); err == nil {
		t.Errorf("half an answer looks complete: %q", b)
	}
}

// TestClientLeaves: a request ends at its backend when the client has gone.
func TestClientLeaves(t *testing.T) {
	asked, left := make(chan bool), make(chan bool)
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		switch r.URL.Path {
		case "/quick":
			return
		case "/begun":
			http.NewResponseController(w).Flush()
		}
		asked <- true
		<-r.Context().Done()
		left <- true
	})
	_, srv := front(t, view(t, [][2]string{{"/", "web"}}, service("web", 80, at)))
	const end = " HTTP/1.1\r\nHost: x\r\n"
	for _, request := range []string{
		"GET /" + end + "\r\n",
		"GET /begun" + end + "\r\n",
		"POST /" + end + "Content-Length: 2\r\n\r\nok",
		"GET /quick" + end + "\r\nGET /" + end + "\r\n",
	} {
		c, err := net.Dial("tcp", srv.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		io.WriteString(c, request)
		<-asked
		c.Close()
		<-left
	}
}

// TestNoTypeIsGuessed: a file that a backend sends without a type does not become a web page.
func TestNoTypeIsGuessed(t *testing.T) {
	at := scripted(t, func(int, string) string { return "HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\n<script>" })
	_, srv := front(t, view(t, [][2]string{{"/", "web"}}, service("web", 80, at)))
	for _, method := range []string{"GET", "DELETE", "POST"} { // each takes another way
		if _, body, header := ask(t, srv, method, "", "/", nil); body != "<script>" || header["Content-Type"] != nil {
			t.Errorf("%s: %q of type %q", method, body, header["Content-Type"])
		}
	}
}

// TestRequestsOfOneConnection: they share memory, and none gets anything of the one before.
func TestRequestsOfOneConnection(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/cookie" {
			w.Header().Set("Set-Cookie", "a=b")
		}
		fmt.Fprint(w, r.URL, r.Header["Authorization"], r.Header["X-Forwarded-Host"], r.Header["X-Forwarded-Prefix"], r.Header["X-A"])
	})
	v := view(t, [][2]string{{"a.example.com/a", "web"}, {"/", "web"}}, service("web", 80, at))
	v.Ingress[0].StripPrefix, v.Ingress[0].RequestHeaders = true, []spec.Header{{Name: "X-A", Value: "set"}}
	_, srv := front(t, v)
	c, err := net.Dial("tcp", srv.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	r := bufio.NewReader(c)
	for range 2 {
		for _, tc := range []struct{ target, header, want string }{
			{"/cookie?q", "Host: x\r\nAuthorization: anna\r\nX-A: own", "/cookie?q [anna] [x] [] [own] a=b"},
			{"/a/b%2Fc", "Host: a.example.com\r\nAuthorization: bert\r\nX-A: own", "/b%2Fc [bert] [a.example.com] [/a] [set] "},
			{"/a/b", "Host: y\r\nX-A: own\r\nX-A: more", "/a/b [] [y] [] [own more] "},
			{"/../a", "Host: y", "the path has . or .. in it\n "},
			{"/", "Host: y\r\nX-A: own", "/ [] [y] [] [own] "},
		} {
			fmt.Fprintf(c, "GET %s HTTP/1.1\r\n%s\r\n\r\n", tc.target, tc.header)
			answer, err := http.ReadResponse(r, nil)
			if err != nil {
				t.Fatal(err)
			}
			body, _ := io.ReadAll(answer.Body)
			if got := string(body) + " " + answer.Header.Get("Set-Cookie"); got != tc.want {
				t.Errorf("%s: %q, want %q", tc.target, got, tc.want)
			}
		}
	}
}
