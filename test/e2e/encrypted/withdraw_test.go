package encrypted

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"time"

	"nodenet/test/harness/scenario"
)

// endless responds to each request with a body that never ends, and reports the paths of those whose client has gone.
func endless(s *scenario.Scenario, namespace string, port int) (ended <-chan string) {
	var ln net.Listener
	inNamespace(s.T(), namespace, func() (err error) {
		ln, err = net.Listen("tcp4", fmt.Sprint(":", port))
		return err
	})
	paths := make(chan string, 100)
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
		paths <- r.URL.Path
	})}
	go func() { _ = server.Serve(ln) }()
	s.T().Cleanup(func() { _ = server.Close() })
	return paths
}

// download returns a connection of the device whose response has begun. It is idle, and sends no keepalives.
func (d *stockDevice) download(to, host string) (c net.Conn) {
	d.s.Eventually("a download from "+to, time.Minute, func() (err error) {
		inNamespace(d.s.T(), d.Name, func() error {
			c, err = (&net.Dialer{Timeout: 2 * time.Second, KeepAlive: -1}).Dial("tcp", to)
			return nil
		})
		if err != nil {
			return err
		}
		_ = c.SetDeadline(time.Now().Add(devicePatience))
		_, _ = fmt.Fprintf(c, "GET /%s HTTP/1.1\r\nHost: %[1]s\r\n\r\n", host)
		status := make([]byte, len("HTTP/1.1 200"))
		if _, err := io.ReadFull(c, status); string(status) != "HTTP/1.1 200" {
			return errors.Join(fmt.Errorf("response %q", status), err, c.Close())
		}
		return nil
	})
	return c
}

// withdraw: a device's open connections end with their grant (tailscale/tailscale#859), and the others stay.
func (s remote) withdraw(phone *stockDevice) {
	t := s.T()
	film := s.Workload(2, "farfilm", "--label app=film")
	ended := endless(s.Scenario, film.Name, 80)
	endless(s.Scenario, s.nas.Name, 5001)
	s.Shell("node1", `nodectl service add film --port 80 --select app=film
		nodectl ingress add film.home.arpa film --allow-http
		nodectl ingress add kept.home.arpa film --allow-http --client `+phone.addr)
	key := s.Match(s.Run("node1", "nodectl device ls -o json"), `"publicKey": "(.*)"`)
	grant := "nodectl device add phone --public-key " + key
	s.Run("node1", grant+" --ingress --network pods --lan 192.168.1.0/24@node2")
	lost := map[string]net.Conn{
		"network": phone.download(film.Addr+":80", "direct"),
		"lan":     phone.download("192.168.1.50:5001", "nas"),
		"ingress": phone.download("10.96.0.10:80", "film.home.arpa"),
	}
	kept := phone.download("10.96.0.10:80", "kept.home.arpa")
	defer func() { _ = kept.Close() }()

	s.Run("node1", grant+" --host-port 2222")
	for name, c := range lost {
		if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("the connection has outlasted the grant %s", name)
		}
		_ = c.Close()
	}
	_ = kept.SetDeadline(time.Now().Add(100 * time.Millisecond))
	if _, err := io.Copy(io.Discard, kept); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the route that names the device has lost its connection: %v", err)
	}
	for path, limit := "", time.After(devicePatience); path != "/film.home.arpa"; {
		select {
		case path = <-ended:
		case <-limit:
			t.Fatal("the backend's request has not ended")
		}
	}
	s.Run("node1", grant+" --lan 192.168.1.0/24@node2")
}
