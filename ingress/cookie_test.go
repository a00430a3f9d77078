package ingress

import (
	"net/http"
	"testing"
)

func TestCookiePath(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Set-Cookie", r.Header.Get("X-Cookie"))
	})
	_, srv := front(t, declared(t, []string{
		"strip.test/app web; strip_prefix", "strip.test/other web", "replace.test/app web; replace_prefix /new",
		"add.test web; replace_prefix /new", "up.test/app/x web; replace_prefix /app", "plain.test/app web",
	}, service("web", 80, at)))
	for _, tc := range []struct{ host, cookie, want string }{ // an empty want: it stays
		{"strip.test", "s=1; Path=/account; HttpOnly", "s=1; Path=/app/account; HttpOnly"},
		{"strip.test", `s="a b";pATH = /a%2Fb/ ;x=/a;`, `s="a b";pATH = /app/a%2Fb/ ;x=/a;`},
		{"strip.test", "path=/a; Path=/application", "path=/a; Path=/app/application"},
		{"strip.test", "s=1; Path=/", ""},
		{"strip.test", "s=1; Path=/app", ""},
		{"strip.test", "s=1; Path=/app/account", ""},
		{"strip.test", "s=1; Path=/other", ""},
		{"strip.test", "s=1; Path; Path=; Path=a; Path=//a/b; Path=http://a/b", ""},
		{"replace.test", "s=1; Path=/new", "s=1; Path=/app"},
		{"replace.test", "s=1; Path=/newer", ""},
		{"add.test", "s=1; Path=/new/a", "s=1; Path=/a"},
		{"up.test", "s=1; Path=/app/x/a", ""},
		{"plain.test", "s=1; Path=/account", ""},
	} {
		if tc.want == "" {
			tc.want = tc.cookie
		}
		if _, _, h := ask(t, srv, "GET", tc.host, "/app/x", nil, "X-Cookie", tc.cookie); h.Get("Set-Cookie") != tc.want {
			t.Errorf("%s: client gets %q, want %q", tc.host, h.Get("Set-Cookie"), tc.want)
		}
	}
}
