package routing

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/bird"
	"nodenet/test/harness/scenario"
)

// The external addresses of movingLab.
const (
	routed4, routed6       = "198.51.100.1", "2001:db8:100::1"
	routedWeb4, routedWeb6 = "198.51.100.2", "2001:db8:100::2"
	onLAN4, onLAN6         = "192.168.1.200", "fd00:1::200"
)

var routedAddrs = []string{routed4, routed6, routedWeb4, routedWeb6}

// movingLab is a dual-stack lab with a backend on each node. Its router hashes by ports.
type movingLab struct {
	*scenario.Scenario
	nodes   []string
	outside *scenario.Workload
	ingress []string // its addresses
}

func (m *movingLab) must(err error) {
	m.T().Helper()
	if err != nil {
		m.T().Fatal(err)
	}
}

// upMoving adds the lines of o.Nodefile to the lab's own.
func upMoving(s *scenario.Scenario, o lab.Options) *movingLab {
	s.T().Helper()
	return upWithIngress(s, o, func(*movingLab) []string { return []string{routedWeb4, routedWeb6} })
}

// upWithIngress is upMoving with a choice of the ingress's addresses, which is made before the daemons start.
func upWithIngress(s *scenario.Scenario, o lab.Options, choose func(*movingLab) []string) *movingLab {
	s.T().Helper()
	o.Stopped = true
	o.Nodefile += "network pods 10.244.0.0/16 fd00:10:244::/112 {\nmasquerade\n}\nservices 10.96.0.0/12 fd00:10:96::/108\n" +
		"ingress / web\n"
	s.Up(o)
	m := &movingLab{Scenario: s, outside: s.Existing(s.Lab.Name() + "-out")}
	s.Shell("router", `sysctl -qw net.ipv4.fib_multipath_hash_policy=3 \
  net.ipv6.fib_multipath_hash_policy=3 net.ipv4.fib_multipath_hash_fields=0x37 net.ipv6.fib_multipath_hash_fields=0x37`)
	bird.AddIPv6(s.T(), s.Lab)
	for i := 1; i <= o.Nodes; i++ {
		m.nodes = append(m.nodes, s.Lab.Node(i).Name)
	}
	m.ingress = choose(m)
	for i := 1; i <= o.Nodes; i++ {
		n := s.Lab.Node(i)
		file := filepath.Join(n.Dir, "Nodefile")
		text, err := os.ReadFile(file)
		edited := strings.Replace(string(text), "node {\n", "node {\ningress_address "+strings.Join(m.ingress, " ")+"\n", 1)
		m.must(errors.Join(err, os.WriteFile(file, []byte(edited), 0o600), s.Lab.Start(s.T().Context(), n.Name)))
	}
	for i, node := range m.nodes {
		s.Until(node, "nodectl routes", `(?s)(10\.244\.\d+\.0/24.*){`+fmt.Sprint(o.Nodes-1)+`}`)
		m.serve(s.Workload(i+1, "w"+node, "--label app=web --label at="+node))
	}
	s.Run("node1", "nodectl service add web --port 80:8080 --select app=web --address "+routed4+" --address "+routed6)
	s.Run("node1", "nodectl service add lan --port 80:8080 --select app=web --announce --address "+onLAN4+" --address "+onLAN6)
	m.settle()
	return m
}

// settle waits until each node has all backends in its rules.
func (m *movingLab) settle() {
	m.T().Helper()
	for i, node := range m.nodes {
		all := fmt.Sprintf(` .* (%[1]d/%[1]d|%[2]d/%[2]d)`, len(m.nodes), 2*len(m.nodes))
		m.Until(node, "nodectl service ls", `^web\.default`+all, `^lan\.default`+all)
		m.Applied(i + 1)
	}
}

// serve starts a server that returns the body of each request, and keeps idle connections.
func (m *movingLab) serve(w *scenario.Workload) {
	server := &http.Server{ReadHeaderTimeout: time.Hour,
		Handler: http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body) // the client notices a short one
			to.Header().Set("Backend", w.Node)
			_, _ = to.Write(body)
		})}
	for _, network := range []string{"tcp4", "tcp6"} {
		m.must(w.Do(func() error {
			l, err := net.Listen(network, ":8080")
			if err == nil {
				go func() { _ = server.Serve(l) }()
			}
			return err
		}))
	}
	m.T().Cleanup(func() { _ = server.Close() })
}

