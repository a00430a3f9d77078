package vm

import (
	"testing"

	"nodenet/test/harness/scenario"
)

// TestSystemIPvlan: workloads are on the LAN with the MAC of the network card.
func TestSystemIPvlan(t *testing.T) { scenario.New(t).OnCard("ipvlan") }

// TestSystemIPvlanL3: the same, and the host answers ARP for the workloads and routes what they send.
func TestSystemIPvlanL3(t *testing.T) {
	s := scenario.New(t)
	s.OnCard("ipvlan-l3")
	s.Want(s.Run("node1", "ip neigh show proxy"), `^192\.168\.1\.1\d\d dev eth0 +proxy`)
	s.Run("node1", "nodectl detach red")
	s.Reject(s.Run("node1", "ip neigh show proxy"), "192.168.1")
}
