// Package control serves the control API on unix sockets and checks who calls.
package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/internal/redact"
	"nodenet/internal/state"
	"nodenet/spec"
)

// maxBody bounds a request to the control socket. One with a whole file may have maxFile.
const (
	maxBody = 1 << 20
	maxFile = 32 << 20
)

// How long a connection may take for its header, and rest between requests.
const (
	headerWait = 5 * time.Second
	idleWait   = 30 * time.Second
)

// Server is the control API on two sockets: one for root and the group nodenet, and
// one next to it from which every user may read.
type Server struct {
	// Record gets an event for each request that changes something. It may be set before Run.
	Record func(api.Event)
	// Warning returns the api.WarningHeader for such a request, or "". It may be set before Run.
	Warning func() string

	full, ro             http.Server
	fullSocket, roSocket net.Listener
}

// Listen opens the sockets: path, and the read-only one next to it. A caller must
// make sure that no other daemon uses them.
func Listen(path string, routes Routes, log *slog.Logger) (*Server, error) {
	var s *Server
	mux := audit(log, func(e api.Event) { s.Record(e) }, warn(func() string { return s.Warning() }, routes.Mux()))
	s = &Server{
		Record:  func(api.Event) {},
		Warning: func() string { return "" },
		full: http.Server{Handler: routes.resolve(mux), ReadHeaderTimeout: headerWait, IdleTimeout: idleWait,
			ConnContext: withCredentials},
		// Every user may connect to this one, and must not keep our descriptors: the
		// longest answer is the doctor's.
		ro: http.Server{Handler: routes.resolve(limited(mux)), ConnContext: withCredentials,
			ReadHeaderTimeout: headerWait, ReadTimeout: headerWait,
			IdleTimeout: idleWait, WriteTimeout: 30 * time.Second},
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, fmt.Errorf("create control socket's directory: %w", err)
	}
	os.Remove(api.StoppedFile(path)) // mostly there is none
	gid := -1
	if g, err := user.LookupGroup(group); err == nil {
		gid, _ = strconv.Atoi(g.Gid)
	}
	var err error
	if s.fullSocket, err = listenUnix(path, 0o660, gid); err != nil {
		return nil, err
	}
	if s.roSocket, err = listenUnix(api.ReadOnlySocket(path), 0o666, -1); err != nil {
		s.fullSocket.Close()
		return nil, err
	}
	s.roSocket = &perUser{Listener: s.roSocket, open: make(map[uint32]int)}
	return s, nil
}

// warn adds a warning to the responses to changes. A burst of attachments must not wait for views.
func warn(warning func() string, h http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if auditedBy(w) != nil && !routeOf(r).Is(OwnWarning) && !routeOf(r).Is(OfWorkloads) {
			if text := warning(); text != "" {
				w.Header().Set(api.WarningHeader, text)
			}
		}
		h.ServeHTTP(w, r)
	}
}

// limited is for the socket that every user may connect to.
func limited(h http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && !routeOf(r).Is(OfWorkloads) {
			Fail(w, api.Errorf(api.CodeForbidden, "this socket is read-only: to change something, run as root or as a "+
				"member of group nodenet"))
			return
		}
		h.ServeHTTP(w, r)
	}
}

// listenUnix replaces the socket of a dead daemon. The state directory's lock guarantees
// that it is dead.
func listenUnix(path string, mode os.FileMode, gid int) (net.Listener, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("replace control socket: %w", err)
	}
	// Created closed, opened once owner and mode are right.
	old := unix.Umask(0o177)
	l, err := net.Listen("unix", path)
	unix.Umask(old)
	if err != nil {
		return nil, fmt.Errorf("listen on control socket: %w", err)
	}
	if gid >= 0 {
		if err := os.Chown(path, -1, gid); err != nil {
			l.Close()
			return nil, fmt.Errorf("give control socket to group nodenet: %w", err)
		}
	}
	if err := os.Chmod(path, mode); err != nil {
		l.Close()
		return nil, fmt.Errorf("open control socket: %w", err)
	}
	return l, nil
}

// Run answers requests until ctx ends.
func (s *Server) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.full.Serve(s.fullSocket) })
	g.Go(func() error { return s.ro.Serve(s.roSocket) })
	g.Go(func() error {
		<-ctx.Done()
		stop, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		return errors.Join(s.full.Shutdown(stop), s.ro.Shutdown(stop))
	})
	if err := g.Wait(); err != nil && !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

type credKey struct{}

// withCredentials adds the credentials of the process that connected.
func withCredentials(ctx context.Context, c net.Conn) context.Context {
	if n, ok := c.(*counted); ok {
		c = n.UnixConn
	}
	uc, ok := c.(*net.UnixConn)
	if !ok {
		return ctx
	}
	cred := credentials(uc)
	if cred == nil {
		return ctx
	}
	return context.WithValue(ctx, credKey{}, cred)
}

// Besides root, the members of the first group may use the whole API, and those of the
// second may attach and detach workloads.
const (
	group         = "nodenet"
	workloadGroup = "nodenet-workloads"
)

// Allowed checks the credentials of the process that connected. The socket's mode does
// the same, but somebody may have changed it. Without credentials nothing is allowed.
func Allowed(ctx context.Context) bool { return isMember(ctx, group) }

type peerKey struct{}

// FromPeer marks a request that another node has forwarded, once it is known to read only. Guard lets it pass. It
// is never Allowed, so that it gets no secrets.
func FromPeer(ctx context.Context) context.Context { return context.WithValue(ctx, peerKey{}, true) }

