package http1

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const get = "GET / HTTP/1.1\r\nHost: x\r\n"

// requests says which ones are plain.
var requests = map[string]bool{
	get + "\r\n":          true,
	get + "\r\nGET /next": true,
	"HEAD /a/b.c?d=e&f=%20 HTTP/1.1\r\nhost:x:80\r\nuser-agent: \ta b \r\nConnection: Keep-Alive\r\n\r\n": true,
	"GET /a%2Fb/ä{?ä HTTP/1.1\r\nHost: [::1]\r\nA: 1\r\nA:\r\na: ä\r\n\r\n":                               true,
	"GET //a? HTTP/1.1\r\nHost: x\r\nUser-Agent: a\r\nUser-Agent: b\r\nTrailer: c\r\n\r\n":                true,

	get:                               false,
	get + "\n":                        false,
	get + "Content-Length: 0\r\n\r\n": false,
	get + "content-length: 5\r\n\r\n": false,
	get + "Transfer-Encoding: chunked\r\n\r\n":    false,
	get + "Transfer-Encoding : chunked\r\n\r\n":   false,
	get + "A: b\nContent-Length: 5\r\n\r\n":       false,
	get + "A: b\rContent-Length: 5\r\n\r\n":       false,
	get + "A: b\r\n Content-Length: 5\r\n\r\n":    false,
	get + "A: \x00\r\n\r\n":                       false,
	get + ": b\r\n\r\n":                           false,
	get + "Host: y\r\n\r\n":                       false,
	get + "Connection: close\r\n\r\n":             false,
	get + "Upgrade: websocket\r\n\r\n":            false,
	get + "Expect: 100-continue\r\n\r\n":          false,
	get + "Pragma: no-cache\r\n\r\n":              false,
	get + strings.Repeat("A: b\r\n", 99) + "\r\n": false,
	"\r\n" + get + "\r\n":                         false,
	"POST / HTTP/1.1\r\nHost: x\r\n\r\n":          false,
	"GET / HTTP/1.0\r\nHost: x\r\n\r\n":           false,
	"GET / HTTP/1.1\r\n\r\n":                      false,
	"GET / HTTP/1.1\r\nHost: a/b\r\n\r\n":         false,
	"GET http://y/ HTTP/1.1\r\nHost: x\r\n\r\n":   false,
	"GET /%zz HTTP/1.1\r\nHost: x\r\n\r\n":        false,
	"GET /?a\nb HTTP/1.1\r\nHost: x\r\n\r\n":      false,
	"GET /a b HTTP/1.1\r\nHost: x\r\n\r\n":        false,
}

func TestPlainRequests(t *testing.T) {
	for text, plain := range requests {
		if n := new(request).parse([]byte(text), new(http.Request)); n > 0 != plain {
			t.Errorf("%q: length %d, want plain: %t", text, n, plain)
		}
	}
}

// served returns what an http.Server makes of a request, or nil. It checks more than http.ReadRequest.
func served(text string) *http.Request {
	got := make(chan *http.Request, 1)
	client, server := net.Pipe()
	defer client.Close()
	(&http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { got <- r.Clone(r.Context()) })}).Serve(&single{next: server})
	go io.WriteString(client, text)
	client.Read(make([]byte, 1))
	if len(got) == 0 {
		return nil
	}
	return <-got
}

// FuzzRequest: a plain request has the same meaning and the same end for net/http, whatever came before it. A
// backend gets the same bytes as from net/http.
func FuzzRequest(f *testing.F) {
	for text := range requests {
		f.Add(text, text)
		f.Add("GET /a%2Fb?c HTTP/1.1\r\nHost: y\r\nA: b\r\nA: c\r\n\r\n", text)
	}
	f.Fuzz(func(t *testing.T, before, text string) {
		var got request
		got.parse([]byte(before), new(http.Request))
		n := got.parse([]byte(text), new(http.Request))
		if n == 0 {
			return
		}
		rest := bufio.NewReader(strings.NewReader(text[:n]))
		if _, err := http.ReadRequest(rest); err != nil || rest.Buffered() > 0 {
			t.Fatalf("net/http leaves %d bytes: %v", rest.Buffered(), err)
		}
		want := served(text[:n])
		if want == nil {
			t.Fatal("net/http refuses it")
		}
		meaning := func(r *http.Request) []any {
			return []any{r.Method, r.RequestURI, *r.URL, r.Proto, r.ProtoMajor, r.ProtoMinor, r.Host, r.Header,
				r.ContentLength, r.TransferEncoding, r.Trailer, r.Close, r.Body == http.NoBody}
		}
		if diff := cmp.Diff(meaning(want), meaning(&got.Request)); diff != "" {
			t.Fatalf("net/http (-), ours (+)\n%s", diff)
		}

		// Requests in HTTP/2 and the settings of routes bring other values.
		for _, change := range []func(){func() {}, func() { want.URL.RawQuery = before }, func() { want.URL.Path = before },
			func() { want.Header.Set("User-Agent", before) }, func() { want.Host = before }} {
			want.Body = nil
			change()
			var ours, theirs bytes.Buffer
			if a, b := writeRequest(&ours, want), want.Write(&theirs); ours.String() != theirs.String() || (a == nil) != (b == nil) {
				t.Fatalf("written as %q, %v; by net/http as %q, %v", &ours, a, &theirs, b)
			}
			want = served(text[:n])
		}
	})
}

