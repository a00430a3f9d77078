package control

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"os"
	"os/user"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/internal/redact"
)

// maxLogged bounds how much of a request the log repeats, in bytes.
const maxLogged = 400

// audit logs who changed what, and hands it to record.
func audit(log *slog.Logger, record func(api.Event), h http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet || routeOf(r).Is(ReadOnly) {
			h.ServeHTTP(w, r)
			return
		}
		user := caller(r.Context()) // its process may be gone afterwards
		s := &statusOf{ResponseWriter: w, status: http.StatusOK}
		h.ServeHTTP(s, r)
		log.Info("audit", "user", user, "request", r.Method+" "+r.URL.RequestURI(), "body", s.body,
			"status", s.status)
		if s.status != http.StatusForbidden { // or any user could fill the history
			record(change(r, s.body, user, s.status, s.outcome))
		}
	}
}

// statusOf remembers the status of an answer, and what it says has changed.
type statusOf struct {
	http.ResponseWriter
	status  int
	outcome outcome
	body    string // empty: the request was not decoded, so its secrets are not known
}

// decoded keeps the beginning of a request for the log.
func (s *statusOf) decoded(request any) {
	if _, raw := request.(*json.RawMessage); raw {
		return
	}
	b, _ := json.Marshal(redact.Value(request)) // it came from JSON
	s.body = string(b[:min(len(b), maxLogged)])
	if len(b) > maxLogged {
		s.body += "…"
	}
}

func (s *statusOf) WriteHeader(status int) {
	s.status = status
	s.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (s *statusOf) Unwrap() http.ResponseWriter { return s.ResponseWriter }

// auditedBy returns the statusOf behind the wrappers of a ResponseWriter; nil: the request is not audited.
func auditedBy(w http.ResponseWriter) *statusOf {
	switch w := w.(type) {
	case *statusOf:
		return w
	case interface{ Unwrap() http.ResponseWriter }:
		return auditedBy(w.Unwrap())
	}
	return nil
}

// caller names the user of the process that connected, and who logged in to become it:
// sudo changes the first, and never the second (proc_pid_loginuid(5)).
func caller(ctx context.Context) string {
	if user, ok := ctx.Value(userKey{}).(string); ok {
		return user
	}
	cred, ok := ctx.Value(credKey{}).(*unix.Ucred)
	if !ok {
		return "unknown"
	}
	name := userName(strconv.Itoa(int(cred.Uid)))
	b, err := os.ReadFile("/proc/" + strconv.Itoa(int(cred.Pid)) + "/loginuid")
	if id := strings.TrimSpace(string(b)); err == nil && id != "4294967295" && id != strconv.Itoa(int(cred.Uid)) {
		name = userName(id) + " as " + name
	}
	return name
}

func userName(uid string) string {
	if u, err := user.LookupId(uid); err == nil {
		return u.Username
	}
	return "uid " + uid
}
