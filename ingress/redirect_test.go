package ingress

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestRedirectSetting(t *testing.T) {
	_, at := backendServer(t, func(http.ResponseWriter, *http.Request) {})
	s, srv := front(t, declared(t, []string{
		"www.a.test; redirect https://a.test; response_header Cache-Control no-store",
		"a.test/$; redirect /app/ 302",
		"a.test/old; redirect /",
		"a.test/blog; redirect https://b.test/posts?from=a#top 301",
		"a.test/app web; add_slash; strip_prefix",
		"a.test/inner; redirect https://secret.test; client 192.0.2.1",
		"*.c.test; redirect https://www.c.test",
	}, service("web", 80, at)))
	for request, want := range map[string]string{
		"www.a.test/":                "308 https://a.test/",
		"www.a.test/x%2Fy/%0D?a=b&c": "308 https://a.test/x%2Fy/%0D?a=b&c",
		"www.a.test//evil.test":      "308 https://a.test/evil.test",
		"a.test/?q":                  "302 /app/?q",
		"a.test/old":                 "308 /",
		"a.test/old/x/":              "308 /x/",
		"a.test/%6Fld/a%20b":         "308 /a%20b",
		"a.test/old//evil.test":      "308 /evil.test",
		"a.test/old/%2Fevil.test":    "308 /%2Fevil.test",
		`a.test/old/\evil.test`:      "308 /%5Cevil.test",
		"a.test/old/old/x":           "308 /old/x",
		"a.test/blog":                "301 https://b.test/posts?from=a#top",
		"a.test/blog/7?page=2":       "301 https://b.test/posts/7?from=a&page=2#top",
		"a.test/app?x=1":             "308 /app/?x=1",
		"a.test/app/":                "200 ",
		"a.test/app/x":               "200 ",
		"a.test/inner":               "403 ",
		"x.c.test/y":                 "308 https://www.c.test/y",
		"www.c.test/y":               "508 ",
	} {
		host, path, _ := strings.Cut(request, "/")
		status, _, h := ask(t, srv, "POST", host, "/"+path, nil)
		if got := fmt.Sprint(status, " ", h.Get("Location")); got != want {
			t.Errorf("%s: %s, want %s", request, got, want)
		}
		if host == "www.a.test" && h.Get("Cache-Control") != "no-store" {
			t.Errorf("%s: without its response_header", request)
		}
	}
	if got := traced(t, s, "www.a.test/x"); got.Redirect != "https://a.test/x" || strings.Contains(got.Problem, "service") {
		t.Errorf("trace: %+v", got)
	}
	if got := traced(t, s, "www.c.test"); got.Problem != whyNoRedirect[http.StatusLoopDetected] {
		t.Errorf("trace of a loop: %+v", got)
	}
}