// MayAsk reports whether a request may read what is costly, such as what all nodes must be asked for.
func MayAsk(ctx context.Context) bool { return ctx.Value(peerKey{}) != nil || Allowed(ctx) }

// isMember reports whether the process that connected runs as root, or as a member of a group.
func isMember(ctx context.Context, group string) bool {
	cred, ok := ctx.Value(credKey{}).(*unix.Ucred)
	if !ok {
		return false
	}
	if cred.Uid == 0 || int(cred.Uid) == os.Geteuid() {
		return true
	}
	g, err := user.LookupGroup(group)
	if err != nil {
		return false
	}
	ids := []string{strconv.Itoa(int(cred.Gid))}
	if u, err := user.LookupId(strconv.Itoa(int(cred.Uid))); err == nil {
		more, _ := u.GroupIds()
		ids = append(ids, more...)
	}
	return slices.Contains(ids, g.Gid)
}

// Fail answers a request with an error. An api.Error sets the status.
func Fail(w http.ResponseWriter, err error) {
	e := &api.Error{}
	errors.As(err, &e)
	e = &api.Error{Message: redact.Text(err.Error(), spec.Hide), Code: e.Code}
	if _, ok := errors.AsType[*state.Unsupported](err); ok {
		e.Code = api.CodeInvalid
	}
	status := http.StatusInternalServerError
	switch e.Code {
	case api.CodeNotFound:
		status = http.StatusNotFound
	case api.CodeExists, api.CodeReadOnly, api.CodeDiffers, api.CodeProtected:
		status = http.StatusConflict
	case api.CodeInvalid:
		status = http.StatusBadRequest
	case api.CodeForbidden:
		status = http.StatusForbidden
	case api.CodeNoAnswer, api.CodeOlderNode:
		status = http.StatusBadGateway
	case api.CodeNotReady:
		status = http.StatusServiceUnavailable
	case api.CodeExhausted:
		status = http.StatusInsufficientStorage
	}
	reply(w, status, e)
}

func reply(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // an error means that the caller hung up
}

// Guard refuses requests unless they come from root or the group nodenet. do is the
// action for the message.
func Guard(do string, h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !MayAsk(r.Context()) && (!routeOf(r).Is(OfWorkloads) || !isMember(r.Context(), workloadGroup)) {
			Fail(w, api.Errorf(api.CodeForbidden, "not allowed: only root and members of group nodenet may %s", do))
			return
		}
		h(w, r)
	}
}

// Decode reads the body of a request. Unknown fields are an error.
func Decode(w http.ResponseWriter, r *http.Request, q any) error {
	limit := int64(maxBody)
	if routeOf(r).Is(WithFile) {
		limit = maxFile
	}
	dec := json.NewDecoder(http.MaxBytesReader(w, r.Body, limit))
	dec.DisallowUnknownFields()
	if err := dec.Decode(q); err != nil {
		if errors.As(err, new(*http.MaxBytesError)) {
			return api.Invalid("request to %s: larger than %d bytes, the limit for a request: send it in parts",
				r.URL.Path, limit)
		}
		return api.Invalid("request to %s: %v", r.URL.Path, err)
	}
	if s := auditedBy(w); s != nil {
		s.decoded(q)
	}
	return nil
}

// Stream answers a request with one JSON object a line. The function that it returns
// sends one at once.
func Stream[T any](w http.ResponseWriter) (send func(T)) {
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.WriteHeader(http.StatusOK)
	enc, out := json.NewEncoder(w), http.NewResponseController(w)
	return func(v T) {
		_ = enc.Encode(redact.Value(v))
		_ = out.Flush()
	}
}

// answer sends the result of a request. Only callers who are Allowed get its secrets.
func answer(w http.ResponseWriter, r *http.Request, v any, err error) {
	if s := auditedBy(w); s != nil && err == nil {
		s.outcome = outcomeOf(v)
	}
	if err == nil && !Allowed(r.Context()) {
		v = redact.Value(v)
	}
	if err != nil {
		Fail(w, err)
		return
	}
	reply(w, http.StatusOK, v)
}

// Get handles a request without parameters.
func Get[T any](fn func(context.Context) (T, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		v, err := fn(r.Context())
		answer(w, r, v, err)
	}
}

// Query handles a request with parameters.
func Query[T any](fn func(context.Context, url.Values) (T, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		v, err := fn(r.Context(), r.URL.Query())
		answer(w, r, v, err)
	}
}

// Post handles a request that changes something.
func Post[Q, A any](fn func(context.Context, Q) (A, error)) http.HandlerFunc {
	return Guard("change things", func(w http.ResponseWriter, r *http.Request) {
		var q Q
		if err := Decode(w, r, &q); err != nil {
			Fail(w, err)
			return
		}
		v, err := fn(r.Context(), q)
		answer(w, r, v, err)
	})
}

// Do is Post without an answer.
func Do[Q any](fn func(context.Context, Q) error) http.HandlerFunc {
	return Post(func(ctx context.Context, q Q) (api.Empty, error) { return api.Empty{}, fn(ctx, q) })
}

// Delete deletes the record with the key in the query.
func Delete(fn func(context.Context, string) error) http.HandlerFunc {
	return Guard("change things", func(w http.ResponseWriter, r *http.Request) {
		answer(w, r, api.Empty{}, fn(r.Context(), r.URL.Query().Get("key")))
	})
}
