package ingress

import (
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/ingress/http1"
)

// connLimit is how many connections all ports take at once; others wait. Each may need a second
// file for its backend. A tenth of the process's files is for streams, and a tenth for its other parts.
func connLimit() int {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		return 400 // of the 1024 files that a process has at least
	}
	return int(min(files.Cur, 1<<20) * 2 / 5)
}

// mostFields limits a request's headers and announced trailers. Each costs a hundred bytes, however short it is.
const mostFields = 200

// weigh returns the number of a request's fields, and about how many bytes of memory they take.
func weigh(r *http.Request) (fields, size int) {
	size = len(r.Method) + len(r.RequestURI) + len(r.Host)
	for _, h := range [...]http.Header{r.Header, r.Trailer} {
		for name, values := range h {
			fields, size = fields+max(len(values), 1), size+len(name)
			for _, v := range values {
				size += len(v)
			}
		}
	}
	return fields, size + 100*fields
}

// refuseFields ends the connection of a request with too many fields. net/http would keep them in memory while it
// waits for the body, or for the client to read.
func refuseFields(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor > 1 {
		http1.Abort(r)
		return
	}
	http.NewResponseController(w).SetReadDeadline(time.Now())
	http.NewResponseController(w).SetWriteDeadline(time.Now().Add(time.Second))
	w.Header().Set("Connection", "close")
	http.Error(w, "too many headers", http.StatusRequestHeaderFieldsTooLarge)
}

// limited is a listener that shares its limit with others.
type limited struct {
	net.Listener
	slots chan struct{} // one for each connection
	done  chan struct{}
	close func() error
}

func limit(ln net.Listener, slots chan struct{}) net.Listener {
	l := &limited{Listener: ln, slots: slots, done: make(chan struct{})}
	l.close = sync.OnceValue(func() error { close(l.done); return ln.Close() })
	return l
}

// Accept implements net.Listener.
func (l *limited) Accept() (net.Conn, error) {
	select {
	case l.slots <- struct{}{}:
	case <-l.done:
		return nil, net.ErrClosed
	}
	c, err := l.Listener.Accept()
	if err != nil {
		<-l.slots
		return nil, err
	}
	return &client{http1.NewSocket(c), sync.OnceFunc(func() { <-l.slots })}, nil
}

// Close implements net.Listener.
func (l *limited) Close() error { return l.close() }

// client is a connection that has a slot.
type client struct {
	*http1.Socket
	free func()
}

// Close implements net.Conn.
func (c *client) Close() error {
	defer c.free()
	return c.Socket.Close()
}
