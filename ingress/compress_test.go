package ingress

import (
	"bufio"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
)

func unpacked(t *testing.T, coding string, body io.Reader) io.Reader {
	t.Helper()
	switch coding {
	case "gzip":
		r, err := gzip.NewReader(body)
		if err != nil {
			t.Fatal(err)
		}
		return r
	case "zstd":
		r, err := zstd.NewReader(body, zstd.WithDecoderConcurrency(1))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(r.Close)
		return r
	}
	return body
}

func TestCompress(t *testing.T) {
	page := strings.Repeat("<p>the same words again</p>\n", 4000)
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header()["Content-Type"] = nil
		w.Header().Set("Etag", `"7"`)
		for name, values := range r.URL.Query() {
			w.Header()[name] = values
		}
		if r.URL.Path == "/short" {
			_, _ = io.WriteString(w, page[:100])
			return
		}
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(page))
	})
	s, srv := front(t, declared(t, []string{"/ web; compress", "/plain web"}, service("web", 80, at)))
	const html = "?Content-Type=text/html"
	check := func(name, method, path, accept, want string, header ...string) {
		status, body, h := ask(t, srv, method, "a.test", path, nil, append(header, "Accept-Encoding", accept)...)
		if got := fmt.Sprint(status, h["Content-Encoding"], h["Etag"], h["Vary"]); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
		plain, err := io.ReadAll(unpacked(t, h.Get("Content-Encoding"), strings.NewReader(body)))
		whole := status == 200 && method != "HEAD" && !strings.HasPrefix(path, "/short")
		if err != nil || !strings.HasPrefix(page, string(plain)) || whole && len(plain) != len(page) {
			t.Errorf("%s: %d bytes, %v", name, len(plain), err)
		}
		if !strings.Contains(path, "Content-Type") && h["Content-Type"] != nil {
			t.Errorf("%s: got the type %s", name, h["Content-Type"])
		}
	}
	check("gzip", "GET", "/"+html, "gzip", `200 [gzip] [W/"7"] [Accept-Encoding]`)
	check("browser", "POST", "/"+html+"&Vary=Origin", "gzip, br, zstd", `200 [zstd] [W/"7"] [Origin Accept-Encoding]`)
	check("JSON", "GET", "/?Content-Type=application/ld%2Bjson", "gzip", `200 [gzip] [W/"7"] [Accept-Encoding]`)
	check("not accepted", "GET", "/"+html, "gzip;q=0", `200 [] ["7"] [Accept-Encoding]`)
	check("short", "GET", "/short"+html, "gzip", `200 [] ["7"] [Accept-Encoding]`)
	check("HEAD", "HEAD", "/"+html, "gzip", `200 [] ["7"] [Accept-Encoding]`)
	check("other route", "GET", "/plain"+html, "gzip", `200 [] ["7"] []`)
	check("image", "GET", "/?Content-Type=image/png", "gzip", `200 [] ["7"] []`)
	check("no type", "GET", "/", "gzip", `200 [] ["7"] []`)
	check("compressed", "GET", "/"+html+"&Content-Encoding=br", "gzip, br", `200 [br] ["7"] []`)
	check("no-transform", "GET", "/"+html+"&Cache-Control=no-transform", "gzip", `200 [] ["7"] []`)
	check("range", "GET", "/"+html, "gzip", `206 [] ["7"] []`, "Range", "bytes=0-4999")
	check("cached", "GET", "/"+html, "gzip", `304 [] ["7"] []`, "If-None-Match", `W/"7"`)
	for range cap(s.compressors) {
		s.compressors <- struct{}{} // waits for ever if a place was not given back
	}
	check("no place", "GET", "/"+html, "gzip", `200 [] ["7"] [Accept-Encoding]`)
}

// TestCompressedStreams: what a service has sent arrives while it pauses, and an answer that breaks off is an error.
func TestCompressedStreams(t *testing.T) {
	next := make(chan bool)
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text"+r.URL.Path)
		if r.URL.Path == "/event-stream" {
			http.NewResponseController(w).Flush()
			<-next
		}
		_, _ = io.WriteString(w, "first\n")
		http.NewResponseController(w).Flush()
		<-next
		panic(http.ErrAbortHandler)
	})
	_, srv := front(t, declared(t, []string{"/ web; compress"}, service("web", 80, at)))
	for path, coding := range map[string]string{"/event-stream": "", "/plain": "gzip"} {
		r, _ := http.NewRequest("GET", srv.URL+path, nil)
		r.Header.Set("Accept-Encoding", "gzip")
		answer, err := (&http.Client{Timeout: time.Minute}).Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer answer.Body.Close()
		if coding == "" {
			next <- true
		}
		body := bufio.NewReader(unpacked(t, answer.Header.Get("Content-Encoding"), answer.Body))
		if line, err := body.ReadString('\n'); line != "first\n" || answer.Header.Get("Content-Encoding") != coding {
			t.Errorf("%s: %q, %v, %v", path, line, err, answer.Header)
		}
		next <- true
		if _, err := io.ReadAll(body); err == nil {
			t.Errorf("%s: a broken answer looks whole", path)
		}
	}
}
