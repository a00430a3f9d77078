package ingress

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

// TestWithdrawnGrant: a device's WebSockets and downloads end when it loses their route, and not before.
func TestWithdrawnGrant(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header["Upgrade"] == nil {
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
			return
		}
		c, _, _ := http.NewResponseController(w).Hijack()
		defer c.Close()
		fmt.Fprint(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		_, _ = io.Copy(c, c)
	})
	with := func(grants ...spec.DeviceGrants) *state.View {
		v := declared(t, []string{"private.example.com web; private", "named.example.com web; client 127.0.0.1/32"},
			service("web", 80, at))
		v.DeviceRange = netip.MustParsePrefix("127.0.0.0/24")
		for _, g := range grants {
			phone := &state.Device{Name: "phone", Addr: netip.MustParseAddr("127.0.0.1"), Grants: g, NamedRoutes: true}
			v.Devices = append(v.Devices, state.DeviceView{Device: phone})
		}
		return v
	}
	s, srv := front(t, with(spec.DeviceGrants{Ingress: true}))
	open := func(host, fields string) net.Conn {
		c, err := net.Dial("tcp", srv.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		_ = c.SetDeadline(time.Now().Add(time.Minute))
		fmt.Fprintf(c, "GET / HTTP/1.1\r\nHost: %s\r\n%s\r\n", host, fields)
		if r, err := http.ReadResponse(bufio.NewReader(c), nil); err != nil || r.StatusCode > http.StatusOK {
			t.Fatalf("%s: %v, %v", host, r, err)
		}
		return c
	}
	echoes := func(when string, c net.Conn) {
		fmt.Fprint(c, "x")
		if _, err := c.Read(make([]byte, 1)); err != nil {
			t.Errorf("%s: %v", when, err)
		}
	}
	ends := func(what string, c net.Conn) {
		if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s stays open", what)
		}
	}
	const upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n"
	socket, named := open("private.example.com", upgrade), open("named.example.com", upgrade)
	download := open("private.example.com", "")

	s.install(newTable(with(spec.DeviceGrants{Ingress: true, Exit: true})))
	echoes("after a further grant", socket)
	s.install(newTable(with(spec.DeviceGrants{})))
	ends("the WebSocket", socket)
	ends("the download", download)
	echoes("on the route that names the device", named)
	s.install(newTable(with()))
	ends("the WebSocket of a removed device", named)
}
