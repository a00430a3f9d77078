package names

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"time"
)

// site is a web route of the container, whose backend is in this test.
type site struct {
	*container
	end chan bool // each value ends a long request
}

func newSite(c *container) *site {
	c.t.Helper()
	c.Run(`printf 'node {\n    ingress_drain 10m\n}\n' >> /etc/nodenet/Nodefile
		systemctl restart nodenet
		nodectl service add slow --port 80:7001 --backend 192.168.1.11
		nodectl ingress add / slow`)
	w := &site{container: c, end: make(chan bool, 1)}
	var backend net.Listener
	w.inside(func() (err error) { backend, err = net.Listen("tcp4", "192.168.1.11:7001"); return err })
	srv := &http.Server{Handler: http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(to, "begin\n")
		if r.URL.Path == "/long" {
			http.NewResponseController(to).Flush()
			select {
			case <-w.end:
				_, _ = io.WriteString(to, "end\n")
			case <-r.Context().Done():
			}
		}
	})}
	go func() { _ = srv.Serve(backend) }() // until the cleanup closes it
	c.t.Cleanup(func() { srv.Close() })
	c.s.Eventually("the route leads to the backend", soon, func() error {
		if line, _ := w.ask("/"); line != "begin\n" {
			return fmt.Errorf("answer %q", line)
		}
		return nil
	})
	return w
}

func (w *site) inside(f func() error) { inNetns(w.t, w.Netns(), f) }

// ask returns the first line of an answer, and the rest.
func (w *site) ask(path string) (line string, r *bufio.Reader) {
	var conn net.Conn
	w.inside(func() (err error) { conn, err = net.Dial("tcp4", "192.168.1.11:80"); return err })
	w.t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(3 * soon))
	fmt.Fprintf(conn, "GET %s HTTP/1.0\r\n\r\n", path)
	r = bufio.NewReader(conn)
	if answer, err := http.ReadResponse(r, nil); err == nil {
		r = bufio.NewReader(answer.Body)
	}
	line, _ = r.ReadString('\n')
	return line, r
}

// begins returns the rest of an answer that must begin.
func (w *site) begins(path, when string) *bufio.Reader {
	w.t.Helper()
	line, rest := w.ask(path)
	if line != "begin\n" {
		w.t.Fatalf("%s: the answer begins with %q", when, line)
	}
	return rest
}

// finishes lets a long request end, which must still run.
func (w *site) finishes(rest *bufio.Reader, when string) {
	w.t.Helper()
	w.end <- true
	if line, _ := rest.ReadString('\n'); line != "end\n" {
		w.t.Fatalf("%s: the request ended with %q", when, line)
	}
}

func (c *container) pid(unit string) string {
	return c.Run("systemctl show -p MainPID --value " + unit)
}

func (c *container) untilNext(unit, before string) {
	c.t.Helper()
	// One question: between two, the process may end.
	c.Until(`eval "$(systemctl show -p ActiveState -p MainPID ` + unit + `)"
		[ $ActiveState = active ] && [ $MainPID != 0 ] && [ $MainPID != ` + before + ` ]`)
}

// inDaemon: without the entry's unit, a restart waits for a running web request, longer than systemd would wait
// for a silent daemon, and new requests are answered in the meantime.
func (w *site) inDaemon() {
	const limit = 10 * time.Second // systemd's
	w.Run(fmt.Sprintf(`mkdir -p /run/systemd/system/nodenet.service.d
		printf '[Service]\nTimeoutStopSec=%s\n' > /run/systemd/system/nodenet.service.d/limit.conf
		systemctl daemon-reload`, limit))
	before, rest := w.pid("nodenet"), w.begins("/long", "before the restart")
	w.Run("systemctl restart --no-block nodenet")
	w.Until(`[ "$(systemctl show -p ActiveState --value nodenet)" = deactivating ]`)
	time.Sleep(limit + limit/5) // the limit has to pass: the daemon is to outlast it
	w.begins("/", "while the daemon waits")
	if w.pid("nodenet") != before {
		w.t.Error("the daemon did not wait for the request")
	}
	w.finishes(rest, "restart")
	w.untilNext("nodenet", before)
}

