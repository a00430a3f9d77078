package labs

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestLab01TwoNamespaces(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/01-two-namespaces.md", "Lab 1: two namespaces")
	s.Say(`
		Two network namespaces on one node, red and blue, that can reach each other. By hand this is a veth pair, an
		address at each end and two links to set up; for more than two namespaces, a bridge. With nodenet it is one
		network and one command per namespace.`)
	s.Say("The network is local to the node (`overlay none`), so other nodes have no route to it.")
	s.Up(lab.Options{Name: "lab1", Nodes: 1, Nodefile: `network lan 192.168.15.0/24 {
    overlay none
}
`})
	s.Say("Create the namespaces and attach them. The command prints the address of each.")
	s.Netns("red")
	s.Netns("blue")
	red := s.Attach(1, "red", "--network lan")
	blue := s.Attach(1, "blue", "--network lan")

	s.Say("They reach each other:")
	s.Want(red.Run("ping -c 2 -i 0.2 -W 2 "+blue.Addr), "2 received")
	s.Want(blue.Run("ping -c 1 -W 2 "+red.Addr), "1 received")

	s.Say("Each has resolved the other's MAC by ARP:")
	redMAC := s.Match(red.Run("ip -br link show eth0"), `(([0-9a-f]{2}:){5}[0-9a-f]{2})`)
	blueMAC := s.Match(blue.Run("ip -br link show eth0"), `(([0-9a-f]{2}:){5}[0-9a-f]{2})`)
	s.Want(red.Run("ip neigh show "+blue.Addr), blueMAC)
	s.Want(blue.Run("ip neigh show "+red.Addr), redMAC)

	s.Say("The node has no ARP entry for either: their frames pass its bridge, not its IP stack.")
	out := s.Run("node1", "ip neigh show dev nn-lan")
	s.Reject(out, blueMAC, redMAC)

	s.Say("Undo:")
	red.Detach()
	blue.Detach()
}
