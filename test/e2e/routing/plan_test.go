package routing

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

const planNetwork = `network pods 10.244.0.0/16 fd00:244::/112 {
    pin 10.244.{$NODENET_INDEX}.0/24
    masquerade except 192.168.1.50 203.0.113.0/24
    masquerade except fd00:1::50
}
`

// Workloads keep their address towards routed sites (kube-router#871).
func TestPlanMasqueradeExcept(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: planNetwork})
	w := s.Workload(2, "w", "")
	s.Run("node2", "ip address add fd00:1::12/64 dev eth0 nodad")
	for _, last := range []string{"50", "51"} {
		pc := s.Host("pc"+last, "192.168.1."+last)
		pc.Run("ip address add fd00:1::" + last + "/64 dev eth0 nodad")
		pc.Run("ip route add 10.0.0.0/8 via 192.168.1.12")
		pc.Run("ip route add fd00:244::/112 via fd00:1::12")
		pc.Serve(80)
	}
	const get = "curl -sS -m 20 http://"
	for host, seen := range map[string]string{"192.168.1.50": w.Addr, "192.168.1.51": "192.168.1.12",
		"[fd00:1::50]": "fd00:244::", "[fd00:1::51]": "fd00:1::12"} {
		s.Want(w.Run(get+host), "saw "+seen)
	}

	t.Log("an exception grants no trust: only replies pass, and only at the workload's node")
	s.Serve("outside", "site", 80)
	w.Serve(80)
	s.Run("router", "ip route replace 10.244.0.0/16 via 192.168.1.12")
	s.Want(w.Run(get+"203.0.113.10"), "saw "+w.Addr)
	s.Fail("outside", "curl -sS -m 1 http://"+w.Addr)
	s.Run("router", "ip route replace 10.244.0.0/16 via 192.168.1.11")
	s.Want(s.Fail("node2", "nodectl explain --from w 203.0.113.10:80"), "masquerade except", "trust add 203.0.113.10")
	s.Run("node1", "nodectl trust add 203.0.113.0/24")
	s.Want(w.Run(get+"203.0.113.10"), "saw "+w.Addr)

	t.Log("a network of the cluster changes its exceptions while it is in use")
	s.Run("node2", "nodectl network add apps 10.60.0.0/16 --masquerade-except 192.168.1.48/30,192.168.1.51,::/0")
	app := s.Workload(2, "app", "--network apps")
	s.Want(app.Run(get+"192.168.1.51"), "saw "+app.Addr)
	exported := s.Run("node2", "nodectl export")
	s.Want(exported, "masquerade except 192.168.1.48/30 192.168.1.51 ::/0$")
	s.Run("node2", "nodectl network add apps --masquerade --replace")
	s.Want(app.Run(get+"192.168.1.50"), "saw 192.168.1.12")
	s.File("cluster", strings.Replace(exported, "48/30 192.168.1.51", "50", 1))
	s.Run("node2", "nodectl apply -f "+filepath.Join(s.Dir(), "cluster"))
	s.Want(app.Run(get+"192.168.1.51"), "saw 192.168.1.12")
	s.Want(app.Run(get+"192.168.1.50"), "saw "+app.Addr)
}

// planRequest sends a request over an open connection.
func planRequest(c net.Conn) error {
	_, err := io.WriteString(c, "GET / HTTP/1.1\r\nHost: example.com\r\n\r\n")
	if err := errors.Join(err, c.SetReadDeadline(time.Now().Add(time.Minute))); err != nil {
		return err
	}
	r, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return err
	}
	return r.Body.Close()
}

// planDial returns a connection that has had a response.
func planDial(t *testing.T, from *scenario.Workload, to string) (c net.Conn) {
	t.Helper()
	if err := from.Do(func() (err error) { c, err = net.DialTimeout("tcp", to, time.Minute); return err }); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if err := planRequest(c); err != nil {
		t.Fatalf("%s: %v", to, err)
	}
	return c
}

