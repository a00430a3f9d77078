package scenario

import (
	"strings"
	"time"

	"nodenet/internal/lab"
)

// OnCard brings up a lab whose workloads have links of a kind on the network cards of their nodes, and
// checks all that holds for them. Not every kernel has each kind, so that two packages of tests call it.
func (s *Scenario) OnCard(kind string) {
	s.t.Helper()
	s.Up(lab.Options{Nodes: 1, Nodefile: `network pods 10.244.0.0/16
network office 192.168.1.0/24 {
    uplink eth0
    interfaces ` + kind + `
    gateway 192.168.1.1
    range 192.168.1.100-192.168.1.199
}
`})
	const ping, curl = "ping -q -c 1 -W 5 ", "curl -sS -m 10 "
	card := s.Run("node1", "cat /sys/class/net/eth0/address")
	red, blue, pod := s.Workload(1, "red", "--network office"), s.Workload(1, "blue", "--network office"), s.Workload(1, "pod", "")
	printer := s.Host("printer", "192.168.1.3") // without a node
	s.Want(red.Run("ip -d link show eth0"), strings.TrimSuffix(kind, "-l3")+" +mode")
	s.Want(s.Run("node1", "ip -br -4 address show eth0"), `192\.168\.1\.11/24`)
	s.Want(s.Run("node1", "nodectl status"), `^office .* lan `+kind+` \(bypasses policies\)`)

	for _, to := range []string{blue.Addr, printer.Addr, "192.168.1.11", pod.Addr} {
		s.Want(red.Run(ping+to), "1 received")
	}
	s.Want(s.Run("node1", ping+red.Addr), "1 received")
	s.Want(printer.Run(ping+red.Addr), "1 received")
	s.Want(pod.Run(ping+red.Addr), "1 received")

	pod.Serve(80)
	s.Run("node1", "nodectl service add shop --port 80 --backend "+pod.Addr)
	s.Want(red.Run(curl+"http://shop/"), "^pod saw "+red.Addr+"$")
	s.Want(red.Run(curl+"http://203.0.113.10/"), "^outside saw "+red.Addr+"$")
	red.Serve(80)
	s.Want(blue.Run(curl+"http://red/"), "^red saw "+blue.Addr+"$")
	s.Want(s.Run("node1", "nodectl exec --network office -- "+curl+"http://red/"), `^red saw 192\.168\.1\.1\d\d$`)
	s.Want(printer.Run(curl+"http://"+red.Addr), "^red saw 192\\.168\\.1\\.3$")

	// The LAN finds the host where it always was.
	s.Want(printer.Run(ping+"192.168.1.11"), "1 received")
	s.Want(printer.Run("ip neigh show 192.168.1.11"), strings.TrimSpace(card))

	s.Want(s.Run("node1", "ip route"), "^"+blue.Addr+" dev nn-office")
	s.Run("node1", "nodectl detach blue")
	s.Reject(blue.Run("ip -br link"), "eth0")
	s.Reject(s.Run("node1", "ip route"), "^"+blue.Addr+" ")
	s.Want(s.Attach(1, "blue", "--network office").Run(ping+red.Addr), "1 received")

	// A workload that ends without a detach.
	s.Run(Machine, "ip netns del blue")
	s.Eventually("the address of blue is free", time.Minute, func() error {
		_, err := s.Exec("node1", "sh -c '! nodectl endpoints | grep -w blue'")
		return err
	})
}
