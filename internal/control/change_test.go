package control

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/spec"
)

// audited posts a request to a handler with a given answer, and returns the events and the log.
func audited[Q, A any](t *testing.T, path string, q Q, a A, refusal error) (events []api.Event, log string) {
	t.Helper()
	body, err := json.Marshal(q)
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	h := audit(slog.New(slog.NewTextHandler(&b, nil)), func(e api.Event) { events = append(events, e) },
		http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if err := Decode(w, r, new(Q)); err != nil {
				t.Error(err)
			}
			answer(w, r, a, refusal)
		}))
	h = Routes{"POST " + api.PathApply: {Traits: []Trait{WithFile}},
		"POST " + api.PathDiff: {Traits: []Trait{WithFile, ReadOnly}}}.resolve(h)
	h(httptest.NewRecorder(), httptest.NewRequestWithContext(context.Background(), http.MethodPost, path, bytes.NewReader(body)))
	return events, b.String()
}

func TestHeaderValuesAreHidden(t *testing.T) {
	const secret = "hunter2"
	headers := []spec.Header{{Name: "X-Key", Value: secret}}
	for _, route := range []spec.IngressRoute{
		{Host: "shop.example", RequestHeaders: headers}, {Host: "shop.example", ResponseHeaders: headers},
	} {
		applied := &api.Applied{Changes: []api.ObjectChange{{Action: api.ActionChange, Kind: "ingress", Name: route.Host,
			Before: secret, After: secret}}}
		for _, refusal := range []error{nil, api.Invalid("header %q", secret)} {
			check := func(events []api.Event, log string) {
				t.Helper()
				text, _ := json.Marshal(events)
				if len(events) != 1 || !strings.Contains(log, route.Host) || strings.Contains(log+string(text), secret) {
					t.Errorf("want one event, and the host but no header in the log:\n%s\n%s", text, log)
				}
			}
			check(audited(t, api.PathIngress, route, route, refusal))
			check(audited(t, api.PathApply, api.ApplyRequest{Objects: spec.Objects{Ingress: []spec.IngressRoute{route}}},
				applied, refusal))
		}
	}
}

func TestEventsNameWhatChanged(t *testing.T) {
	want := func(subject, text string) func([]api.Event, string) {
		return func(got []api.Event, _ string) {
			t.Helper()
			if len(got) != 1 || got[0].Kind != api.EventChange || got[0].Subject != subject || got[0].Text != text {
				t.Errorf("got %+v, want one change of %q: %s", got, subject, text)
			}
		}
	}
	file := api.ApplyRequest{Objects: spec.Objects{Ingress: []spec.IngressRoute{{Host: "unchanged.example"}}}}
	add := api.ObjectChange{Action: api.ActionAdd, Kind: "service", Name: "web"}
	remove := api.ObjectChange{Action: api.ActionRemove, Kind: "policy", Name: "old"}
	of := func(changes ...api.ObjectChange) *api.Applied { return &api.Applied{Changes: changes} }

	if events, log := audited(t, api.PathDiff, file, of(add), nil); len(events) > 0 || log != "" {
		t.Errorf("a diff made %+v and the log %q", events, log)
	}
	want("web", "POST /v1/apply: add service web")(audited(t, api.PathApply, file, of(add), nil))
	want("", "POST /v1/apply: add service web, remove policy old")(audited(t, api.PathApply, file, of(add, remove), nil))
	want("", "POST /v1/apply: nothing changed")(audited(t, api.PathApply, file, of(), nil))
	want("", "POST /v1/apply: 100 changes: "+strings.Repeat("add service web, ", maxNamed)+"…")(
		audited(t, api.PathApply, file, of(slices.Repeat([]api.ObjectChange{add}, 100)...), nil))
	want("", "POST /v1/apply failed (bad request)")(audited(t, api.PathApply, file, of(add), api.Invalid("no")))
	want("node2", "POST /v1/node/drain: node2 is drained")(
		audited(t, api.PathDrain, api.DrainRequest{}, &api.NodeDrain{Node: "node2", Drained: 1}, nil))
	want("node2", "POST /v1/node/drain: node2 is in service")(
		audited(t, api.PathDrain, api.DrainRequest{Undo: true}, &api.NodeDrain{Node: "node2"}, nil))
}
