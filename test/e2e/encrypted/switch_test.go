package encrypted

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

const switchNodefile = `network pods 10.244.0.0/16 fd00:10:244::/112 {
    pin 10.244.{$NODENET_INDEX}.0/24
    masquerade
}
network routed 10.245.0.0/16 {
    overlay routes
    pin 10.245.{$NODENET_INDEX}.0/24
}
network segment 10.246.0.0/16 {
    overlay ethernet
}
network far 10.247.0.0/16 {
    overlay ethernet
    remote 203.0.113.10
}
services 10.96.0.0/12 fd00:10:96::/108
policy closed.default {
    select tier=closed
    deny ingress
}
`

// echoConn is a TCP connection that sends full-size packets both ways until the test ends.
type echoConn struct {
	name   string
	rounds chan error // receives each time that 16 KiB came back, if somebody waits
}

func openEcho(t *testing.T, from, to *scenario.Workload, addr string) *echoConn {
	t.Helper()
	_, port, _ := net.SplitHostPort(addr)
	port = strings.Replace(port, "3000", "700", 1) // the target of a node port
	var l net.Listener
	var near net.Conn
	err := netns.In("/run/netns/"+to.Name, func() (err error) { l, err = net.Listen("tcp", ":"+port); return err })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() { _, _ = io.Copy(c, c); _ = c.Close() }()
		}
	}()
	err = netns.In("/run/netns/"+from.Name, func() (err error) {
		near, err = net.DialTimeout("tcp", addr, time.Minute)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = near.Close() })
	e := &echoConn{name: from.Name + " to " + addr, rounds: make(chan error)}
	go e.run(t, near)
	return e
}

func (e *echoConn) run(t *testing.T, c net.Conn) {
	sent, got := make([]byte, 16<<10), make([]byte, 16<<10)
	pace := time.NewTicker(50 * time.Millisecond)
	defer pace.Stop()
	var err error // the first one stays
	for {
		if err == nil {
			_, _ = rand.Read(sent)
			_ = c.SetDeadline(time.Now().Add(time.Minute))
			if _, err = c.Write(sent); err == nil {
				_, err = io.ReadFull(c, got)
			}
			if err == nil && !bytes.Equal(sent, got) {
				err = errors.New("other bytes came back")
			}
		}
		select {
		case e.rounds <- err:
		case <-pace.C:
		case <-t.Context().Done():
			return
		}
	}
}

// check waits for a round that began after the call.
func (e *echoConn) check(t *testing.T, when string) {
	t.Helper()
	if err := errors.Join(<-e.rounds, <-e.rounds); err != nil {
		t.Fatalf("%s: connection of %s: %v", when, e.name, err)
	}
}

