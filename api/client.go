package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"syscall"

	"nodenet/spec"
)

// maxAnswer bounds what the client reads of one answer. A table of 100 000
// endpoints is about 40 MB of JSON.
const maxAnswer = 256 << 20

// UserAgent marks the requests of Client.
const UserAgent = "nodenet"

// Client talks to the control socket of one node. The zero value is not
// usable: call NewClient. It is safe for concurrent use and holds connections
// open until Close.
//
// Its methods are the requests that programs need most; Get, Post and Delete are for
// all others. Each returns *Error when the node refused the request, so that a caller
// branches with errors.As on its Code, and *UnreachableError without a daemon.
type Client struct {
	socket string
	node   string // that requests are forwarded to; empty: none
	http   *http.Client
}

// NewClient returns a client for the control socket at this path. It does not
// connect: the first request does.
func NewClient(socket string) *Client {
	dialer := &net.Dialer{}
	return &Client{
		socket: socket,
		http: &http.Client{Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				c, err := dialer.DialContext(ctx, "unix", socket)
				if errors.Is(err, fs.ErrPermission) {
					// Every user may read, on the other socket.
					if ro, roErr := dialer.DialContext(ctx, "unix", ReadOnlySocket(socket)); roErr == nil {
						return ro, nil
					}
				}
				return c, err
			},
			MaxIdleConns: 4,
		}},
	}
}

// ReadOnlySocket returns the path of the socket next to a control socket from which
// every user may read.
func ReadOnlySocket(socket string) string { return strings.TrimSuffix(socket, ".sock") + "-ro.sock" }

// Close drops idle connections. The client stays usable.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Status returns the state of the node and its view of the cluster.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return Get[Status](ctx, c, PathStatus)
}

// Endpoints returns the endpoints of all nodes.
func (c *Client) Endpoints(ctx context.Context) ([]Endpoint, error) {
	return Get[[]Endpoint](ctx, c, PathEndpoints)
}

// Services returns the services with their backends as this node sees them.
func (c *Client) Services(ctx context.Context) ([]Service, error) {
	return Get[[]Service](ctx, c, PathServices)
}

// Service returns one service, its connections counted. The name is
// NAME.NAMESPACE.
func (c *Client) Service(ctx context.Context, name string) (Service, error) {
	return Get[Service](ctx, c, PathService+"?name="+url.QueryEscape(name))
}

// Networks returns the networks of the node, those of its Nodefile included.
func (c *Client) Networks(ctx context.Context) ([]spec.Network, error) {
	return Get[[]spec.Network](ctx, c, PathNetworks)
}

// AddNetwork makes a network on all nodes and returns it with what was chosen for it, such
// as a range. It is on this node by then. If it exists with the same settings, nothing changes.
func (c *Client) AddNetwork(ctx context.Context, n spec.Network) (spec.Network, error) {
	return Post[spec.Network](ctx, c, PathNetworks, n)
}

// RemoveNetwork removes a network that AddNetwork made, unless it has workloads.
func (c *Client) RemoveNetwork(ctx context.Context, name string) error {
	return Delete(ctx, c, PathNetworks, name)
}

// Attach adds interfaces to a network namespace. When it returns, the endpoints are
// durable, and links, addresses and routes are in the kernel.
func (c *Client) Attach(ctx context.Context, r AttachRequest) (Attachment, error) {
	if strings.HasPrefix(r.Netns, "/proc/") { // a PID may mean another process to the daemon
		r.NetnsID = NetnsID(r.Netns)
	}
	return Post[Attachment](ctx, c, PathAttach, r)
}

// Detach undoes Attach. Without an attachment it does nothing.
func (c *Client) Detach(ctx context.Context, r DetachRequest) error {
	return c.do(ctx, http.MethodPost, PathDetach, r, nil)
}

// Check returns an attachment, or an *Error with CodeDiffers when the kernel differs from
// its record.
func (c *Client) Check(ctx context.Context, r DetachRequest) (Attachment, error) {
	return Post[Attachment](ctx, c, PathCheck, r)
}

// Token makes a join credential.
func (c *Client) Token(ctx context.Context, r TokenRequest) (Token, error) {
	return Post[Token](ctx, c, PathToken, r)
}

// UnreachableError is the error without a daemon on the control socket.
type UnreachableError struct {
	Socket string
	Err    error // of dial(2), as package net reports it
	// Stopped is the daemon's reason for refusing to run; empty: not known.
	Stopped string
	// Host is the other machine that has the socket; empty: this one. With a Host, Err is the whole reason.
	Host string
}

// StoppedFile returns the path, next to a control socket, of the file in which a daemon
// that refuses to run leaves its reason. The next start removes it.
func StoppedFile(socket string) string { return strings.TrimSuffix(socket, ".sock") + ".stopped" }

func unreachable(socket string, err error) *UnreachableError {
	e := &UnreachableError{Socket: socket, Err: err}
	if b, err := os.ReadFile(StoppedFile(socket)); err == nil {
		e.Stopped = strings.TrimSpace(string(b))
	}
	return e
}

// IsDown reports whether no process listens on the unix socket that a call was for.
func IsDown(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED)
}

