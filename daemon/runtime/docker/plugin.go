package docker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/supervise"
)

// serve opens the driver's socket until ctx ends. Docker calls it by HTTP: a POST with
// JSON for each call.
func (d *Docker) serve(ctx context.Context) error {
	path := pluginSocket(d.Config.Node.Socket)
	err := os.Remove(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return d.noPlugin(ctx, err)
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		return d.noPlugin(ctx, err)
	}
	// Everybody may connect: those who may not call get a reason.
	if err := os.Chmod(path, 0o666); err != nil {
		return d.noPlugin(ctx, err)
	}
	srv := &http.Server{Handler: d.calls(), ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 30 * time.Second,
		IdleTimeout: time.Minute, ConnContext: withUser, ConnState: bounded()}
	defer context.AfterFunc(ctx, func() { srv.Close() })()
	if err := srv.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve Docker's network driver: %w", err)
	}
	return nil
}

const maxConnections = 128

// bounded closes the connections that are too many: a user who opens them must not take the
// daemon's file descriptors.
func bounded() func(net.Conn, http.ConnState) {
	var open atomic.Int32
	return func(c net.Conn, s http.ConnState) {
		switch s {
		case http.StateNew:
			if open.Add(1) > maxConnections {
				c.Close()
			}
		case http.StateClosed:
			open.Add(-1)
		}
	}
}

// noPlugin leaves the reason for Status. All else works without the driver.
func (d *Docker) noPlugin(ctx context.Context, err error) error {
	d.mu.Lock()
	d.plugin = fmt.Errorf("open the socket of the network driver: %w", err)
	d.mu.Unlock()
	d.Log.Error("Docker cannot use networks of the cluster", "err", err)
	<-ctx.Done()
	return nil
}

// calls are the calls of Docker's protocols for network and IPAM drivers.
func (d *Docker) calls() http.Handler {
	mux := http.NewServeMux()
	for path, h := range map[string]http.HandlerFunc{
		"/Plugin.Activate": fixed(map[string]any{"Implements": []string{"NetworkDriver", "IpamDriver"}}),

		// The MAC is the one thing by which a request for an IPv6 address can be
		// matched with that for the IPv4 address.
		"/IpamDriver.GetCapabilities": fixed(map[string]any{"RequiresMACAddress": true}),
		"/IpamDriver.GetDefaultAddressSpaces": fixed(map[string]any{
			"LocalDefaultAddressSpace": addressSpace, "GlobalDefaultAddressSpace": addressSpace}),
		"/IpamDriver.RequestPool":    answer(d.Part, d.requestPool),
		"/IpamDriver.ReleasePool":    answer(d.Part, d.releasePool),
		"/IpamDriver.RequestAddress": answer(d.Part, starting(d.requestAddress)),
		"/IpamDriver.ReleaseAddress": answer(d.Part, d.releaseAddress),

		// Each Docker has its own list of networks, which this package keeps complete.
		"/NetworkDriver.GetCapabilities":             fixed(map[string]any{"Scope": "local", "ConnectivityScope": "global"}),
		"/NetworkDriver.CreateNetwork":               answer(d.Part, d.createNetwork),
		"/NetworkDriver.DeleteNetwork":               answer(d.Part, d.deleteNetwork),
		"/NetworkDriver.CreateEndpoint":              answer(d.Part, d.createEndpoint),
		"/NetworkDriver.DeleteEndpoint":              answer(d.Part, d.deleteEndpoint),
		"/NetworkDriver.EndpointOperInfo":            answer(d.Part, d.endpointInfo),
		"/NetworkDriver.Join":                        answer(d.Part, starting(d.join)),
		"/NetworkDriver.Leave":                       fixed(empty{}), // DeleteEndpoint follows
		"/NetworkDriver.ProgramExternalConnectivity": answer(d.Part, starting(d.publish)),
		"/NetworkDriver.RevokeExternalConnectivity":  answer(d.Part, d.unpublish),
		"/NetworkDriver.DiscoverNew":                 fixed(empty{}),
		"/NetworkDriver.DiscoverDelete":              fixed(empty{}),
	} {
		mux.HandleFunc("POST "+path, h)
	}
	return mux
}

type empty struct{}

// fixed answers every call with v.
func fixed(v any) http.HandlerFunc {
	return answer(nil, func(context.Context, empty) (any, error) { return v, nil })
}

// answerTime is below the 30 seconds after which dockerd gives up, so that it gets the reason.
const answerTime = 25 * time.Second

// maxRequest is enough for all 65 535 ports of each protocol: Docker names each port of a range by itself.
const maxRequest = 64 << 20

// answer makes a handler of a function. An error travels in an answer with status 200,
// and `docker run` shows it.
func answer[Q, A any](part *supervise.Part, f func(context.Context, Q) (A, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), answerTime)
		defer cancel()
		var q Q
		var out any
		err := checkUser(ctx)
		if err == nil {
			if err = json.NewDecoder(http.MaxBytesReader(w, r.Body, maxRequest)).Decode(&q); err != nil && r.ContentLength != 0 {
				err = fmt.Errorf("request of Docker: %w", err)
			} else if !part.Do(func() { out, err = f(ctx, q) }) {
				err = errors.New("internal error, see the daemon's log")
			}
		}
		if err != nil {
			text := "nodenet: " + err.Error()
			out = map[string]string{"Err": text, "Error": text} // the network's and the IPAM protocol's
		}
		w.Header().Set("Content-Type", "application/vnd.docker.plugins.v1.1+json")
		_ = json.NewEncoder(w).Encode(out) // the caller has gone
	}
}

type userKey struct{}

// withUser notes who connected.
func withUser(ctx context.Context, c net.Conn) context.Context {
	raw, err := c.(*net.UnixConn).SyscallConn()
	if err != nil {
		return ctx
	}
	_ = raw.Control(func(fd uintptr) {
		if cred, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
			ctx = context.WithValue(ctx, userKey{}, cred.Uid)
		}
	})
	return ctx
}

var errRootless = errors.New("rootless Docker cannot use networks of the cluster, because its containers are in a network " +
	"namespace of their own: run this container with the Docker of root, or publish its port and add the port as a backend")

// checkUser refuses everybody but root.
func checkUser(ctx context.Context) error {
	if uid, ok := ctx.Value(userKey{}).(uint32); !ok || uid != 0 {
		return errRootless
	}
	return nil
}
