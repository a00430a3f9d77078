package ingress

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"nodenet/spec"
)

func TestRoutesWithRegexps(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprint(w, r.Header.Get("Route"), r.RequestURI, r.Header["X-Forwarded-Prefix"])
	})
	v := declared(t, []string{
		"a.test web",
		`a.test@a web; match_path ^/label; request_header Route label`,
		`a.test@b web; match_path \.png$; match_path not ^/big/; request_header Route b`,
		`a.test@c web; match_path \.(png|jpg)$; request_header Route c`,
		`a.test@guard web; match_path ^/users/\d+/edit$; client 192.0.2.1`,
		"a.test/docs web; request_header Route docs",
		"b.test web; client 192.0.2.1",
		`b.test@assets web; match_path \.css$`,
		`*.c.test@previews web; match_host ^pr-\d+\.; request_header Route pr`,
		`@any; match_host ^www\.; redirect_regexp ^http://www\.(.+\.test/.*) https://${1} 301`,
		`r.test web; redirect_regexp /item/(\d+)$ /items?id=${1}; redirect_regexp ^http://r.test/go/(.*) /${1} 302`,
		`w.test web; rewrite ^/v\d+; rewrite ^/u/([^/]+) /users/${1}/home; rewrite ^/dots(.*) /${1}`,
		`w.test/p web; strip_prefix; rewrite ^/é`,
	}, service("web", 80, at))
	v.Ingress[1].Source = spec.FromLabel
	s, srv := front(t, v)
	for request, want := range map[string]string{
		"a.test/x":                 "200 /x[]",
		"a.test/x.png?q":           "200 b/x.png?q[]",
		"a.test/x.%70ng":           "200 b/x.%70ng[]",
		"a.test/x?.png":            "200 /x?.png[]",
		"a.test/big/x.png":         "200 c/big/x.png[]",
		"a.test/label":             "200 label/label[]",
		"a.test/label.png":         "200 b/label.png[]",
		"a.test/docs/x.png":        "200 docs/docs/x.png[]",
		"a.test/users/7":           "200 /users/7[]",
		"a.test/users/7/edit":      "403",
		"a.test/Users/7/edit/":     "403",
		"a.test/users;x/7//edit":   "403",
		"b.test/x.css":             "200 /x.css[]",
		"b.test/secret":            "403",
		"b.test/secret;.css":       "403",
		"PR-12.c.test:80/":         "200 pr/[]",
		"main.c.test/":             "404",
		"www.d.test/a%2Fb?c":       "301 https://d.test/a%2Fb?c",
		"www.d.example/":           "404",
		"r.test/item/7":            "308 http://r.test/items?id=7",
		"r.test/item/x":            "200 /item/x[]",
		"r.test/go//evil.test":     "302 /evil.test",
		"w.test/v2/a%2Fb?q":        "200 /a%2Fb?q[/v2]",
		"w.test/%762":              "200 /[/v2]",
		"w.test/a/v2":              "200 /a/v2[]",
		"w.test/v1/u/a%20b/x":      "200 /users/a%20b/home/x[/v1]",
		"w.test/p/%C3%A9/x":        "200 /x[/p /%C3%A9]",
		"w.test/dots../secret":     "400",
		"w.test/dots%2e%2e/secret": "400",
		"w.test/v1../secret":       "400",
	} {
		host, path, _ := strings.Cut(request, "/")
		status, body, h := ask(t, srv, "GET", host, "/"+path, nil)
		if status != http.StatusOK {
			body = ""
		}
		if got := strings.TrimSpace(fmt.Sprint(status, " ", cmp.Or(h.Get("Location"), body))); got != want {
			t.Errorf("%s: %s, want %s", request, got, want)
		}
	}
	if status, _, _ := ask(t, srv, "POST", "www.d.test", "/", nil); status != http.StatusPermanentRedirect {
		t.Errorf("a POST gets %d, and loses its body", status)
	}
	if got := traced(t, s, "a.test/x.jpg"); got.Route != "a.test@c" {
		t.Errorf("trace: %+v", got)
	}
	if got := traced(t, s, "w.test/u/anna"); got.Path != "/users/anna/home" {
		t.Errorf("trace of a rewrite: %+v", got)
	}
}

func TestRedirectAsHTTP(t *testing.T) {
	s, _ := front(t, declared(t, []string{`a.test web; redirect_regexp ^http://a.test/(.*) https://b.test/${1}; redirect_as_http`}))
	if got := traced(t, s, "https://a.test/x"); got.Redirect != "https://b.test/x" {
		t.Errorf("trace: %+v", got)
	}
}
