// Package joined tests the DNS of Docker's containers that join a network, on servers without `runtime setup`.
package joined

import (
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/base/netns"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

func TestMain(m *testing.M) { scenario.Main(m) }

// site is a LAN with two name servers: the hosts' at 192.168.1.1, and an office's at 192.168.1.2.
type site struct {
	*scenario.Scenario
	lan     *servers.LAN
	asked   sync.Map // the names that the former has got
	sockets atomic.Uint32
}

func newSite(s *scenario.Scenario, lan *servers.LAN) *site {
	w := &site{Scenario: s, lan: lan}
	deb := servers.Package(s.T())
	lan.Put(filepath.Base(deb), deb)
	lan.Each("echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/test")
	if out, err := lan.Client("ip", "address", "add", "192.168.1.2/24", "dev", "br0").CombinedOutput(); err != nil {
		s.T().Fatalf("%v: %s", err, out)
	}
	public := []string{"example.com. A 192.0.2.1", "example.com. AAAA 2001:db8::1", "example.com. MX 10 mx.example.com.",
		"example.com. TXT v=spf1", "ads.example.com. A 192.0.2.2", "localhost.example.com. A 192.0.2.3", "nas. A 192.168.1.5",
		"db. A 192.168.1.6", "5.1.168.192.in-addr.arpa. PTR nas."}
	for i := range 100 {
		public = append(public, fmt.Sprintf("large.example.com. A 198.51.100.%d", i))
	}
	w.serve("192.168.1.1:53", &w.asked, public...)
	w.serve("192.168.1.2:53", new(sync.Map), "wiki.office. A 192.168.1.7", "cache. A 192.168.1.8")
	return w
}

func (w *site) serve(at string, asked *sync.Map, records ...string) {
	zone := plugintest.RRs(w.T(), strings.Join(records, "\n"))
	handler := wire.HandlerFunc(func(out wire.ResponseWriter, q *wire.Msg) {
		asked.Store(q.Question[0].Name, true)
		m := new(wire.Msg).SetRcode(q, wire.RcodeNameError)
		m.Authoritative = true
		m.RecursionAvailable = true
		for _, rr := range zone {
			if !strings.EqualFold(rr.Header().Name, q.Question[0].Name) {
				continue
			}
			m.Rcode = wire.RcodeSuccess
			if rr.Header().Rrtype == q.Question[0].Qtype {
				m.Answer = append(m.Answer, rr)
			}
		}
		if out.LocalAddr().Network() == "udp" {
			m.Truncate(wire.MinMsgSize)
		}
		_ = out.WriteMsg(m) // the client reports a lost response
	})
	udp, err := w.lan.ListenPacket(at)
	w.check(err)
	plugintest.Start(w.T(), &wire.Server{PacketConn: udp, Handler: handler})
	tcp, err := w.lan.Listen(at)
	w.check(err)
	plugintest.Start(w.T(), &wire.Server{Listener: tcp, Handler: handler})
}

func (w *site) check(err error) {
	w.T().Helper()
	if err != nil {
		w.T().Fatal(err)
	}
}

// container is a running one, whose queries the test sends.
type container struct {
	*site
	on          *servers.Server
	name, netns string
}

func (w *site) start(on *servers.Server, name, flags string) container {
	w.T().Helper()
	on.Run("docker run -d --init --name " + name + " " + flags + " bb sleep 1d")
	return w.find(on, name)
}

func (w *site) find(on *servers.Server, name string) container {
	w.T().Helper()
	key := on.Run("docker inspect -f '{{.NetworkSettings.SandboxKey}}' " + name)
	return container{site: w, on: on, name: name, netns: strings.TrimPrefix(key, "/var")}
}

// inside returns a script for its server that runs commands in its network.
func (c container) inside(commands string) string {
	return "nsenter --net=" + c.netns + " sh -e <<'END'\n" + commands + "\nEND"
}

// dial gives each socket a new port. A reused one continues its former flow, like the open socket of openSocket.
func (c container) dial(network, to string) (conn net.Conn, err error) {
	dialer := net.Dialer{Timeout: timeout}
	if network == "udp" {
		dialer.LocalAddr = &net.UDPAddr{Port: 6000 + int(c.sockets.Add(1)%26000)}
	}
	err = netns.In(c.on.Path(c.netns), func() error {
		conn, err = dialer.Dial(network, to)
		return err
	})
	return conn, err
}

const (
	embedded = "127.0.0.11:53"
	timeout  = 15 * time.Second // a query is never repeated
)

// exchange takes "NAME [TYPE]".
func exchange(conn net.Conn, question string) (*wire.Msg, error) {
	words := append(strings.Fields(question), "A")
	q := new(wire.Msg).SetQuestion(words[0]+".", wire.StringToType[words[1]])
	m, _, err := (&wire.Client{Timeout: timeout}).ExchangeWithConn(q, &wire.Conn{Conn: conn})
	return m, err
}

func (c container) query(network, question string) (*wire.Msg, error) {
	conn, err := c.dial(network, embedded)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return exchange(conn, question)
}

// gets checks expectations such as "db=10.244.": the data or the code of the response contains the second part.
func (c container) gets(network string, expectations ...string) error {
	for _, e := range expectations {
		question, want, _ := strings.Cut(e, "=")
		m, err := c.query(network, question)
		if err != nil {
			return fmt.Errorf("%s on %s, %s over %s: %w", c.name, c.on.Name, question, network, err)
		}
		if got := plugintest.Data(m); !strings.Contains(got, want) {
			return fmt.Errorf("%s on %s, %s over %s: %s, want %s", c.name, c.on.Name, question, network, got, want)
		}
	}
	return nil
}

func (c container) resolves(expectations ...string) {
	c.T().Helper()
	c.check(c.gets("udp", expectations...))
	c.check(c.gets("tcp", expectations...))
}

func (c container) willResolve(expectations ...string) {
	c.T().Helper()
	c.Eventually(c.name+" resolves", servers.Soon, func() error { return c.gets("udp", expectations...) })
}

// responses returns whole messages for the names that a container has without nodenet.
func (c container) responses(more ...string) (list []string) {
	c.T().Helper()
	questions := []string{"example.com", "eXample.com AAAA", "example.com MX", "example.com TXT", "example.com ANY",
		"large.example.com", "localhost.example.com", "none.example.com", "nas", "wiki.office", "5.1.168.192.in-addr.arpa PTR"}
	for _, question := range slices.Concat(questions, more) {
		for _, network := range []string{"udp", "tcp"} {
			m, err := c.query(network, question)
			c.check(err)
			m.Id = 0
			list = append(list, m.String())
		}
	}
	return list
}

// serveIn starts a container's own DNS proxy, which has one address for all names.
func (w *site) serveIn(c container, at string) {
	server := &wire.Server{Handler: wire.HandlerFunc(func(out wire.ResponseWriter, q *wire.Msg) {
		m := new(wire.Msg).SetReply(q)
		m.Answer = []wire.RR{plugintest.RR(q.Question[0].Name + " 60 A 203.0.113.1")}
		_ = out.WriteMsg(m) // the client reports a lost response
	})}
	w.check(netns.In(c.on.Path(c.netns), func() (err error) {
		server.PacketConn, err = net.ListenPacket("udp", at)
		return err
	}))
	plugintest.Start(w.T(), server)
}

// dockerState prints what must not change.
const dockerState = "cat /run/docker.pid /etc/docker/daemon.json 2>&1 || true"

// untouched succeeds in a network namespace that has nothing of nodenet.
const untouched = `! { nft list tables; ss -Hlntup; grep . /proc/sys/net/ipv4/conf/*/route_localnet; } | grep -E 'node(net|ctl)|:1$'`

// crashStandby kills a standby that serves, and waits for the next one.
const crashStandby = `unit=nodenet-dns-standby; pid=$(systemctl show -P MainPID $unit)
	until ls -l /proc/1/fd | grep -q memfd:view; do sleep 0.01; done; kill -KILL $pid
	while kill -0 $pid || ! systemctl is-active $unit; do sleep 0.01; done`

// awaitStandby waits until the standby has the container's sockets.
func (c container) awaitStandby() {
	c.T().Helper()
	c.on.Until(c.inside("ss -Hlnup | grep pid=$(systemctl show -P MainPID nodenet-dns-standby),"))
}
