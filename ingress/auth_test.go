package ingress

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"nodenet/internal/health"
	"nodenet/spec"
)

func TestForwardAuth(t *testing.T) {
	var question atomic.Pointer[http.Request]
	var served atomic.Int32
	_, sso := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		question.Store(r)
		switch r.Header.Get("Cookie") {
		case "s=anna":
			w.Header().Set("X-Forwarded-User", "anna")
			w.Header().Set("X-Other", "private")
			w.Header().Set("Set-Cookie", "s=renewed")
			w.WriteHeader(http.StatusAccepted)
		case "s=old":
			http.Redirect(w, r, "https://sso.test/login", http.StatusFound)
		case "s=broken":
			panic(http.ErrAbortHandler)
		default:
			w.Header().Set("WWW-Authenticate", "Bearer")
			http.Error(w, "who are you", http.StatusUnauthorized)
		}
	})
	_, web := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		served.Add(1)
		body, _ := io.ReadAll(r.Body)
		w.Header().Set("Set-Cookie", "own=1")
		h := r.Header
		fmt.Fprint(w, h["X-Forwarded-User"], h["Remote-Groups"], h["Remote_groups"], h["X-Other"], string(body))
	})
	s, srv := front(t, declared(t, []string{
		"a.test/app web; forward_auth sso/check?g=1; auth_header X-Forwarded-User remote-groups; " +
			"auth_login /start?x=1; response_header Access-Control-Allow-Origin *",
		"a.test web", "none.test web; forward_auth none/check", "gone.test web; forward_auth gone/check",
	}, service("web", 80, web), service("sso", 80, gone(t), sso), service("gone", 80, gone(t))))

	status, body, h := ask(t, srv, "POST", "a.test", "//app/x?y=1", strings.NewReader("data"), "Cookie", "s=anna",
		"X-Forwarded-User", "root", "Remote-Groups", "admins", "Remote_groups", "admins", "Connection", "X-Forwarded-User",
		"X-Forwarded-Uri", "/public", "X_Original_Method", "GET", "X-Forwarded-For", "10.0.0.1", "If-None-Match", "*",
		"Proxy-Authorization", "Basic eDp5")
	if got := fmt.Sprint(status, " ", body, h["Set-Cookie"]); got != "200 [anna] [] [] []data[s=renewed own=1]" {
		t.Errorf("with a session: %s", got)
	}
	q := question.Load()
	if q.Method != "GET" || q.RequestURI != "/check?g=1" || q.ContentLength != 0 {
		t.Errorf("question: %s %s with %d bytes", q.Method, q.RequestURI, q.ContentLength)
	}
	for name, want := range map[string]string{
		"X-Forwarded-Method": "POST", "X-Forwarded-Uri": "/app/x?y=1", "X-Forwarded-Host": "a.test", "X-Forwarded-Proto": "http",
		"X-Forwarded-For": "127.0.0.1", "X-Original-Url": "http://a.test/app/x?y=1", "Proxy-Authorization": "Basic eDp5",
		"X_original_method": "", "If-None-Match": "",
	} {
		if got := strings.Join(q.Header[name], ","); got != want {
			t.Errorf("question: %s is %q, want %q", name, got, want)
		}
	}
	status, _, _ = ask(t, srv, "GET", "a.test", "/app", nil, "Cookie", "s=anna", "Connection", "Upgrade", "Upgrade", "websocket")
	if h := question.Load().Header; status != 200 || h["Upgrade"] != nil {
		t.Errorf("WebSocket: %d, the question had %v", status, h)
	}

	served.Store(0)
	for _, tc := range []struct {
		request string
		header  []string
		want    string
	}{
		{"GET a.test/app", nil, "401 [] [Bearer] [*]"},
		{"HEAD a.test/app", nil, "401 [] [Bearer] [*]"},
		{"GET a.test/app?a=b&c", []string{"Accept", "text/html"}, "302 [/start?x=1&rd=http%3A%2F%2Fa.test%2Fapp%3Fa%3Db%26c] [] [*]"},
		{"POST a.test/app", []string{"Accept", "text/html"}, "401 [] [Bearer] [*]"},
		{"GET a.test/app", []string{"Accept", "text/html", "Sec-Fetch-Mode", "cors"}, "401 [] [Bearer] [*]"},
		{"GET a.test/app", []string{"Cookie", "s=old"}, "302 [https://sso.test/login] [] [*]"},
		{"GET a.test/app", []string{"Cookie", "s=broken"}, "502 [] [] []"},
		{"GET a.test/APP", nil, "403 [] [] []"},
		{"GET none.test/", nil, "503 [] [] []"},
		{"GET gone.test/", nil, "502 [] [] []"},
	} {
		method, target, _ := strings.Cut(tc.request, " ")
		host, path, _ := strings.Cut(target, "/")
		status, body, h := ask(t, srv, method, host, "/"+path, nil, tc.header...)
		if got := fmt.Sprint(status, h["Location"], h["Www-Authenticate"], h["Access-Control-Allow-Origin"]); got != tc.want {
			t.Errorf("%s %v: %s, want %s", tc.request, tc.header, got, tc.want)
		}
		if status == 401 && method != "HEAD" && body != "who are you\n" {
			t.Errorf("%s: body %q", tc.request, body)
		}
	}
	if n := served.Load(); n > 0 {
		t.Errorf("the service got %d requests that were not allowed", n)
	}
	if got := traced(t, s, "none.test"); got.Auth != "none.default/check" || got.Problem != "forward_auth: there is no service none.default" {
		t.Errorf("trace: %+v", got)
	}
}

// TestLabelsAskWhatIsKnown: the labels of an image cannot make the entry read from a service that is closed to it.
func TestLabelsAskWhatIsKnown(t *testing.T) {
	for other, allowed := range map[string]bool{
		"b.test web": false,
		"b.test web; forward_auth sso:80/auth/x?g=1": true,
		"b.test web; forward_auth sso/auth/y":        false,
		"labels.test web; forward_auth sso/auth/x":   false,
		"labels.test/auth sso:80":                    true,
		"b.test sso":                                 true,
		"b.test sso:81":                              false,
		"b.test/login sso":                           false,
		"b.test/auth sso; strip_prefix":              false,
		"b.test sso; client 192.0.2.1":               false,
	} {
		v := declared(t, []string{"labels.test/app web; forward_auth sso/auth/x", other}, service("sso", 80, gone(t)))
		for _, r := range v.Ingress {
			if r.Host == "labels.test" {
				r.Source = spec.FromLabel
			}
		}
		plan, st := new(Planner).Plan(v), health.Report{}
		plan.report(&st)
		if asks := len(plan.Routes[0].Auth.Backends) > 0; asks != allowed || st.Line().OK != allowed {
			t.Errorf("beside %s: asks: %t, status %q", other, asks, st.Line().Error)
		}
	}
}
