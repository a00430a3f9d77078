package redact

import (
	"encoding/json"
	"errors"
	"log/slog"
	"reflect"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/spec"
)

// A response or a log line that knows nothing of secrets has none, and the original keeps them.
func TestHiddenAtAnyDepth(t *testing.T) {
	type embedded struct{ Routes map[int][]*spec.IngressRoute }
	v := struct {
		embedded
		Any      any
		Conflict [1]api.Conflict
	}{
		embedded{map[int][]*spec.IngressRoute{1: {{Users: []string{"ann:SECRET"},
			RequestHeaders: []spec.Header{{Name: "A", Value: "SECRET"}}}}}},
		api.Service{Service: spec.Service{Probe: &spec.Probe{Path: "/?SECRET", Command: []string{"/x", "SECRET"}}}},
		[1]api.Conflict{{LoserValue: json.RawMessage(`{"newer":1,"replacePrefix":"/SECRET"}`)}},
	}
	var log strings.Builder
	slog.New(slog.NewJSONHandler(&log, &slog.HandlerOptions{ReplaceAttr: Attr})).Info("get https://a/?token=SECRET",
		"value", v, "err", errors.New(`get "https://ann:SECRET@a/": refused`), "none", nil)
	if got := log.String(); strings.Contains(got, "SECRET") || !strings.Contains(got, `{"newer":1,"replacePrefix":"(hidden)"}`) {
		t.Error(got)
	}
	if b, err := json.Marshal(v); err != nil || strings.Count(string(b), "SECRET") != 5 {
		t.Errorf("the original has changed: %s, %v", b, err)
	}
}

func TestOtherValuesStay(t *testing.T) {
	for _, v := range []any{
		[]string{}, "ssh://ann@server:22", "https://a:8443/@ann?page=2", "ann:(hidden-0a1b)",
		map[string]string{"app": "db", "com.docker.compose.project": "shop", "cni.nodenet/conf": "a", "flag": "",
			"nodenet.io/service-check.b": "http /up"},
		spec.Policy{Selector: map[string]string{"secret": "true"}},
		spec.IngressRoute{RequestHeaders: []spec.Header{{Name: "Removed"}},
			ResponseHeaders: []spec.Header{{Name: "X-Frame-Options", Value: "DENY"}}},
		api.IngressTrace{URL: "https://a/shop/cart", Path: "/cart", Auth: "auth.default/check"},
		api.Conflict{WinnerValue: json.RawMessage(`{"z":1,"name":"a"}`)},
	} {
		if got := Value(v); !reflect.DeepEqual(got, v) {
			t.Errorf("%+v became %+v", v, got)
		}
	}
}

func TestLabelsOfOtherPrograms(t *testing.T) {
	for _, c := range []struct{ name, value, admin string }{
		{name: "tier", value: "front", admin: "front"},
		{name: "caddy.tls.dns", value: "cloudflare SECRET", admin: "cloudflare SECRET"},
		{name: "ofelia.job-exec.dump.command", value: "redis-cli -a SECRET", admin: "redis-cli -a SECRET"},
		{name: "traefik.frontend.auth.basic", value: "ann:SECRET", admin: "ann:SECRET"},
		{name: "app.dump", value: "SECRET", admin: "SECRET"},
		{name: "database", value: "postgres://ann:SECRET@db", admin: "postgres://(hidden)@db"},
		{name: "db.password", value: "SECRET", admin: spec.Hidden},
	} {
		e := api.Endpoint{Labels: map[string]string{c.name: c.value}}
		if got := Value(e).Labels[c.name]; got != spec.Hidden {
			t.Errorf("anyone reads %s=%s", c.name, got)
		}
		if got := ForAdmin(e).Labels[c.name]; got != c.admin {
			t.Errorf("an admin reads %s=%s, want %s", c.name, got, c.admin)
		}
		if got := LabelName(c.name + ": " + c.value); got != c.name+":"+spec.Hidden {
			t.Errorf("without its equals sign, anyone reads %s", got)
		}
	}
}
