package watchdog

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/api"
	"nodenet/internal/base/backoff"
	"nodenet/test/harness/bubble"
)

// daemon has the times that the steps of a request take.
type daemon struct{ login, ping, header, body time.Duration }

const never = 24 * time.Hour

func (d daemon) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx := r.Context()
	if r.URL.Path == "/" {
		backoff.Sleep(ctx, d.login+d.ping)
		return &http.Response{StatusCode: http.StatusNotFound, Body: http.NoBody}, nil
	}
	time.Sleep(d.login)
	httptrace.ContextClientTrace(ctx).WroteHeaders()
	if !backoff.Sleep(ctx, d.header) {
		return nil, ctx.Err()
	}
	out, in := io.Pipe()
	go func() {
		if backoff.Sleep(ctx, d.body) {
			_, _ = io.WriteString(in, `{"done":true}`)
		}
		_ = in.CloseWithError(ctx.Err())
	}()
	return &http.Response{StatusCode: http.StatusOK, Body: out}, nil
}

func TestWatch(t *testing.T) {
	type call func(context.Context, *api.Client) error
	get := func(node, path string) call {
		return func(ctx context.Context, c *api.Client) error {
			_, err := api.Get[api.Empty](ctx, c.Node(node), path)
			return err
		}
	}
	status := get("", api.PathStatus)
	two := func(ctx context.Context, c *api.Client) error {
		_ = status(ctx, c)
		return c.Detach(ctx, api.DetachRequest{})
	}
	stream := func(ctx context.Context, c *api.Client) error {
		_, err := c.Wait(ctx, true, 0, time.Hour, func(api.Progress) {})
		return err
	}
	const (
		waiting = `3s waiting for the daemon at a.sock, which does not respond \(up to 30s\)\n`
		failed  = `the nodenet daemon at a.sock did not respond for 30s`
	)
	frozen, slow := daemon{ping: never, header: never}, daemon{header: time.Minute}
	for name, c := range map[string]struct {
		daemon daemon
		call   call
		want   string
	}{
		"prompt":             {daemon{}, status, `0s <nil>`},
		"frozen":             {frozen, status, waiting + `30s ` + failed + `: it is frozen.*`},
		"two requests":       {frozen, two, waiting + `33s ` + failed + `, and may still carry out the request.*`},
		"frozen in a stream": {daemon{ping: never, body: never}, stream, waiting + `30s ` + failed + `.*`},
		"quiet stream":       {daemon{body: time.Minute}, stream, `1m0s <nil>`},
		"starved":            {daemon{ping: 20 * time.Second, header: time.Minute}, status, waiting + `1m0s <nil>`},
		"slow login":         {daemon{login: time.Minute}, status, `1m0s <nil>`},
		"slow request":       {slow, status, `10s waiting for the daemon, which runs .* GET /v1/status\n1m0s <nil>`},
		"another node":       {slow, get("b", api.PathStatus), `3s waiting for the response of node b\n1m0s <nil>`},
		"all nodes":          {slow, get("", api.PathStatusAll), `3s waiting for the responses of all nodes\n1m0s <nil>`},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var got strings.Builder
				began := time.Now()
				note := func(s string) { fmt.Fprintln(&got, time.Since(began), s) }
				w := &Transport{Next: c.daemon, Daemon: "a.sock", Limit: 30 * time.Second, Notice: note}
				err := c.call(t.Context(), w.Client())
				synctest.Wait()
				note(fmt.Sprint(err))
				if !regexp.MustCompile("^" + c.want + "\n$").MatchString(got.String()) {
					t.Errorf("got\n%swant\n%s", &got, c.want)
				}
			})
		})
	}
}
