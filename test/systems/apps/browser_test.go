package apps

import (
	"crypto/sha256"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"testing"

	"golang.org/x/net/websocket"

	"nodenet/test/harness/browser"
)

// chatEnv makes this program the server of chat.html.
const chatEnv = "NODENET_APPS_CHAT"

// TestSystemBrowser: Chromium trusts the cluster's authority, follows the redirects, and keeps a WebSocket open while
// routes change. Its page comes by HTTP/2, below a path that the service does not know.
func TestSystemBrowser(t *testing.T) {
	s := newSite(t, "ingress chat.internal/app app {\nstrip_prefix\nsticky\ncompress\n}\n", "chat.internal")
	server := s.app.Start("env " + chatEnv + "=1 " + os.Args[0])
	s.await("https://chat.internal/app/chat.html", "200")
	b := browser.Start(t, browser.Options{Netns: "pc", Authority: s.path("ca.pem")})
	want := func(expression, want string) {
		t.Helper()
		if got := b.Eval(expression); got != want {
			t.Errorf("%s is %q, want %q", expression, got, want)
		}
	}
	b.Open("http://chat.internal/app/")
	want(`location.href`, "https://chat.internal/app/chat.html")
	want(`performance.getEntriesByType("navigation")[0].nextHopProtocol`, "h2")
	want(`connect().then(s => (window.socket = s).protocol)`, "chat")
	want(`ask(socket, "who")`, "192.168.1.50 https, 1 cookie")
	want(`echoes(socket, 3 << 20)`, "true")
	want(`firstEvent()`, "at once")
	want(`fetch("upload", {method: "POST", body: new Uint8Array(8 << 20)}).then(r => r.text())`, "8388608")
	want(`(async () => { // 16 MB in HTTP/2 arrive byte for byte
		const body = new Uint32Array(4 << 20).map((_, i) => i);
		const sent = new Uint8Array(await crypto.subtle.digest("SHA-256", body));
		const got = await (await fetch("digest", {method: "POST", body})).text();
		return got === "[" + sent.join(" ") + "]" ? "the same" : got;
	})()`, "the same")
	want(`Promise.all(Array.from({length: 300}, (_, i) => fetch("chat.html?" + i))).then(all => all.every(r => r.ok))`, "true")

	s.Run("node1", "nodectl ingress add other.internal app")
	want(`ask(socket, "still here")`, "still here")

	b.Eval(`socket.onclose = () => window.ended = true`)
	server.Kill()
	b.Until(`window.ended`)
}

func serveChat() {
	http.Handle("/{$}", http.RedirectHandler("/chat.html", http.StatusFound))
	http.HandleFunc("/chat.html", func(w http.ResponseWriter, r *http.Request) {
		http.ServeFileFS(w, r, files, "testdata/chat.html")
	})
	http.HandleFunc("/digest", func(w http.ResponseWriter, r *http.Request) {
		sum := sha256.New()
		_, _ = io.Copy(sum, r.Body) // a part has another sum
		fmt.Fprintf(w, "%d", sum.Sum(nil))
	})
	http.HandleFunc("/upload", func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		_, _ = fmt.Fprint(w, n)
	})
	http.HandleFunc("/events", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		_, _ = fmt.Fprint(w, "data: at once\n\n")
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})
	http.Handle("/socket", websocket.Handler(chat))
	log.Fatal(http.ListenAndServe(":8080", nil))
}

// chat sends each message back, and answers "who" with what it knows of the client.
func chat(c *websocket.Conn) {
	var kind byte
	echo := websocket.Codec{
		Marshal:   func(v any) ([]byte, byte, error) { return v.([]byte), kind, nil },
		Unmarshal: func(data []byte, k byte, v any) error { *v.(*[]byte), kind = data, k; return nil },
	}
	for r := c.Request(); ; {
		var message []byte
		if echo.Receive(c, &message) != nil {
			return
		}
		if string(message) == "who" {
			message = fmt.Appendf(nil, "%s %s, %d cookie", r.Header.Get("X-Forwarded-For"), r.Header.Get("X-Forwarded-Proto"),
				len(r.Cookies()))
		}
		if echo.Send(c, message) != nil {
			return
		}
	}
}