const ok = "HTTP/1.1 200 OK\r\n"

// answers says which ones to a GET are plain.
var answers = map[string]bool{
	okay:                              true,
	okay + "more":                     true,
	ok + "content-length:3\r\n\r\nok": true,
	"HTTP/1.1 404\r\nContent-Length: 0\r\nConnection: keep-alive\r\n\r\n": true,
	"HTTP/1.1 204 No Content\r\n\r\n":                                     true,
	"HTTP/1.1 304 Not Modified\r\nContent-Length: 2\r\n\r\nok":            true,

	ok + "\r\nok":                                                       false,
	ok + "Content-Length: +2\r\n\r\nok":                                 false,
	ok + "Content-Length: 2, 2\r\n\r\nok":                               false,
	ok + "Content-Length: 2\r\nContent-Length: 3\r\n\r\nok":             false,
	ok + "Content-Length: 2\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n": false,
	ok + "Content-Length: 2\r\nConnection: close\r\n\r\nok":             false,
	"HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nok":                    false,
	"HTTP/1.1 103 Early Hints\r\n\r\n":                                  false,
	"HTTP/1.1 200 OK\nA: b\r\nContent-Length: 2\r\n\r\nok":              false,
}

func TestPlainAnswers(t *testing.T) {
	for text, plain := range answers {
		if n := new(Answer).parse([]byte(text), &http.Request{Method: "GET"}); n > 0 != plain {
			t.Errorf("%q: length %d, want plain: %t", text, n, plain)
		}
	}
}

// FuzzAnswer: an answer has the same meaning and the same end as for net/http, whatever came before it.
func FuzzAnswer(f *testing.F) {
	for text := range answers {
		f.Add(okay, text, false)
		f.Add(text, text, true)
	}
	f.Fuzz(func(t *testing.T, before, text string, head bool) {
		r := &http.Request{Method: map[bool]string{false: "GET", true: "HEAD"}[head]}
		meaning := func(read func(*bufio.Reader, *http.Request) (*http.Response, error)) []any {
			from := bufio.NewReader(strings.NewReader(text))
			a, err := read(from, r)
			if err != nil {
				return nil
			}
			body, err := io.ReadAll(a.Body)
			rest, _ := io.ReadAll(from)
			return []any{a.Status, a.StatusCode, a.Proto, a.Header, a.ContentLength, a.Close, a.Trailer, a.Body == http.NoBody,
				string(body), err == nil, string(rest)}
		}
		var a Answer
		a.read(bufio.NewReader(strings.NewReader(before)), r)
		if diff := cmp.Diff(meaning(http.ReadResponse), meaning(a.read)); diff != "" {
			t.Fatalf("net/http (-), ours (+)\n%s", diff)
		}
	})
}

// TestRefusedLine: a line that was refused is refused again, though it has overwritten a valid one of its length.
func TestRefusedLine(t *testing.T) {
	var a Answer
	for i, line := range []string{"A-b: c", "A b: c", "A b: c", "A-b: d"} {
		n := a.parse([]byte(ok+line+"\r\nContent-Length: 0\r\n\r\n"), new(http.Request))
		if valid := line[1] == '-'; n > 0 != valid || valid && a.response.Header.Get("A-b") != line[5:] {
			t.Errorf("answer %d: length %d, %v", i, n, a.response.Header)
		}
	}
}
