package ingress

import (
	"fmt"
	"net/http"
	"net/netip"
	"testing"

	"nodenet/spec"
)

func TestWebDAVHeaders(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprint(w, r.Header.Get("Destination"), r.Header.Get("If"))
	})
	v := view(t, [][2]string{{"plain.test", "dav"}, {"plain.test/private", "dav"}, {"plain.test/wiki", "wiki"},
		{"strip.test/dav", "dav"}, {"home.test/my", "dav"}, {"named.test", "dav"}},
		service("dav", 80, at), service("wiki", 80, at))
	for _, r := range v.Ingress {
		switch r.Key() {
		case "plain.test/private":
			r.Clients = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
		case "strip.test/dav":
			r.StripPrefix = true
		case "home.test/my":
			r.ReplacePrefix = "/home"
		}
		if r.Host == "named.test" {
			r.RequestHeaders = []spec.Header{{Name: "Host", Value: "nas:5005"}}
		}
	}
	_, srv := front(t, v)
	const dest = "Destination"
	for _, tt := range []struct{ method, host, path, header, value, want string }{
		{"MOVE", "plain.test", "/a", dest, "https://plain.test/b%20%2Bc", "http://plain.test/b%20%2Bc"},
		{"COPY", "plain.test:8443", "/a", dest, "https://PLAIN.test:8443/b/", "http://plain.test:8443/b/"},
		{"COPY", "plain.test", "/a", dest, "/b", "/b"},
		{"COPY", "plain.test", "/a", dest, "https://elsewhere.test/b", "https://elsewhere.test/b"},
		{"POST", "plain.test", "/a", dest, "https://plain.test/private", "https://plain.test/private"},
		{"MOVE", "named.test", "/a", dest, "https://named.test/b", "http://nas:5005/b"},
		{"MOVE", "strip.test", "/dav/a", dest, "https://strip.test/dav/b", "http://strip.test/b"},
		{"MOVE", "strip.test", "/dav/a", dest, "https://strip.test/listed", "http://strip.test/listed"},
		{"COPY", "strip.test", "/dav/db/a", dest, "document?rev=1", "document?rev=1"}, // CouchDB
		{"MOVE", "home.test", "/my/a", dest, "/my/b", "/home/b"},
		{"MOVE", "home.test", "/my/a", dest, "/home/listed", "/home/listed"},
		{"MOVE", "plain.test", "/private/a", dest, "/private/b", "/private/b"},
		{"MOVE", "plain.test", "/private/a", dest, "/b", "/b"},

		{"MOVE", "home.test", "/my/a", dest, "/homes/b", "502"},
		{"MOVE", "home.test", "/my/a", dest, "https://elsewhere.test/etc/b", "502"},
		{"MOVE", "home.test", "/my/a", dest, "/my/%2e%2e/b", "400"},
		{"MOVE", "plain.test", "/a", dest, "/%zz", "400"},
		{"MOVE", "plain.test", "/a", dest, "//private/b", "400"},
		{"MOVE", "plain.test", "/a", dest, "https://plain.test?/private/b", "400"},
		{"MOVE", "plain.test", "/a", dest, "/wiki/b", "502"},
		{"MOVE", "plain.test", "/a", dest, "/private/b", "403"},
		{"MOVE", "plain.test", "/a", dest, "/Private/b", "403"},
		{"MOVE", "plain.test", "/a", dest, "private/b", "403"},
		{"MOVE", "plain.test", "/a", dest, "https://elsewhere.test//private/b", "403"},

		{"PUT", "home.test", "/my/a", "If", `<https://home.test/my/a> (<urn:x> ["e"]) </my/b> (Not </my/token>)`,
			`<http://home.test/home/a> (<urn:x> ["e"]) </home/b> (Not </my/token>)`},
		{"PUT", "plain.test", "/a", "If", "<https://plain.test/a> (<urn:x>)", "<https://plain.test/a> (<urn:x>)"},
	} {
		status, got, _ := ask(t, srv, tt.method, tt.host, tt.path, nil, tt.header, tt.value)
		if status != http.StatusOK {
			got = fmt.Sprint(status)
		}
		if got != tt.want {
			t.Errorf("%s %s%s with %s: got %s, want %s", tt.method, tt.host, tt.path, tt.value, got, tt.want)
		}
	}
}
