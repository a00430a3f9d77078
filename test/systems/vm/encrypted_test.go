package vm

import (
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestSystemEncrypted: one node encrypts in the kernel and the other in a process. A connection outlives the switch,
// the loss of UDP between the nodes, and a daemon.
func TestSystemEncrypted(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	s.Run(scenario.Machine, "/modprobe tun") // without udev, /dev/net/tun comes with the module
	s.Run(scenario.Machine, `sed -i '/^node /a userspace_wireguard' `+s.Lab.Node(1).Dir+"/Nodefile")
	restart(s, "")
	s.Until("node1", "nodectl status", `^node2 +alive`)
	client, server := s.Workload(1, "client", ""), s.Workload(2, "server", "")
	server.Serve(80)
	more := asking(s, client, server.Addr)
	more()

	s.Run("node2", "nodectl encryption on")
	s.Want(s.Run("node1", "ip -d link show nw-cluster"), `tun type tun .*persist on`)
	s.Want(s.Run("node2", "ip -d link show nw-cluster"), `\bwireguard\b`)
	s.Until("node2", "nodectl status", `^node1 .*direct +1370`)
	s.Want(s.Run("node2", "cat /sys/class/net/nw-cluster/gro_flush_timeout"), `^100000$`)
	s.Reject(s.Run("node2", "nodectl status"), `^shortcut +(warn|FAIL)`) // also on a kernel that is too old for it
	more()

	s.Shell("node2", `nft -f - <<END
table inet cut {
  chain input { type filter hook input priority 0; iifname eth0 meta l4proto udp drop; }
}
END`)
	s.Until("node2", "nodectl status", `^node1 .*relayed`)
	more()
	s.Run("node2", "nft delete table inet cut")
	s.Until("node2", "nodectl status", `^node1 .*direct`)
	s.Until("node1", "nodectl status", `^node2 .*direct`)

	if err := s.Lab.Kill(t.Context(), "node2", unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	more()
}