const entry = "nodenet-web-entry"

// inOwnUnit: the entry has no rights, and neither process ends with the other. Its socket is the same throughout.
func (w *site) inOwnUnit() {
	socket := func() string {
		return w.RunTools("ss -Hlnte 'sport = :80' 2>/dev/null | grep -o 'ino:[0-9]*'")
	}
	same := socket()
	w.Run("cp /share/" + entry + ".unit /etc/systemd/system/" + entry + ".service; systemctl daemon-reload; systemctl restart nodenet")
	rest, first := w.begins("/long", "with the unit"), w.pid(entry)
	rights := w.Run("cd /proc/" + first + "; cat status; systemctl show -p MemoryMax " + entry)
	for _, line := range []string{`^Uid:\s+[1-9]`, `^CapBnd:\s+0+$`, `^MemoryMax=\d+$`} {
		w.s.Want(rights, line)
	}
	if seen := w.Run("cd /proc/" + first + "/root; find run/nodenet var/lib/nodenet etc/nodenet -mindepth 1"); seen != "" {
		w.t.Errorf("the entry sees:\n%s", seen)
	}
	w.Until("nodectl status | grep '^ingress  *ok .*1 route$'")
	w.s.Want(w.Run("nodectl ingress trace http://192.168.1.11/"), "192.168.1.11:7001")

	w.Run("nodectl ingress add photos.test slow; nodectl ingress ca >/ca.pem")
	ca := w.Path("/ca.pem")
	secure := func() error {
		_, err := w.TryTools("curl -sf --noproxy '*' --cacert " + ca + " --resolve photos.test:443:192.168.1.11 " +
			"--fail-early https://photos.test/ https://192.168.1.11/")
		return err
	}
	w.Run("systemctl restart nodenet; nodectl wait --converged; systemctl stop nodenet")
	if err := secure(); err != nil {
		w.t.Errorf("TLS while the daemon is stopped: %v", err)
	}
	w.Run("systemctl start nodenet")
	daemon := w.pid("nodenet")
	w.Run("systemctl kill --kill-whom=main -s KILL nodenet")
	w.untilNext("nodenet", daemon)
	w.Until("nodectl status | grep '^ingress  *ok .*2 routes'")
	w.finishes(rest, "after three daemons")

	daemon = w.pid("nodenet")
	w.Run("systemctl kill -s KILL " + entry)
	w.untilNext(entry, first)
	rest = w.begins("/long", "after a crash of the entry")
	if w.pid("nodenet") != daemon {
		w.t.Error("the daemon has ended with the entry")
	}
	w.Until("nodectl status | grep '^ingress  *warn .*was restarted'")

	old := w.pid(entry)
	w.Run("cp /share/nodectl /usr/bin/nodectl.new; mv /usr/bin/nodectl.new /usr/bin/nodectl; systemctl restart nodenet")
	w.Until("nodectl status | grep '^ingress  *ok .*nodectl was replaced'")
	w.begins("/", "during the upgrade")
	w.finishes(rest, "upgrade")
	w.untilNext(entry, old)

	rest, old = w.begins("/long", "after the upgrade"), w.pid(entry)
	w.Run("systemctl restart --no-block " + entry)
	w.Until("nodectl status | grep '^ingress .*request to stop'")
	w.s.Want(w.Run("nodectl status"), `^ingress +ok `) // the upgrade has left no warning
	w.finishes(rest, "restart of the entry")
	w.untilNext(entry, old)
	w.s.Eventually("the next entry has its certificates", soon, secure)
	if now := socket(); now != same {
		w.t.Errorf("port 80 has socket %s, at first %s", now, same)
	}
}

// shutDown: the machine does not wait for a request.
func (w *site) shutDown() {
	rest := w.begins("/long", "before the shutdown")
	_, _ = w.Try("systemctl poweroff") // the shutdown may end this command too
	if _, err := rest.ReadString('\n'); errors.Is(err, os.ErrDeadlineExceeded) {
		w.t.Error("the shutdown waits for a request")
	}
	w.AwaitShutdown()
}
