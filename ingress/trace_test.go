package ingress

import (
	"fmt"
	"strings"
	"testing"
)

func TestTraceSettings(t *testing.T) {
	s, _ := front(t, declared(t, []string{
		"a.test web; certificate /a.pem /a.key",
		"a.test/x web; client 192.0.2.0/24; max_upload 2; user anna:$2" + strings.Repeat("x", 58),
	}, service("web", 80, gone(t))))
	got := traced(t, s, "a.test/x")
	if fmt.Sprint(got.Clients, got.Users, got.MaxUploadMB) != "[192.0.2.0/24] [anna] 2" || got.CertificateRoute != "a.test" {
		t.Errorf("%+v", got)
	}
}

func TestTraceLogin(t *testing.T) {
	const auth = " web; forward_auth sso:80/oauth2/auth; auth_login "
	s, _ := front(t, declared(t, []string{
		"loop.test" + auth + "/oauth2/start", "none.test/app" + auth + "/oauth2/start",
		"below.test/app" + auth + "https://below.test/app/login", "self.test/app" + auth + "/app",
		"good.test" + auth + "/oauth2/start", "good.test/oauth2 sso", "away.test" + auth + "https://sso.test/",
	}, service("web", 80, gone(t)), service("sso", 80, gone(t))))
	for host, want := range map[string]string{
		"loop.test":  "without end unless forward_auth lets it pass: run `nodectl ingress add 'loop.test/oauth2' sso.default:80`",
		"none.test":  "404: run `nodectl ingress add 'none.test/oauth2' ",
		"below.test": "add 'below.test/app/login' ",
		"self.test":  "name a page of the login service",
		"good.test":  "",
		"away.test":  "",
	} {
		got := traced(t, s, host+"/app").Problem
		if strings.HasPrefix(got, "auth_login") != (want != "") || !strings.Contains(got, want) {
			t.Errorf("%s: %q, want %q", host, got, want)
		}
	}
}

func TestTraceForgetsFormerService(t *testing.T) {
	s, srv := front(t, declared(t, []string{"a.test old"}, service("old", 80, gone(t))))
	ask(t, srv, "GET", "a.test", "/", nil)
	if traced(t, s, "a.test").Failure == "" {
		t.Fatal("no failure is shown")
	}
	s.table.Store(tableOf(new(Planner).Plan(declared(t, []string{"a.test new"}, service("new", 80, gone(t))))))
	if got := traced(t, s, "a.test").Failure; got != "" {
		t.Errorf("with another service: %s", got)
	}
}