// TestSwitch: a running cluster is switched on and off under open connections, and works as before in between.
func TestSwitch(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 3, Nodefile: switchNodefile})
	client := s.Workload(1, "client", "--ip 10.244.1.2")
	web := s.Workload(2, "web", "--ip 10.244.2.2 --label app=web")
	closed := s.Workload(2, "closed", "--ip 10.244.2.3 --label tier=closed")
	routed1, routed2 := s.Workload(1, "routed1", "--network routed"), s.Workload(2, "routed2", "--network routed --ip 10.245.2.2")
	segment1, segment2 := s.Workload(1, "segment1", "--network segment"), s.Workload(2, "segment2", "--network segment")
	visitor := s.Host("visitor", "192.168.1.3")
	web.Serve(80)
	closed.Serve(80)
	s.Run("node2", "nodectl service add web --vip 10.96.1.1 --families ipv4,ipv6 --port http=80 --node-port 30080 --select app=web")
	s.Run("node2", "nodectl service add echo --vip 10.96.1.2 --port 7002 --node-port 30002 --select app=web")
	s.Run("node2", "nodectl service add echo2 --vip 10.96.1.3 --port 7003 --select app=web")
	s.Run("node2", "nodectl ingress add / web")

	const get = "curl -sS --max-time 2 "
	works := func() {
		t.Helper()
		for _, c := range [][3]string{
			{"client", "http://10.244.2.2/", `^web saw 10\.244\.1\.2$`},
			{"client", "http://[fd00:10:244::202]/", `^web saw fd00:10:244::102$`},
			{"client", "-4 http://web/", `^web saw 10\.244\.1\.2$`},
			{"client", "-6 http://web/", `^web saw fd00:10:244::102$`},
			{"visitor", "http://192.168.1.11:30080/", `^web saw 192\.168\.1\.3$`},
			{"visitor", "http://192.168.1.13/", `^web saw `},
		} {
			s.Until(scenario.Machine, "ip netns exec "+c[0]+" "+get+c[1], c[2])
		}
		client.Fail("curl -sS --max-time 0.5 http://10.244.2.3/")
		routed1.Fail("curl -sS --max-time 0.5 http://10.244.2.2/") // networks are apart
	}
	works()
	s.Run("node3", "nodectl wait --converged")
	conns := []*echoConn{
		openEcho(t, client, web, "10.244.2.2:7000"), openEcho(t, client, web, "[fd00:10:244::202]:7001"),
		openEcho(t, visitor, web, "192.168.1.11:30002"), openEcho(t, client, web, "10.96.1.3:7003"),
		openEcho(t, routed1, routed2, "10.245.2.2:7000"),
		openEcho(t, segment1, segment2, segment2.Addr+":7000"),
	}
	flowing := func(when, mtu string) {
		t.Helper()
		s.Until(scenario.Machine, "ip -n segment1 link show eth0", " mtu "+mtu+" ")
		for _, c := range conns {
			c.check(t, when)
		}
	}
	flowing("before", "1450")

	// Node3 gets no UDP of WireGuard, so the others reach it over TCP.
	s.Shell("node3", `nft 'table ip fw { chain in { type filter hook prerouting priority -400; iif eth0 udp dport 7947 drop; }; }'`)
	s.Want(s.Fail("node1", "nodectl encryption on --range 10.245.0.0/16"), `overlaps 10\.245\.0\.0/16, network routed`)
	s.Want(s.Run("node1", "nodectl encryption on"), `^encryption is on$`, `^port 7947 for TCP and UDP`,
		"^network far stays unencrypted: it has `remote`$")
	flowing("on", "1370")
	works()
	s.Until("node1", "nodectl status", `3 alive, encrypted`, `^node2 +alive .* vxlan, direct +1370 `, `^node3 +alive .*, relayed `,
		`^unencrypted +warn +WARNING: traffic of far goes unencrypted to public addresses: 203\.0\.113\.10$`)
	s.Want(s.Run("node1", "nodectl peers"), `^node2 .* direct$`)
	s.Until("node1", "nodectl explain web.default", `^encryption +ok +direct to 192\.168\.1\.12:7947`, `^wireguard +ok .* dev nw-cluster`)
	s.Want(s.Run("node1", "nodectl routes"), `^routed +10\.245\.2\.0/24 +node2 +alive +vxlan .* encrypted$`)
	s.Want(s.Run("node1", "nodectl links"), `^nw-cluster +(tun|wireguard) `)
	s.Want(s.Run("node1", "nodectl network ls"), `^routed .* routes `)
	s.Want(s.Fail("node1", "nodectl publish add 7947/udp 10.244.1.2:53"), `the node's own`)
	doctor, _ := s.Try("node1", "nodectl doctor") // it also judges the machine
	s.Want(doctor, `^peer node2 +ok .*, direct`, `^peer node3 +warn .*, relayed`, `allow 7947/udp`, `^unencrypted +warn `)
	// A workload's packets can be read at its own interface, and no longer between the nodes, also with `overlay routes`.
	s.Want(s.Shell("node1", "nodectl capture routed1 tcp port 7000 | tcpdump -nc1 -r -"), `10\.245\.2\.2\.7000`)
	// The replies to the visitor must not take the tunnel of network far. tcpdump shows what is inside VXLAN.
	wire := s.Shell("node1", "timeout 60 tcpdump -nc 500 -i eth0 src 192.168.1.12 or dst 192.168.1.12 or net 10.0.0.0/8")
	s.Want(wire, `192\.168\.1\.12\.7947: UDP`)
	s.Reject(wire, `10\.24[456]\.`, `fd00:10:`)

	if err := s.Lab.Kill(t.Context(), "node1", unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	s.Until(scenario.Machine, "ip netns exec client timeout 3 getent ahostsv4 web", `^10\.96\.1\.1 `)
	flowing("without node1's daemon", "1370")
	if err := s.Lab.Start(t.Context(), "node1"); err != nil {
		t.Fatal(err)
	}
	s.Until("node3", "nodectl status", `3 alive`, `^node2 +alive .*, relayed `)
	s.Want(s.Fail("node3", "nodectl encryption off"), `would be cut off \(.*connected by a relay: .*node2 and node3`)

	s.Run("node3", "nft delete table ip fw")
	s.Eventually("all ways are direct, and encryption ends", 2*time.Minute, func() error {
		out, err := s.Exec("node2", "nodectl encryption off")
		if err != nil && !strings.Contains(out, "would be cut off") {
			t.Fatal(out)
		}
		return err
	})
	flowing("off", "1450")
	works()
	s.Want(s.Run("node1", "nodectl routes"), `^routed +10\.245\.2\.0/24 +node2 +alive +routes `)
	s.Reject(s.Run("node1", "nodectl links"), `^nw-cluster`, `^nv-routed`)
	s.Want(s.Run("node3", "nodectl encryption status"), `^encryption is off$`)
}
