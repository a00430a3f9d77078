package ingress

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"time"
)

// upload is the body of a request, which outlasts a backend that refuses the connection.
// The server closes it. A nil upload is no body.
type upload struct {
	io.ReadCloser

	mu      sync.Mutex
	err     error       // of the client's side; not io.EOF
	timeout *time.Timer // nil: none runs
	limit   time.Duration
}

// pauses stops the route's timeout during each read: waiting for the client is not the backend's fault.
func (u *upload) pauses(timeout *time.Timer, limit time.Duration) {
	if u != nil {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.timeout, u.limit = timeout, limit
	}
}

// Read implements io.Reader.
func (u *upload) Read(b []byte) (int, error) {
	u.mu.Lock()
	if u.timeout != nil {
		u.timeout.Stop()
	}
	u.mu.Unlock()
	n, err := u.ReadCloser.Read(b)
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.timeout != nil {
		u.timeout.Reset(u.limit)
	}
	if err != nil && err != io.EOF {
		u.err = fmt.Errorf("%w: %w", errBody, err)
	}
	return n, err
}

// Close implements io.Closer.
func (u *upload) Close() error { return nil }

var errBody = errors.New("read the request's body")

// fault returns why the client's body could not be read, or nil.
func (u *upload) fault() error {
	if u == nil {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.err
}
