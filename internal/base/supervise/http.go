package supervise

import (
	"context"
	"log/slog"
	"strings"
)

// HTTPLog returns the handler for the ErrorLog of an http.Server, which recovers the panics of requests. It logs those
// as errors. Clients cause the server's other messages, which get the level debug.
func HTTPLog(to *slog.Logger) slog.Handler { return httpLog{to.Handler()} }

type httpLog struct{ slog.Handler }

func (h httpLog) Handle(ctx context.Context, r slog.Record) error {
	to := slog.New(h.Handler)
	if _, text, _ := strings.Cut(r.Message, ": "); strings.HasPrefix(text, "panic serving ") {
		to.ErrorContext(ctx, "web request ended by a bug in nodenet", "err", text, "fix", "report it with this line")
	} else {
		to.DebugContext(ctx, r.Message)
	}
	return nil
}
