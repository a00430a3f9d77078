package ingress

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
)

var proxies = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24"), netip.MustParsePrefix("2001:db8:f::/48")}

func TestCallerOf(t *testing.T) {
	for name, tc := range map[string]struct {
		from, proto string
		hops        []string
		want        string
	}{
		"no proxy":            {"198.51.100.1:1", "https", []string{"10.0.0.1"}, "http 198.51.100.1"},
		"proxy":               {"192.0.2.1:1", "https", []string{"203.0.113.7"}, "https 203.0.113.7"},
		"the proxy's own":     {"192.0.2.1:1", "", nil, "http 192.0.2.1"},
		"invented":            {"192.0.2.1:1", "HTTPS", []string{"10.0.0.1, 192.0.2.9, 203.0.113.7"}, "https 203.0.113.7"},
		"invented, two lines": {"192.0.2.1:1", "http", []string{"10.0.0.1", "203.0.113.7"}, "http 203.0.113.7"},
		"two proxies":         {"[2001:db8:f::1]:1", "https, http", []string{"2001:db8::7,192.0.2.2"}, "https 2001:db8::7"},
		"with a port":         {"192.0.2.1:1", "wss", []string{"203.0.113.7:4711"}, "https 203.0.113.7"},
		"IPv6 with a port":    {"192.0.2.1:1", "", []string{"[2001:db8::7]:4711"}, "http 2001:db8::7"},
		"mapped":              {"[::ffff:192.0.2.1]:1", "", []string{"::ffff:203.0.113.7"}, "http 203.0.113.7"},
		"unknown":             {"192.0.2.1:1", "gopher", []string{"10.0.0.1, unknown"}, "http 0.0.0.0"},
	} {
		r := &http.Request{RemoteAddr: tc.from, Header: http.Header{"X-Forwarded-For": tc.hops, "X-Forwarded-Proto": {tc.proto}}}
		if c := callerOf(r, proxies); c.scheme()+" "+c.addr.String() != tc.want {
			t.Errorf("%s: %s %s, want %s", name, c.scheme(), c.addr, tc.want)
		}
	}
	r := &http.Request{RemoteAddr: "192.0.2.1:1", TLS: new(tls.ConnectionState), Header: http.Header{"X-Forwarded-Proto": {"http"}}}
	if callerOf(r, proxies).secure {
		t.Error("the proxy's own TLS counts as the client's")
	}
}

// TestBehindProxy: the redirect to HTTPS, client, rate_limit and the backend all see the client that the proxy names.
func TestBehindProxy(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Location", "http://a.test/next")
		fmt.Fprint(w, r.Header["X-Forwarded-For"], r.Header["X-Real-Ip"], r.Header["X-Forwarded-Proto"], r.Header["X-Forwarded-Host"])
	})
	s := New(Options{Settings: Settings{HTTP: 80, HTTPS: 443, TrustedProxies: proxies}})
	s.table.Store(newTable(declared(t, []string{"a.test web; client 203.0.113.0/24 192.0.2.0/24; rate_limit 1/h"},
		service("web", 80, at))))
	for _, tc := range []struct{ from, proto, client, want string }{
		{"192.0.2.1", "https", "203.0.113.7", "200 https://a.test/next"},
		{"192.0.2.1", "https", "203.0.113.8", "200 https://a.test/next"},
		{"192.0.2.2", "https", "203.0.113.7", "429 "},
		{"192.0.2.1", "http", "203.0.113.9", "308 https://a.test/"},
		{"192.0.2.1", "https", "203.0.113.9, 198.51.100.1", "403 "},
		{"192.0.2.1", "https", "unknown", "403 "},
		{"203.0.113.9", "https", "203.0.113.10", "308 https://a.test/"},
	} {
		r, w := httptest.NewRequest("GET", "/", nil), httptest.NewRecorder()
		r.Host, r.RemoteAddr = "a.test", tc.from+":1234"
		r.Header = http.Header{"X-Forwarded-For": {tc.client}, "X-Forwarded-Proto": {tc.proto}, "X-Forwarded-Host": {"b.test"}}
		s.ServeHTTP(w, r)
		if got := fmt.Sprint(w.Code, " ", w.Header().Get("Location")); got != tc.want {
			t.Errorf("%+v: %s", tc, got)
		}
		if want := fmt.Sprintf("[%s] [%[1]s] [https] [a.test]", tc.client); w.Code == 200 && w.Body.String() != want {
			t.Errorf("%+v: the backend got %s", tc, w.Body)
		}
	}
}
