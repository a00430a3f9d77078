package ingress

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestCORS(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Vary", "Cookie")
		w.Header().Set("Content-Type", "text/plain")
		fmt.Fprint(w, strings.Repeat("x", 2000))
	})
	const allow = "; cors_origin https://app.test; cors_method PUT"
	const user = "; user anna:$2b$04$.WCzba8ufOQ2iEvOa6Dx7ei/TBSIuJwbp09aiIkA.4XAhO5KpBVbS"
	_, srv := front(t, declared(t, []string{
		"plain.test web", "open.test web; cors_vary; compress" + allow, "login.test web" + user + allow,
		"late.test web; cors_after_login" + user + allow, "office.test web; client 192.0.2.0/24" + allow,
		"limit.test web; rate_limit 1/h" + allow, "down.test down" + allow,
	}, service("web", 80, at), service("down", 80, gone(t))))
	for _, tc := range []struct{ method, host, origin, want string }{
		{"OPTIONS", "plain.test", "https://app.test", "200 [] [] [Cookie]"},
		{"OPTIONS", "open.test", "https://app.test", "200 [https://app.test] [PUT] []"},
		{"OPTIONS", "open.test", "https://app.test.example", "200 [] [PUT] []"},
		{"GET", "open.test", "https://app.test", "200 [https://app.test] [] [Cookie Accept-Encoding Origin]"},
		{"GET", "open.test", "https://other.test", "200 [] [] [Cookie Accept-Encoding Origin]"},
		{"OPTIONS", "login.test", "https://app.test", "200 [https://app.test] [PUT] []"},
		{"OPTIONS", "login.test", "", "401 [] [] []"},
		{"GET", "login.test", "https://app.test", "401 [https://app.test] [] []"},
		{"OPTIONS", "late.test", "https://app.test", "401 [] [] []"},
		{"GET", "late.test", "https://app.test", "401 [] [] []"},
		{"OPTIONS", "office.test", "https://app.test", "403 [] [] []"},
		{"OPTIONS", "limit.test", "https://app.test", "200 [https://app.test] [PUT] []"}, // it does not count
		{"GET", "limit.test", "https://app.test", "200 [https://app.test] [] [Cookie]"},
		{"GET", "limit.test", "https://app.test", "429 [https://app.test] [] []"},
		{"GET", "down.test", "https://app.test", "502 [https://app.test] [] []"},
	} {
		status, _, h := ask(t, srv, tc.method, tc.host, "/", nil, "Origin", tc.origin, "Access-Control-Request-Method", "PUT")
		got := fmt.Sprint(status, h["Access-Control-Allow-Origin"], h["Access-Control-Allow-Methods"], h["Vary"])
		if got != tc.want {
			t.Errorf("%s %s from %q: %s, want %s", tc.method, tc.host, tc.origin, got, tc.want)
		}
	}
}
