package docker

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
)

// client has the few calls of Docker's API that are needed here.
type client struct {
	http   *http.Client
	socket string
}

func newClient(socket string) *client {
	dialer := &net.Dialer{}
	return &client{socket: socket, http: &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, "unix", socket)
		},
		IdleConnTimeout: time.Minute,
	}}}
}

// listens reports whether a program has the socket open. It sends no request, so a call of the driver may ask.
func (c *client) listens() bool {
	conn, err := net.DialTimeout("unix", c.socket, time.Second)
	if err == nil {
		conn.Close()
	}
	return !api.IsDown(err)
}

// callTime is how long a call may take. Docker makes a network in well under a second,
// but not while it starts.
const callTime = 30 * time.Second

// refusal is an answer of Docker that is an error.
type refusal struct {
	status int
	text   string
}

func (e *refusal) Error() string { return "Docker: " + e.text }

// statusOf returns the HTTP status of an answer that is an error; 0: Docker did not answer.
func statusOf(err error) int {
	if r, ok := errors.AsType[*refusal](err); ok {
		return r.status
	}
	return 0
}

// call sends a request and decodes the answer into out, which may be nil.
func (c *client) call(ctx context.Context, method, path string, query url.Values, body, out any) error {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	resp, err := c.send(ctx, method, path, query, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if out == nil {
		return nil
	}
	if err := json.NewDecoder(resp.Body).Decode(out); err != nil {
		return fmt.Errorf("response of Docker to %s %s: %w", method, path, err)
	}
	return nil
}

func (c *client) send(ctx context.Context, method, path string, query url.Values, body any) (*http.Response, error) {
	var b []byte
	if body != nil {
		var err error
		if b, err = json.Marshal(body); err != nil {
			return nil, fmt.Errorf("encode request to Docker: %w", err)
		}
	}
	r, err := http.NewRequestWithContext(ctx, method, "http://docker"+path+"?"+query.Encode(), bytes.NewReader(b))
	if err != nil {
		return nil, fmt.Errorf("query Docker: %w", err)
	}
	r.Header.Set("Content-Type", "application/json")
	resp, err := c.http.Do(r)
	if err != nil {
		return nil, fmt.Errorf("query Docker: %w", err)
	}
	if resp.StatusCode < 300 {
		return resp, nil
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<16))
	var e struct{ Message string }
	if json.Unmarshal(text, &e) != nil || e.Message == "" {
		e.Message = resp.Status
	}
	return nil, &refusal{resp.StatusCode, e.Message}
}

// version asks for that of the runtime.
func (c *client) version(ctx context.Context) (string, error) {
	var v struct{ Version string }
	err := c.call(ctx, http.MethodGet, "/version", nil, nil, &v)
	return v.Version, err
}

// major returns the first number of a version; 0: it has none.
func major(version string) int {
	first, _, _ := strings.Cut(version, ".")
	n, _ := strconv.Atoi(first)
	return n
}

// dockerNetwork is a network as Docker has it.
type dockerNetwork struct {
	ID              string `json:"Id,omitempty"`
	Name            string
	Driver          string
	Scope           string `json:",omitempty"`
	EnableIPv6      bool
	ConfigOnly      bool `json:",omitempty"`
	IPAM            ipamConfig
	Labels, Options map[string]string `json:",omitempty"`
}

type ipamConfig struct {
	Driver  string
	Options map[string]string
	Config  []ipamPool
}

type ipamPool struct{ Subnet string }

// container is a container as Docker has it.
type container struct {
	ID             string `json:"Id"`
	Name           string // with a slash before it
	Created        time.Time
	ResolvConfPath string
	State          struct {
		Pid    int
		Status string
		Paused bool
		Health *struct{ Status string }
	}
	Config struct {
		Labels       map[string]string
		ExposedPorts map[string]struct{}
		Hostname     string
		StopSignal   string
		StopTimeout  *int // seconds
	}
	HostConfig struct {
		NetworkMode     string
		DNS             []string
		AutoRemove      bool
		PublishAllPorts bool
		PortBindings    map[string][]struct{ HostPort string }
	}
	NetworkSettings struct {
		SandboxID string
		Networks  map[string]struct {
			NetworkID                    string
			Aliases, Links               []string
			IPAddress, GlobalIPv6Address string
		}
	}
}

// event is something that happened in Docker.
type event struct {
	Type, Action string
	Actor        struct {
		ID         string
		Attributes map[string]string
	}
}

// A runtime that has just ended often starts again. Most machines do not have it at all.
var reconnects = backoff.Policy{First: 250 * time.Millisecond, Most: 5 * time.Second}

// follow calls handle for each event until ctx ends, over one connection after the other. begun and ended
// are called for each that began.
func (c *client) follow(ctx context.Context, begun func(), handle func(event), ended func(error)) {
	for wait := reconnects.First; ctx.Err() == nil; wait = reconnects.Next(wait) {
		began := false
		err := c.events(ctx, func() { began = true; begun() }, handle)
		if began && ctx.Err() == nil {
			wait = reconnects.First
			ended(err)
		}
		if wait < reconnects.Most {
			backoff.Sleep(ctx, wait)
		} else {
			c.awaitSocket(ctx)
		}
	}
}

// awaitSocket returns at the next poll at which the socket may exist, or when ctx ends.
func (c *client) awaitSocket(ctx context.Context) {
	for reconcile.Sleep(ctx, reconcile.Poll) {
		if _, err := os.Stat(c.socket); !errors.Is(err, os.ErrNotExist) {
			return
		}
	}
}

// events calls handle for each event until the connection ends. begun is called once
// nothing is missed any more.
func (c *client) events(ctx context.Context, begun func(), handle func(event)) error {
	resp, err := c.send(ctx, http.MethodGet, "/events", url.Values{"filters": {`{"type":["network","container"]}`}}, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	begun()
	for dec := json.NewDecoder(resp.Body); ; {
		var e event
		if err := dec.Decode(&e); err != nil {
			return fmt.Errorf("events of Docker: %w", err)
		}
		handle(e)
	}
}
