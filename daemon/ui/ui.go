// Package ui serves the web page of `nodectl ui`, which is a client of the control socket like every command, and
// that of `nodectl ui enable` (see LAN).
//
// The server turns the daemon's answers into rows, and filters, sorts and cuts them. The browser gets only what it
// shows: that keeps it quick in a large cluster, and keeps password hashes and headers of web routes out of it.
// The files in page draw these rows, and are served as they are.
package ui

import (
	"context"
	"embed"
	"encoding/json"
	"errors"
	"io/fs"
	"net/http"
	"net/url"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/internal/redact"
)

//go:embed page
var files embed.FS

// Options of the page.
type Options struct {
	Client *api.Client
	// Command are the first words of the commands that the page shows: nodectl, and the flags that lead to Client.
	Command []string
	// Secret is the first element of every path. See CheckSecret.
	Secret string
	// Hosts are the names that requests may have in their Host header, besides localhost and IP addresses.
	Hosts    []string
	ReadOnly bool

	onLAN bool // see LAN
}

// patience is how long the daemon may take for one answer. The doctor takes up to 20 seconds.
const patience = 30 * time.Second

// New returns the handler of the page. Its requests to the daemon end with ctx.
func New(ctx context.Context, o Options) http.Handler { return guard(o, routes(ctx, o)) }

func routes(ctx context.Context, o Options) http.Handler {
	c := newCluster(ctx, o)
	page, _ := fs.Sub(files, "page") // the name is valid
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(page))
	mux.Handle("GET /api/page", answer(c.page))
	mux.Handle("GET /api/detail", answer(c.detail))
	mux.Handle("GET /api/explain", answer(c.explain))
	mux.HandleFunc("POST /api/change", c.serveChange)
	return mux
}

// answer serves the result of a function as JSON, and its error as text.
func answer[T any](f func(context.Context, url.Values) (T, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), patience)
		defer cancel()
		v, err := f(ctx, r.URL.Query())
		reply(w, v, err)
	}
}

var statusOf = map[string]int{
	api.CodeNotFound: http.StatusNotFound, api.CodeInvalid: http.StatusBadRequest, api.CodeForbidden: http.StatusForbidden,
}

func reply[T any](w http.ResponseWriter, v T, err error) {
	if err != nil {
		status, ok := statusOf[api.CodeOf(err)]
		if !ok {
			status = http.StatusBadGateway
		}
		http.Error(w, errorText(err), status)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(redact.Value(v)) // an error means that the browser hung up
}

// errorText is an error for the page; empty for nil.
func errorText(err error) string {
	switch {
	case err == nil:
		return ""
	case errors.Is(err, context.DeadlineExceeded):
		return "the daemon has not responded in " + patience.String()
	case strings.Contains(err.Error(), "404 page not found"):
		return "the daemon is older than this nodectl, and does not report this"
	}
	return err.Error()
}
