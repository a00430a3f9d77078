package dnsproxy

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/base/netns"
	"nodenet/test/harness/needs"
)

// place is the path of a network namespace that ends with the test.
type place string

func newPlace(t *testing.T) place {
	var f *os.File
	err := netns.Alone(func() (err error) {
		f, err = netns.Open(netns.Current)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return place(fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), f.Fd()))
}

func (p place) run(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("nsenter", "--net="+string(p), "sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// serve responds to all queries with one record.
func (p place) serve(t *testing.T, at, record string) {
	handler := wire.HandlerFunc(func(w wire.ResponseWriter, q *wire.Msg) { _ = w.WriteMsg(reply(q, record)) })
	udp, tcp := &wire.Server{Handler: handler}, &wire.Server{Handler: handler}
	err := netns.In(string(p), func() (err error) {
		udp.PacketConn, err = net.ListenPacket("udp", at)
		if err == nil {
			tcp.Listener, err = net.Listen("tcp", at)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	plugintest.Start(t, udp)
	plugintest.Start(t, tcp)
}

func (p place) want(t *testing.T, name, record string) {
	t.Helper()
	err := netns.In(string(p), func() error {
		client := wire.Client{Timeout: time.Minute}
		m, _, err := client.Exchange(new(wire.Msg).SetQuestion(name, wire.TypeA), "127.0.0.11:53")
		if err == nil && !strings.HasSuffix(record, plugintest.Data(m)) {
			return fmt.Errorf("%s, want %s", plugintest.Data(m), record)
		}
		return err
	})
	if err != nil {
		t.Errorf("%s: %v", name, err)
	}
}

func TestLifeOfASandbox(t *testing.T) {
	needs.Root(t, "creates network namespaces")
	needs.Program(t, "nft")
	sandbox, host := newPlace(t), newPlace(t)
	sandbox.run(t, "ip link set lo up; ip link add eth0 type veth peer name port netns "+string(host)+`
		ip address add 10.244.0.2/24 dev eth0; ip link set eth0 up`)
	host.run(t, "ip address add 10.244.0.1/24 dev port; ip link set port up")
	// Docker's own rule also keeps pending responses translated when our table is deleted.
	sandbox.run(t, `nft 'table docker { chain out { type nat hook output priority -100;
		ip daddr 127.0.0.11 udp dport 53 dnat to 127.0.0.11:5353; }; }'`)
	sandbox.serve(t, "127.0.0.11:5353", ofDocker)
	// The last release has left these.
	sandbox.run(t, `nft 'table nodenet-dns { chain fallback-output {}; chain fallback-guard-eth0 {}; }'
		echo 1 >/proc/sys/net/ipv4/conf/eth0/route_localnet`)

	container := &oneContainer{facts: &Facts{}}
	handsOver := false
	node := Node{Cluster: &oneName{response: ofCluster}, HandsOver: func() bool { return handsOver }}
	node.SetUp = func() bool { return false }
	start := func() *Proxies {
		ps := New(node, container, nil)
		t.Cleanup(ps.Close)
		ps.Serve("a", string(sandbox))
		return ps
	}
	traces := func() string {
		return sandbox.run(t, "nft list tables; cat /proc/sys/net/ipv4/conf/eth0/route_localnet")
	}

	ps := start()
	sandbox.want(t, "db.", ofCluster)
	if got := traces() + sandbox.run(t, "nft list table nodenet-dns"); !strings.Contains(got, "\n0\n") || strings.Contains(got, "fallback") {
		t.Errorf("left of the last release:\n%s", got)
	}
	ps.Close()
	sandbox.want(t, "db.", ofDocker) // no process reads the sockets

	handsOver = true
	start().Close()
	node.SetUp = func() bool { return true } // this container is older than the setup
	ps = start()
	sandbox.want(t, "db.", ofCluster)
	container.left.Store(true)
	sandbox.want(t, "db.", ofDocker)
	ps.Changed("a")
	plugintest.WaitFor(t, "the end of the proxy", func() bool { return ps.find("a") == nil })

	container.left.Store(false)
	ps.Serve("a", string(sandbox))
	if got := traces(); got != "table ip docker\n0\n" {
		t.Errorf("left in the sandbox:\n%s", got)
	}
}

func TestSourceTo(t *testing.T) {
	needs.Root(t, "creates network namespaces")
	needs.Program(t, "nft")
	sandbox := newPlace(t)
	ns, err := openNamespace(string(sandbox))
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()
	sandbox.run(t, `ip link add eth0 up type veth peer name vpn0; ip link set vpn0 up
		ip address add 10.244.0.2/24 dev eth0; ip address add 10.8.0.2/24 dev vpn0`)
	for _, step := range []struct{ script, want string }{
		{"true", "invalid IP"},
		{"ip route add default via 10.244.0.1", "10.244.0.2"},
		{"ip route add default dev vpn0 table 7; ip rule add to 192.0.2.0/24 table 7", "10.8.0.2"},
		{`ip route flush table 7
			nft 'table vpn { chain out { type filter hook output priority 0; oifname eth0 drop; }; }'`, "invalid IP"},
	} {
		sandbox.run(t, step.script)
		if got := ns.sourceTo(netip.MustParseAddr("192.0.2.53")); got.String() != step.want {
			t.Errorf("after %s: %s, want %s", step.script, got, step.want)
		}
	}
	if HasEnded(ns.File) {
		t.Error("a container with interfaces has ended")
	}
	sandbox.run(t, "ip link delete eth0")
	if !HasEnded(ns.File) {
		t.Error("a container without interfaces has not ended")
	}
}
