package labs

import (
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestLab16VirtualMachine(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/16-virtual-machine.md", "Lab 16: a virtual machine on a tap device")
	s.Say(`
		The NIC of a virtual machine is a tap device: the hypervisor writes the machine's frames to it. The machine gets its
		address by DHCP, and a name that resolves to it on every node.`)
	s.Up(lab.Options{Name: "lab16", Nodes: 2, Nodefile: `network pods 10.244.0.0/16 {
    masquerade
}
network vms 10.245.0.0/16 {
    masquerade
    dhcp
}
`})
	s.Say("The user 1000 may open the device, once for each processor, and needs no other rights:")
	out := strings.Fields(s.Run("node1", "nodectl attach --tap 1000:1000 --multi-queue --name db --network vms"))
	if len(out) != 3 || out[2] != "-" {
		t.Fatalf("attach answers %q, want a device, a MAC and no address yet", out)
	}
	tap, mac := out[0], out[1]
	s.Say(`
		These are the tap device and the MAC of the machine. QEMU takes both, here as TAP and MAC:

		    qemu-system-x86_64 … -netdev tap,id=net0,ifname=TAP,script=no,downscript=no,queues=2 \
		        -device virtio-net-pci,netdev=net0,mac=MAC,mq=on

		In this lab a small program of that user replaces QEMU, and the network namespace ` + "`vm`" + ` is the machine.`)
	vm := s.Hypervisor("node1", tap, 1000, "vm", mac)
	s.Want(s.Run("node1", "nodectl links"), `^  `+tap+` +tap user 1000 group 1000 multi_queue +nn-vms +up`)

	s.Say("The machine requests an address, as it does when it boots:")
	s.Want(vm.Run("udhcpc -i eth0 -n -q -t 20"), `lease of 10\.245\.\d+\.\d+ obtained`)
	addr := s.Match(vm.Run("ip -br -4 address show dev eth0"), `(10\.245\.\d+\.\d+)/`)

	s.Say("It has the cluster's resolver, and reaches outside hosts:")
	pod := s.Workload(2, "pod", "--network vms")
	s.Until(scenario.Machine, "ip netns exec vm dig +short pod.default.pod.cluster.local", "^"+pod.Addr+"$")
	s.Want(vm.Run("dig +short pod.default.pod.cluster.local"), "^"+pod.Addr+"$")
	s.Want(vm.Run(curl+"http://203.0.113.10/"), `^outside saw 192\.168\.1\.11$`)
	s.Say("Its name also resolves on the other node:")
	s.Until("node2", "nodectl endpoints", `^db\S* +`+addr)
	received(s, pod.Run("ping -q -c 1 -W 2 db"), 1)

	s.Say("The device stays while the machine is off. This removes it:")
	s.Run("node1", "nodectl detach db")
	s.Reject(s.Run("node1", "nodectl links"), tap)
}