func (e *UnreachableError) Error() string {
	const start = "start it with `systemctl start nodenet` or `nodectl run`, or name another socket with --socket"
	switch {
	case e.Host != "":
		return fmt.Sprintf("%s: %v", e.Host, e.Err)
	case e.Stopped != "" && IsDown(e.Err):
		return "the nodenet daemon does not run: " + e.Stopped
	case errors.Is(e.Err, fs.ErrNotExist):
		return fmt.Sprintf("the nodenet daemon is not running: there is no control socket %s: %s", e.Socket, start)
	case errors.Is(e.Err, syscall.ECONNREFUSED):
		return fmt.Sprintf("the nodenet daemon is not running: no process listens on the control socket %s: %s",
			e.Socket, start)
	case errors.Is(e.Err, syscall.EAGAIN): // the backlog is full
		return fmt.Sprintf("the nodenet daemon accepts no connections on %s: it is frozen or overloaded: check "+
			"`systemctl status nodenet` and the load of its host", e.Socket)
	case errors.Is(e.Err, fs.ErrPermission):
		return fmt.Sprintf("connect to the control socket %s: permission denied: run as root or as a member of the "+
			"group that owns the socket (nodenet)", e.Socket)
	}
	return fmt.Sprintf("connect to the control socket %s: %v", e.Socket, e.Err)
}

func (e *UnreachableError) Unwrap() error { return e.Err }

// Get returns the answer at one of the paths, which may have a query.
func Get[T any](ctx context.Context, c *Client, path string) (v T, err error) {
	err = c.do(ctx, http.MethodGet, path, nil, &v)
	return v, err
}

// Post sends a request to one of the paths.
func Post[T any](ctx context.Context, c *Client, path string, request any) (v T, err error) {
	err = c.do(ctx, http.MethodPost, path, request, &v)
	return v, err
}

// Delete removes the record with a key.
func Delete(ctx context.Context, c *Client, path, key string) error {
	return c.do(ctx, http.MethodDelete, path+"?key="+url.QueryEscape(key), nil, nil)
}

// do sends one request and decodes the answer into v, unless v is nil.
func (c *Client) do(ctx context.Context, method, path string, body, v any) error {
	resp, err := c.send(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	answer := io.LimitReader(resp.Body, maxAnswer)
	if v == nil {
		_, err := io.Copy(io.Discard, answer)
		return err
	}
	if err := json.NewDecoder(answer).Decode(v); err != nil {
		return fmt.Errorf("decode the response to %s %s: %w", method, path, err)
	}
	return nil
}

// stream sends one request whose answer is a stream of objects. It calls next with
// each until next returns true or an error, and returns the last one.
func stream[T any](ctx context.Context, c *Client, method, path string, body any,
	next func(*T) (done bool, err error)) (last T, err error) {
	resp, err := c.send(ctx, method, path, body)
	if err != nil {
		return last, err
	}
	defer resp.Body.Close()
	for dec, done := json.NewDecoder(resp.Body), false; !done && err == nil; {
		var v T
		if err := dec.Decode(&v); ctx.Err() != nil {
			return last, ctx.Err()
		} else if CodeOf(err) == CodeNoAnswer {
			return last, err
		} else if err != nil {
			return last, fmt.Errorf("the daemon stopped: %w", err)
		}
		last = v
		done, err = next(&v)
	}
	return last, err
}

// send sends a request and returns the answer, unless it is an error.
func (c *Client) send(ctx context.Context, method, path string, body any) (*http.Response, error) {
	req, err := c.request(ctx, method, path, body)
	if err != nil {
		return nil, fmt.Errorf("create request %s %s: %w", method, path, err)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		if down, ok := errors.AsType[*UnreachableError](err); ok && ctx.Err() == nil {
			return nil, down
		}
		if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" && ctx.Err() == nil {
			return nil, unreachable(c.socket, op.Err)
		}
		// A *url.Error repeats the artificial URL.
		if ue, ok := errors.AsType[*url.Error](err); ok {
			err = ue.Err
		}
		if CodeOf(err) == CodeNoAnswer { // the transport has given up, and says why
			return nil, err
		}
		return nil, fmt.Errorf("%s %s on %s: %w", method, path, c.socket, err)
	}
	if resp.StatusCode >= 400 {
		defer resp.Body.Close()
		return nil, answerError(resp, method, path)
	}
	return resp, nil
}

// request encodes a request, for the client's node.
func (c *Client) request(ctx context.Context, method, path string, body any) (_ *http.Request, err error) {
	var encoded []byte
	if body != nil {
		if encoded, err = json.Marshal(body); err != nil {
			return nil, err
		}
	}
	if drops := Drops(ctx); len(drops) > 0 && method == http.MethodPost {
		path += "?" + url.Values{DropParameter: {strings.Join(drops, ",")}}.Encode()
	}
	if c.node != "" {
		method, path, encoded = http.MethodGet, forwardPath(c.node, method, path, encoded), nil
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://nodenet"+path, bytes.NewReader(encoded))
	if err != nil {
		return nil, err
	}
	req.Header.Set("User-Agent", UserAgent)
	if command, ok := ctx.Value(commandKey{}).(string); ok && method != http.MethodGet {
		req.Header.Set(CommandHeader, command)
	}
	if encoded != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	return req, nil
}

// answerError turns a failed answer into an *Error, also one that is not JSON.
func answerError(resp *http.Response, method, path string) error {
	b, err := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	if err != nil {
		return fmt.Errorf("read the response to %s %s: %w", method, path, err)
	}
	e := new(Error)
	if json.Unmarshal(b, e) == nil && e.Message != "" {
		if strings.Contains(e.Message, "json: unknown field") {
			e.Message += " (is the daemon older than this nodectl?)"
		}
		return e
	}
	e = &Error{Message: fmt.Sprintf("%s %s: %s", method, path, resp.Status)}
	if text := strings.TrimSpace(string(b)); text != "" {
		e.Message += ": " + text
	}
	if resp.StatusCode == http.StatusNotFound {
		e.Message += " (is the daemon older than this nodectl?)"
		e.Code = CodeNotFound
	}
	return e
}
