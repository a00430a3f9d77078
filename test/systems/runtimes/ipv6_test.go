package runtimes

import (
	"fmt"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// The published ports of IPv4-only containers answer on the node's IPv6 addresses, as on Docker's bridge.
func TestSystemDockerOverIPv6(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: dockerNetworks})
	m := withDocker(s, 1, older)
	withIPv6(s)
	s.Run("node1", "ip address add 2001:db8:1::12/64 dev eth0 nodad")
	m.hasNetwork("storage")
	// The page names its client.
	const page = ` bb sh -c 'mkdir /cgi-bin; printf "#!/bin/sh\necho; echo from \$REMOTE_ADDR" >/cgi-bin/index.cgi
		chmod +x /cgi-bin/index.cgi; exec httpd -f -p 0.0.0.0:80'`
	const ports = " -p %[1]d0:80 -p 0.0.0.0:%[1]d1:80 -p [::]:%[1]d2:80 -p 0.0.0.0:%[1]d3:80 -p [::]:%[1]d3:80"
	m.run(run + "four --network storage -p 7000:7000/udp" + fmt.Sprintf(ports, 804) + page)
	m.run(run + "dual --network pods" + fmt.Sprintf(ports, 806) +
		` bb sh -c 'echo from anywhere >/index.html; exec httpd -f'`)
	open := func(urls ...string) {
		t.Helper()
		for _, url := range urls {
			s.Until("router", curl+url, "^from ")
		}
	}
	closed := func(urls ...string) {
		t.Helper()
		for _, url := range urls {
			s.Reject(s.Fail("router", curl+url), "timed out")
		}
	}

	t.Log("-p opens both IP versions, unless it names one")
	for _, n := range []string{"804", "806"} {
		open(node4+n+"0", node6+n+"0", node4+n+"1", node6+n+"2", node4+n+"3", node6+n+"3")
		closed(node6+n+"1", node4+n+"2")
	}

	t.Log("the client does not look like one of the local network")
	s.Want(s.Run("router", curl+node6+"8040"), `^from 192\.0\.0\.8$`)
	s.Want(s.Run("node1", curl+"http://[::1]:8040"), `^from 10\.245\.`)

	must(t, s.Lab.Kill(t.Context(), "node1", unix.SIGTERM))
	must(t, s.Lab.Start(t.Context(), "node1"))
	open(node6+"8040", node6+"8042")
	closed(node6 + "8041")

	t.Log("UDP replies come from the address that was asked")
	echoUDP(t, "/proc/"+s.Match(m.run("docker inspect -f '{{.State.Pid}}' four"), `(\d+)`)+"/ns/net", ":7000")
	for _, addr := range []string{"[2001:db8:1::11]:7000", "[2001:db8:1::12]:7000"} {
		s.Eventually("a reply from "+addr, soon, func() error { return askUDP(s, addr, "192.0.0.8") })
	}

	t.Log("isolation, policies and exposure go by the client's own address")
	s.Want(m.run("docker exec dual "+wget+node6+"8060"), "from")
	s.Reject(m.run("docker exec dual "+wget+node6+"8040 2>&1 || true"), "^from|timed out")
	const exposure = "nodectl exposure --from 2001:db8:1::1"
	s.Reject(s.Until("node1", exposure, `published +four.* 8040/tcp.*relayed`), `host +nodectl`)
	policy := func(from string) {
		m.run("echo 'policy only.storage {\n ingress {\n from " + from + "\n}\n}' | nodectl policy add -f -")
	}
	for _, from := range []string{"node", "prefix 0.0.0.0/0", "prefix 2001:db8:2::/64"} {
		policy(from)
		closed(node6 + "8040")
	}
	if askUDP(s, "[2001:db8:1::11]:7000", "192.0.0.8") == nil {
		t.Error("a datagram has passed the policy")
	}
	s.Reject(s.Run("node1", exposure), "four")
	policy("prefix 2001:db8:1::/64")
	open(node6 + "8040")
	s.Run("node1", "nodectl policy rm only.storage")

	t.Log("Podman")
	m.run("podman network create -d nodenet storage")
	m.container("pod", "--network storage -p 8050:80 -p 192.168.1.11:8051:80 -p [::]:8052:80",
		"sh -c 'echo from Podman >/index.html; exec httpd -f'")
	open(node6+"8050", node4+"8051", node4+"8052")
	closed(node6 + "8051")
	s.Reject(s.Run("node1", "nodectl status"), "publish")

	t.Log("turned off, ports are as in earlier releases")
	s.Want(s.Run("node1", "nodectl publish ipv6 off"), "^off")
	closed(node6+"8040", node6+"8042", node6+"8050")
	open(node4+"8040", node4+"8042", node6+"8060", node6+"8061")
	s.Want(s.Run("node1", "nodectl publish ipv6 on"), "^on")
	open(node6 + "8040")

	t.Log("Docker's bridge can have the port afterwards")
	m.run("podman rm -f -t0 pod; docker rm -f four dual && " + run + "own -h own -p 8040:80" + hello)
	s.Until("router", curl+node6+"8040", "own")
	m.run("docker rm -f own")
}

// echoUDP answers each datagram in a network namespace with the address of its sender.
func echoUDP(t *testing.T, ns, addr string) {
	t.Helper()
	var pc net.PacketConn
	must(t, netns.In(ns, func() (err error) {
		pc, err = net.ListenPacket("udp4", addr)
		return err
	}))
	t.Cleanup(func() { _ = pc.Close() })
	go func() {
		for {
			_, from, err := pc.ReadFrom(make([]byte, 1))
			if err != nil {
				return
			}
			_, _ = pc.WriteTo([]byte(from.String()), from)
		}
	}()
}

// askUDP sends a datagram from the router. Its connected socket takes no reply from another address.
func askUDP(s *scenario.Scenario, addr, want string) error {
	router, err := s.Lab.View("router")
	if err != nil {
		return err
	}
	return netns.In(router.Netns, func() error {
		c, err := net.Dial("udp6", addr)
		if err != nil {
			return err
		}
		defer func() { _ = c.Close() }()
		_ = c.SetDeadline(time.Now().Add(time.Second))
		if _, err := c.Write([]byte("?")); err != nil {
			return err
		}
		reply := make([]byte, 100)
		n, err := c.Read(reply)
		if err != nil {
			return err
		}
		return contains(string(reply[:n]), want)
	})
}