// route sets the router's next hops of the routed addresses.
func (m *movingLab) route(nodes ...int) {
	m.T().Helper()
	var script string
	for _, a := range routedAddrs {
		script += "\nip route replace " + a
		for _, i := range nodes {
			lan := "192.168.1.1"
			if netip.MustParseAddr(a).Is6() {
				lan = "fd00:1::1"
			}
			script += fmt.Sprint(" nexthop via ", lan, i)
		}
	}
	m.Shell("router", script)
}

// owner waits until a node other than not announces an address of the LAN, and returns it.
func (m *movingLab) owner(addr, not string) (node string) {
	m.T().Helper()
	m.Eventually("a node announces "+addr, time.Minute, func() error {
		for _, node = range m.nodes {
			out, _ := m.Exec(node, "nodectl service show lan")
			if node != not && strings.Contains(out, addr+" announced by "+node+" (this node)") {
				return nil
			}
		}
		return errors.New("none does")
	})
	return node
}

// learned waits until the router sends an address of the LAN to a node.
func (m *movingLab) learned(addr, node string) {
	m.T().Helper()
	m.Until("router", "ip neigh show "+addr, m.Match(m.Run(node, "ip link show eth0"), `ether (\S+)`))
}

// heldConn is an open connection of the host outside.
type heldConn struct {
	net.Conn
	reader  *bufio.Reader
	backend string // its node
}

// exchange sends a request of several full segments, and reads them back.
func (c *heldConn) exchange(limit time.Duration) error {
	body := strings.Repeat("x", 5000)
	_ = c.SetDeadline(time.Now().Add(limit)) // a closed connection fails below
	if _, err := fmt.Fprintf(c, "POST / HTTP/1.1\r\nHost: web\r\nContent-Length: %d\r\n\r\n%s", len(body), body); err != nil {
		return err
	}
	resp, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		return err
	}
	c.backend = resp.Header.Get("Backend")
	got, err := io.ReadAll(resp.Body)
	if err == nil && string(got) != body {
		err = fmt.Errorf("%s: %s with %d bytes", c.RemoteAddr(), resp.Status, len(got))
	}
	return errors.Join(err, resp.Body.Close())
}

// heldConns are used together.
type heldConns []*heldConn

// hold opens count working connections to each address.
func (m *movingLab) hold(count int, addrs ...string) (conns heldConns) {
	m.T().Helper()
	m.must(m.outside.Do(func() error {
		for i := range count * len(addrs) {
			dialer := net.Dialer{Timeout: time.Minute, KeepAlive: -1}
			c, err := dialer.Dial("tcp", net.JoinHostPort(addrs[i/count], "80"))
			if err != nil {
				return err
			}
			conns = append(conns, &heldConn{Conn: c, reader: bufio.NewReader(c)})
		}
		return nil
	}))
	m.T().Cleanup(slices.Clone(conns).close)
	m.kept("at first", conns)
	return conns
}

func (h heldConns) close() {
	for _, c := range h {
		_ = c.Close() // it may be closed already
	}
}

// broken uses all connections once, and returns the errors.
func (h heldConns) broken(limit time.Duration) (errs []error) {
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, c := range h {
		all.Go(func() {
			if err := c.exchange(limit); err != nil {
				mu.Lock()
				defer mu.Unlock()
				errs = append(errs, err)
			}
		})
	}
	all.Wait()
	return errs
}

// busy uses all connections until stop is called, which returns the errors of the first round that had any.
func (h heldConns) busy() (stop func() []error) {
	end, result := make(chan struct{}), make(chan []error, 1)
	go func() {
		for last := false; ; {
			select {
			case <-end:
				last = true
			case <-time.After(100 * time.Millisecond):
			}
			if errs := h.broken(time.Minute); last || len(errs) > 0 {
				result <- errs
				return
			}
		}
	}()
	return func() []error { close(end); return <-result }
}

// kept fails the test if a connection breaks during some steps, or is broken after them.
func (m *movingLab) kept(when string, conns heldConns, steps ...func()) {
	m.T().Helper()
	stop := conns.busy()
	for _, step := range steps {
		step()
	}
	if errs := stop(); len(errs) > 0 {
		for _, node := range m.nodes {
			rules, _ := m.Exec(node, "sh -c 'nft list ruleset | grep -E \"dup to|jump wait|counter.*tcp reset\"'")
			m.T().Logf("%s:\n%s", node, rules)
		}
		m.T().Fatalf("%s: %d of %d connections broke: %v", when, len(errs), len(conns), errs[:min(len(errs), 5)])
	}
}
