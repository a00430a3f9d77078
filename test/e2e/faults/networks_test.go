package faults

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

const twoNetworks = pinned + `network storage 10.50.0.0/16 {
    block 24
    pin 10.50.{$NODENET_INDEX}.0/24
    dhcp
}
`

// TestTwoNetworks: a workload with an interface on each of two networks reaches the
// workloads of both on other nodes, keeps its interfaces across a restart of the
// daemon, and loses them together.
func TestTwoNetworks(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: twoNetworks})
	pod, disk := s.Workload(2, "pod", ""), s.Workload(2, "disk", "--network storage")
	s.Netns("db")
	s.Want(s.Run("node1", "nodectl attach --netns db --network pods --network storage --ip 10.50.1.9 --label app=db"), `^10\.244\.1\.2/24\n10\.50\.1\.9/24\n$`)
	reachable := func() {
		t.Helper()
		s.Want(s.Run(scenario.Machine, "ip netns exec db ping -c1 -W2 "+pod.Addr), ` 0% packet loss`)
		s.Want(s.Run(scenario.Machine, "ip netns exec db ping -c1 -W2 "+disk.Addr), ` 0% packet loss`)
		s.Want(pod.Run("ping -c1 -W2 10.244.1.2"), ` 0% packet loss`)
		s.Want(disk.Run("ping -c1 -W2 10.50.1.9"), ` 0% packet loss`)
	}
	reachable()
	s.Want(s.Run(scenario.Machine, "ip netns exec db ip route"), `default via 10\.244\.1\.1 dev eth0[^$]*10\.50\.0\.0/16 via 10\.50\.1\.1 dev eth1`)
	both := `db\.default +10\.244\.1\.2 +node1 +pods [^$]*db\.default +10\.50\.1\.9 +node1 +storage `
	s.Want(s.Run("node2", "nodectl endpoints"), both)
	// The name and the services lead to the first interface.
	s.Run("node1", "nodectl service add db --port 80 --select app=db")
	s.Eventually("db is one backend", soon, func() error { return backends(t, s, 2, "db", 1) })
	for name, addr := range map[string]string{"db": "10.244.1.2", "db-eth1": "10.50.1.9"} {
		s.Eventually(name+" has its address", soon, func() error {
			if got := lookup(s, "node2", name+".default.pod.cluster.local"); got != addr {
				return fmt.Errorf("%s has %q, want %s", name, got, addr)
			}
			return nil
		})
	}

	kill(t, s, "node1", unix.SIGKILL)
	start(t, s, "node1")
	s.Want(s.Run("node1", "nodectl endpoints"), both)
	reachable()

	s.Run("node1", "nodectl detach db")
	gone(s, "db.default", 2)
	s.Reject(s.Run(scenario.Machine, "ip netns exec db ip -br link"), `eth`)
	s.Run("node1", "nodectl attach --netns db --network pods --network storage --mode bridge,dhcp")
	s.Want(s.Run(scenario.Machine, "ip netns exec db ip -br link"), `eth0[^$]*eth1`)
	s.Run("node1", "nodectl detach db")
	s.Want(s.Run("node1", "nodectl doctor"), `kernel +ok`)
}

// TestSecondNetwork: a client that is not on a workload's second network reaches its address
// there, through a published port and as a peer. The replies leave by the interface that has the
// address.
func TestSecondNetwork(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pinned + `network storage 10.50.0.0/16 fd00:10:50::/112 {
    pin 10.50.{$NODENET_INDEX}.0/24
}
network other 10.51.0.0/16 fd00:10:51::/112 {
    peer storage
}
`})
	db := s.Workload(1, "db", "--network pods --network storage --publish 8080:80")
	client := s.Workload(2, "client", "--network other")
	db.Serve(80)
	s.Want(s.Run("node1", "nodectl publish ls"), `8080/tcp +10\.244\.1\.2`)
	s.Run("node1", "nodectl publish add 8081 10.50.1.2:80")
	for _, port := range []string{"8080", "8081"} {
		s.Want(s.Run("outside", curl+"http://192.168.1.11:"+port+"/"), `^db saw 203\.0\.113\.10$`)
		s.Want(s.Run("node2", curl+"http://192.168.1.11:"+port+"/"), `^db saw 192\.168\.1\.12$`)
	}
	s.Want(client.Run(curl+"http://10.50.1.2/"), `^db saw `+client.Addr+`$`)
	s.Want(client.Run(curl+"http://[fd00:10:50::102]/"), `^db saw fd00:10:51::`)
	s.Want(s.Run("node2", curl+"http://10.50.1.2/"), `^db saw `)
	near := s.Workload(1, "near", "--network storage")
	s.Want(near.Run(curl+"http://10.50.1.2/"), `^db saw `+near.Addr+`$`)
}

// TestCNIInterfaces: a runtime adds a container's interfaces one by one, and removes
// each alone.
func TestCNIInterfaces(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: twoNetworks})
	s.Run(scenario.Machine, "mkdir bin")
	s.Shell(scenario.Machine, `ln -s "$(command -v nodectl)" bin/nodenet`)
	s.Netns("box")
	call := func(verb, ifName, network string) string {
		t.Helper()
		return s.Shell("node1", fmt.Sprintf(`echo '{"cniVersion": "1.0.0", "name": "%s", "type": "nodenet", "network": "%[1]s",
    "runtimeConfig": {"portMappings": [{"hostPort": 8080, "containerPort": 80, "protocol": "tcp"}]}}' |
    CNI_COMMAND=%s CNI_CONTAINERID=box CNI_NETNS=/run/netns/box CNI_IFNAME=%s CNI_PATH=bin bin/nodenet`, network, verb, ifName))
	}
	s.Want(call("ADD", "eth0", "pods"), `"address": *"10\.244\.1\.2/24"[^$]*"dst": *"0\.0\.0\.0/0"`)
	s.Want(call("ADD", "eth1", "storage"), `"address": *"10\.50\.1\.2/24"[^$]*"dst": *"10\.50\.0\.0/16"`)
	links := func() string {
		return strings.Join(strings.Fields(s.Run(scenario.Machine, "ip netns exec box ip -br link")), " ")
	}
	s.Want(links(), `eth0.*eth1`)
	s.Want(s.Run("node1", "nodectl publish ls"), `8080/tcp +10\.244\.1\.2`) // named twice, it is the first one's
	call("DEL", "eth0", "pods")
	s.Reject(links(), `eth0`)
	s.Want(s.Run("node1", "nodectl endpoints"), `10\.50\.1\.2`)
	s.Reject(s.Run("node1", "nodectl endpoints"), `10\.244\.1\.2`)
	call("DEL", "eth1", "storage")
	s.Reject(links(), `eth1`)
}
