package control

import (
	"context"
	"log/slog"
	"net/http"

	"nodenet/api"
)

type userKey struct{}

// Restricted serves some routes to callers who are no users of the host. admit returns the name by which events know
// the caller, or refuses it. Like other nodes, such callers pass Guard and get no secrets.
func Restricted(routes Routes, log *slog.Logger, record func(api.Event), admit func(*http.Request) (string, error)) http.Handler {
	serve := routes.resolve(audit(log, record, routes.Mux()))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, err := admit(r)
		if _, known := routes[r.Method+" "+r.URL.Path]; err == nil && !known {
			err = api.Errorf(api.CodeForbidden, "not allowed from the web UI: use `nodectl` on a node")
		}
		if err != nil {
			Fail(w, err)
			return
		}
		serve(w, r.WithContext(FromPeer(context.WithValue(r.Context(), userKey{}, user))))
	})
}
