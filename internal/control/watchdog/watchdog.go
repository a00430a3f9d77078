// Package watchdog keeps a client from waiting silently, or for ever, for a daemon that is frozen or starved. The kernel
// accepts connections for such a daemon, and some requests rightly take an hour, so a deadline would not do. Instead,
// a trivial request is sent beside each slow one, which any running daemon responds to.
package watchdog

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/api"
)

const (
	tick        = time.Second
	noticeAfter = 3 * time.Second
	slowAfter   = 10 * time.Second // the same for a daemon that runs
)

// Transport watches the requests of another one. It is safe for concurrent use.
type Transport struct {
	Next   http.RoundTripper
	Daemon string        // its socket or host, for messages
	Limit  time.Duration // of silence, after which a request fails with api.CodeNoAnswer
	Notice func(string)  // gets what a request waits for, at most once for each

	gaveUp atomic.Bool // so that a command with several requests waits only once
}

// Client returns a client that uses the transport.
func (t *Transport) Client() *api.Client { return api.NewClientVia(t.Daemon, t) }

// RoundTrip implements http.RoundTripper. The watch ends when the body of the response is closed.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(r.Context())
	var responded atomic.Bool
	// Until the request is sent, the user may be typing a password for SSH.
	trace := &httptrace.ClientTrace{WroteHeaders: sync.OnceFunc(func() {
		go func() { cancel(t.watch(ctx, r, &responded)) }()
	})}
	resp, err := t.Next.RoundTrip(r.WithContext(httptrace.WithClientTrace(ctx, trace)))
	if err != nil {
		defer cancel(nil)
		return nil, explain(ctx, err)
	}
	responded.Store(true)
	t.gaveUp.Store(false)
	resp.Body = &body{resp.Body, ctx, cancel}
	return resp, nil
}

// watch returns nil when ctx ends, or an error when the daemon has been silent for too long. It counts ticks instead of
// reading the clock, because this process may be suspended too.
func (t *Transport) watch(ctx context.Context, r *http.Request, responded *atomic.Bool) error {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	var waited, silent time.Duration
	var notice sync.Once
	var pong <-chan struct{}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-pong:
			pong, silent = nil, 0
			t.gaveUp.Store(false)
			continue
		case <-ticker.C:
		}
		if pong == nil {
			pong = t.ping(ctx)
		}
		waited, silent = waited+tick, silent+tick
		switch what := awaited(r, waited); {
		case silent >= noticeAfter && (silent >= t.Limit || t.gaveUp.Load()):
			t.gaveUp.Store(true)
			return t.noResponse(r)
		case silent >= noticeAfter:
			notice.Do(func() {
				t.Notice(fmt.Sprintf("waiting for the daemon at %s, which does not respond (up to %s)", t.Daemon, t.Limit))
			})
		case what != "" && !responded.Load():
			notice.Do(func() { t.Notice("waiting for " + what) })
		}
	}
}

// ping returns a channel that is closed when the daemon has responded, with "not found". An error counts too: a daemon
// that shuts down refuses connections while it finishes its requests.
func (t *Transport) ping(ctx context.Context) <-chan struct{} {
	pong := make(chan struct{})
	go func() {
		defer close(pong)
		_, _ = api.Get[api.Empty](ctx, api.NewClientVia(t.Daemon, t.Next), "/")
	}()
	return pong
}

// awaited returns what a request waits for while the daemon runs; empty: nothing that is worth a notice yet.
func awaited(r *http.Request, waited time.Duration) string {
	switch path := r.URL.Path; {
	case waited < noticeAfter, path == api.PathDNSTop, path == api.PathDNSWait: // the user has chosen their time
	case path == api.PathForward:
		return "the response of node " + r.URL.Query().Get("node")
	case path == api.PathStatusAll, path == api.PathDoctorAll:
		return "the responses of all nodes"
	case waited >= slowAfter:
		return "the daemon, which runs but has not finished " + r.Method + " " + path
	}
	return ""
}

func (t *Transport) noResponse(r *http.Request) error {
	outcome := ""
	if r.Method != http.MethodGet {
		outcome = ", and may still carry out the request"
	}
	return api.Errorf(api.CodeNoAnswer, "the nodenet daemon at %s did not respond for %s%s: it is frozen, or starved of CPU "+
		"or memory: check `systemctl status nodenet` and the load of its host, or run `systemctl restart nodenet`",
		t.Daemon, max(t.Limit, noticeAfter), outcome)
}

// explain replaces the error of a request that watch has ended.
func explain(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); err != nil && api.CodeOf(cause) == api.CodeNoAnswer {
		return cause
	}
	return err
}

type body struct {
	io.ReadCloser
	ctx    context.Context
	cancel context.CancelCauseFunc
}

func (b *body) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	return n, explain(b.ctx, err)
}

func (b *body) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}