// planLab starts two nodes with the ingress at 198.51.100.2, and a service at 198.51.100.1 whose backend is on node1.
func planLab(t *testing.T, blocks string) *scenario.Scenario {
	s := scenario.Up(t, lab.Options{Nodes: 2, Stopped: true, Nodefile: planNetwork + "ingress / web\n" + blocks})
	for i := 1; i <= 2; i++ {
		file := filepath.Join(s.Lab.Node(i).Dir, "Nodefile")
		text, err := os.ReadFile(file)
		edited := strings.Replace(string(text), "node {\n", "node {\ningress_address 198.51.100.2\n", 1)
		if err := errors.Join(err, os.WriteFile(file, []byte(edited), 0o644),
			s.Lab.Start(t.Context(), fmt.Sprint("node", i))); err != nil {
			t.Fatal(err)
		}
	}
	s.Until("node2", "nodectl peers", "node1 .*alive")
	s.Workload(1, "web", "--label app=web").Serve(80)
	s.Run("node1", "nodectl service add web --vip 10.96.1.1 --port 80 --node-port 30080 --select app=web --address 198.51.100.1")
	s.Until("node2", "nodectl ingress ls", " 1/1")
	s.Applied(2)
	return s
}

// A drain waits for the connections that pass the node, although it has no backend (antrea#8355, kube-vip#1220).
func TestPlanDrainWithStaticRoutes(t *testing.T) {
	s := planLab(t, "")
	local, pc := s.Workload(2, "local", ""), s.Host("pc", "192.168.1.50")
	pc.Run("ip route replace default via 192.168.1.12")
	s.Run("node2", "nodectl trust add 192.168.1.50")
	s.Want(s.Run("node1", "nodectl announcements --node node2"), `^198.51.100.1 +address +web.default +static +unmanaged`,
		`^198.51.100.2 +address +ingress +static`)
	for _, target := range []string{"web", "198.51.100.2", "--from 203.0.113.10 198.51.100.1:80",
		"--from 203.0.113.10 198.51.100.2:80"} {
		s.Want(s.Run("node2", "nodectl explain "+target), "need a static route")
	}
	passing := []net.Conn{planDial(t, pc, "198.51.100.1:80"), planDial(t, pc, "198.51.100.2:80"), planDial(t, pc, "10.96.1.1:80")}
	spared := []net.Conn{planDial(t, local, "198.51.100.1:80"), planDial(t, local, "10.96.1.1:80"),
		planDial(t, pc, "192.168.1.12:30080")}

	const left = " +1 connection left; remove the next hop node2"
	const progress = "sh -c 'nodectl node drain node2 --timeout 1ms; echo status $?'"
	s.Until("node1", progress, "address 198.51.100.1"+left, "address 198.51.100.2"+left, "address 10.96.0.0/12"+left,
		"^check +node node2 +1 connection by its own address", "status 1")
	s.Want(s.Run("node1", "nodectl node drain node2 --deadline 1s"), "drained and idle",
		"^check +address 198.51.100.1 +remove the next hop node2")
	for _, c := range passing {
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
			t.Errorf("to %s: %v, want a reset", c.RemoteAddr(), err)
		}
	}
	for _, c := range spared {
		if err := planRequest(c); err != nil {
			t.Errorf("from %s to %s: %v", c.LocalAddr(), c.RemoteAddr(), err)
		}
	}

	t.Log("the route still brings connections")
	planDial(t, pc, "198.51.100.1:80")
	s.Until("node1", progress, "^keeps +address 198.51.100.1 +1 connection since the deadline", "status 1")
	s.Want(s.Fail("node1", "nodectl node drain node1"), "^keeps +address 198.51.100.2 +no other node")

	t.Log("a stateful router sees no reply to a client on the nodes' LAN (metallb#1887)")
	pc.Run("ip route replace default via 192.168.1.1")
	s.Shell("router", `sysctl -w net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.eth0.send_redirects=0
ip route add 198.51.100.1 via 192.168.1.11
nft 'add table inet filter; add chain inet filter forward { type filter hook forward priority 0; ct state invalid drop; }'`)
	pc.Fail("curl -sS -m 1 http://198.51.100.1")
	s.Run("router", "nft insert rule inet filter forward iifname eth0 oifname eth0 ip daddr 198.51.100.0/24 accept")
	s.Want(pc.Run("curl -sS -m 20 http://198.51.100.1"), "web saw 192.168.1.50")
}
