package web

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestSharedAddress: two of three servers share an address of each IP version. The addresses leave a server whose
// entry does not answer, do not return by themselves, and leave a server that dies. The entry always sees the client.
func TestSharedAddress(t *testing.T) {
	const v4, v6 = "192.168.1.200", "2001:db8:1::200"
	s := scenario.Up(t, lab.Options{Nodes: 3, Stopped: true, Nodefile: `network pods 10.244.0.0/16 {
    masquerade
}
ingress / web
ingress /pc web {
    client 192.168.1.50 2001:db8:1::50
}
`})
	for i, more := range []string{"ingress_address " + v4 + " " + v6, "ingress_address " + v4 + " " + v6 + "\ningress 8080 8443", ""} {
		node := s.Lab.Node(i + 1)
		s.Run(node.Name, fmt.Sprintf("ip address add 2001:db8:1::%d/64 dev eth0 nodad", i+1))
		file := filepath.Join(node.Dir, "Nodefile")
		text, err := os.ReadFile(file)
		if err == nil {
			err = os.WriteFile(file, []byte(strings.Replace(string(text), "node {\n", "node {\n"+more+"\n", 1)), 0o644)
		}
		if err = errors.Join(err, s.Lab.Start(t.Context(), node.Name)); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Lab.WaitConverged(t.Context()); err != nil {
		t.Fatal(err)
	}
	a := s.Workload(3, "a", "--label nodenet.io/service=web:8080 --label app=a")
	a.Serve(8080)
	s.Run("node3", "nodectl service add ssh --port 22:8080 --select app=a --address "+v4+" --announce")
	s.File("ca.pem", s.Until("node1", "nodectl ingress ca", "END CERTIFICATE"))
	s.Host("pc", "192.168.1.50").Run("ip address add 2001:db8:1::50/64 dev eth0 nodad")

	const curl, pc = "curl -sS -m 2 --cacert ca.pem ", "ip netns exec pc "
	holds := func(node string) {
		t.Helper()
		s.Until("node3", "nodectl status", v4+" at "+node, v6+" at "+node)
		mac := s.Match(s.Run(node, "ip link show eth0"), `link/ether (\S+)`)
		for addr, host := range map[string]string{v4: v4, v6: "[" + v6 + "]"} {
			s.Eventually(addr+" answers from "+node, time.Minute, func() error {
				out, err := s.Exec(scenario.Machine, pc+curl+"https://"+host+"/pc") // the certificate is for the address
				neighbour, _ := s.Exec(scenario.Machine, pc+"ip neighbour show "+addr)
				return errors.Join(err, contains(out, "a saw"), contains(neighbour, mac))
			})
		}
		s.Until(scenario.Machine, pc+curl+"http://"+v4+"/pc", `^a saw`)
		s.Until(scenario.Machine, pc+curl+"http://"+v4+":22/", `^a saw 192\.168\.1\.50$`)
		s.Until(scenario.Machine, "ip netns exec a "+curl+"https://"+v4+"/", `^a saw`)
		for _, from := range []string{node, "node3"} {
			s.Until(from, curl+"-w %{http_code} https://"+v4+"/pc", `403$`)
		}
	}
	out := s.Until("node3", "nodectl status", v4+` at node[12] \(1 on standby\)`)
	first := s.Match(out, v4+` at (node[12])`)
	second := map[string]string{"node1": "node2", "node2": "node1"}[first]

	s.Run(first, "nft add table inet mute ; add chain inet mute in { type filter hook input priority 0 ; } ;"+
		" add rule inet mute in tcp dport { 80, 8080 } reject with tcp reset")
	began := time.Now()
	s.Until(scenario.Machine, pc+curl+"http://"+v4+"/pc", `^a saw`)
	t.Logf("the address answered %s after the entry of %s failed", time.Since(began), first)
	holds(second)
	s.Eventually(first+" says why", time.Minute, func() error {
		out, _ := s.Exec(first, "nodectl status")
		return contains(out, "ingress does not respond (port ")
	})
	s.Until(first, curl+"http://"+v4+"/", `^a saw`)

	s.Run(first, "nft delete table inet mute")
	s.Until("node3", "nodectl status", v4+" at "+second+` \(1 on standby\)`, v6+" at "+second+` \(1 on standby\)`)

	s.Run(scenario.Machine, "nodectl lab cut "+second)
	began = time.Now()
	if err := s.Lab.Kill(t.Context(), second, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	s.Until(scenario.Machine, pc+curl+"http://"+v4+"/pc", `^a saw`)
	t.Logf("the address answered %s after %s died", time.Since(began), second)
	holds(first)
}
