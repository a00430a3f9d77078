package faults

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// runtimeOf is a container runtime that calls the plugins bridge and host-local.
type runtimeOf struct{ *scenario.Scenario }

func newRuntime(t *testing.T) runtimeOf {
	s := runtimeOf{scenario.Up(t, lab.Options{Nodes: 1, Nodefile: "network pods 10.200.0.0/16 {\n    masquerade\n}\n"})}
	s.Shell(scenario.Machine, `mkdir bin && ln -s "$(command -v nodectl)" bin/bridge && ln -s bridge bin/host-local`)
	return s
}

// call runs a plugin for eth0 of a container, whose namespace has its name. %s in a
// configuration is the folder of host-local's files.
func (r runtimeOf) call(plugin, verb, container, conf string) string {
	r.T().Helper()
	out, err := r.try(plugin, verb, container, conf)
	if err != nil {
		r.T().Fatalf("%s %s of %s: %v\n%s", plugin, verb, container, err, out)
	}
	return out
}

func (r runtimeOf) try(plugin, verb, container, conf string) (string, error) {
	r.T().Helper()
	r.File("conf.json", conf)
	return r.TryShell("node1", fmt.Sprintf("CNI_COMMAND=%s CNI_CONTAINERID=%s CNI_NETNS=/run/netns/%s CNI_IFNAME=eth0 "+
		"CNI_PATH=$PWD/bin bin/%s <conf.json", verb, container, container, plugin))
}

// TestReferenceBridgeTakenOver: where the reference plugin was in use, the program takes over
// its bridge. Containers that are there keep their addresses and reach the new ones. The
// configuration is the one that containerd's documentation has.
func TestReferenceBridgeTakenOver(t *testing.T) {
	r := newRuntime(t)
	r.Netns("old")
	r.Netns("new")
	r.Shell("node1", `
ip link add cni0 type bridge
ip address add 10.88.0.1/16 dev cni0
ip link set cni0 up
ip link add veth0 type veth peer name eth0 netns /run/netns/old
ip link set veth0 master cni0 up`)
	r.Shell(scenario.Machine, `
ip -n old address add 10.88.0.2/16 dev eth0
ip -n old link set eth0 up
ip -n old route add default via 10.88.0.1
mkdir -p store/containerd-net
printf 'old\r\neth0' >store/containerd-net/10.88.0.2`)
	mac := r.Match(r.Run("node1", "ip link show dev cni0"), `link/ether (\S+)`)
	conf := `{"cniVersion": "1.0.0", "name": "containerd-net", "type": "bridge", "bridge": "cni0", "isGateway": true, "ipMasq": true,
"promiscMode": true, "ipam": {"type": "host-local", "dataDir": "` + r.Dir() + `/store", "ranges": [[{"subnet": "10.88.0.0/16"}],
[{"subnet": "2001:4860:4860::/64"}]], "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}]}}`
	out := r.call("bridge", "ADD", "new", conf)
	r.Want(out, `"10\.88\.0\.3/16"`, `"2001:4860:4860::2/64"`, `"gateway": "2001:4860:4860::1"`, `"dst": "::/0"`)
	for _, ping := range []string{"ip netns exec new ping -q -c 1 -W 2 10.88.0.2", "ip netns exec old ping -q -c 1 -W 2 10.88.0.3",
		"ip netns exec new ping -q -c 1 -W 2 2001:4860:4860::1", "ip netns exec new ping -q -c 1 -W 2 203.0.113.10", "ip netns exec old ping -q -c 1 -W 2 203.0.113.10"} {
		r.Want(r.Run(scenario.Machine, ping), "1 received")
	}
	r.Want(r.Run("node1", "ip link show dev cni0"), mac)
	r.Eventually("the bridge is as wanted", soon, func() error {
		out, err := r.Exec("node1", "nodectl status")
		return errors.Join(err, contains(out, "overlay  ok"))
	})

	r.call("bridge", "DEL", "old", conf)
	if _, err := os.Stat(r.Dir() + "/store/containerd-net/10.88.0.2"); !os.IsNotExist(err) {
		t.Errorf("the address of the old container is not released: %v", err)
	}
	r.call("bridge", "DEL", "new", conf)
}

// TestReferenceConfigurations: configurations that others write or document work as they are.
func TestReferenceConfigurations(t *testing.T) {
	r := newRuntime(t)
	r.Host("lan", "192.168.1.3")
	pod := r.Workload(1, "pod", "")
	for _, name := range []string{"a", "b", "c"} {
		r.Netns(name)
	}
	gone := func(conf string, containers ...string) {
		t.Helper()
		for _, c := range containers {
			r.call("bridge", "DEL", c, conf)
		}
	}

	// CRI-O's, with an IPv6 range wider than /64.
	conf := `{"cniVersion": "1.0.0", "name": "crio", "type": "bridge", "bridge": "cni0", "isGateway": true, "ipMasq": true, "hairpinMode": true,
"ipam": {"type": "host-local", "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}], "ranges": [[{"subnet": "10.85.0.0/16"}], [{"subnet": "1100:200::/24"}]]}}`
	r.Want(r.call("bridge", "ADD", "a", conf), `"10\.85\.0\.2/16"`, `"1100:200::2/24"`)
	r.Want(r.Run(scenario.Machine, "ip netns exec a ping -q -c 1 -W 2 203.0.113.10"), "1 received")
	r.Want(r.Run(scenario.Machine, "ip netns exec a ping -q -c 1 -W 2 1100:200::1"), "1 received")
	gone(conf, "a")

	// The configuration that flannel gives the bridge plugin: a route to the other nodes' containers.
	conf = `{"cniVersion": "0.3.1", "name": "cbr0", "type": "bridge", "bridge": "flannel0", "isGateway": true, "isDefaultGateway": true, "hairpinMode": true,
"ipMasq": false, "mtu": 1450, "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.244.1.0/24"}]], "routes": [{"dst": "10.244.0.0/16"}]}}`
	r.Want(r.call("bridge", "ADD", "a", conf), `"10\.244\.1\.2/24"`)
	r.Want(r.Run(scenario.Machine, "ip -n a route"), `default via 10\.244\.1\.1`, `10\.244\.0\.0/16 via 10\.244\.1\.1`)
	gone(conf, "a")

	// Two ranges: the second is used when the first is full. Isolated containers reach their
	// gateway and not one another.
	conf = `{"cniVersion": "1.0.0", "name": "small", "type": "bridge", "bridge": "small0", "isGateway": true, "portIsolation": true,
"ipam": {"type": "host-local", "ranges": [[{"subnet": "10.86.0.0/30"}, {"subnet": "10.87.0.0/30"}]]}}`
	r.Want(r.call("bridge", "ADD", "a", conf), `"10\.86\.0\.2/30"`)
	r.Want(r.call("bridge", "ADD", "b", conf), `"10\.87\.0\.2/30"`)
	out, err := r.try("bridge", "ADD", "c", conf)
	if err == nil {
		t.Errorf("a third address of two: %s", out)
	}
	r.Want(out, `"code": 100`)
	r.Want(r.Run(scenario.Machine, "ip netns exec a ping -q -c 1 -W 2 10.86.0.1"), "1 received")
	r.Want(r.Run(scenario.Machine, "ip netns exec b ping -q -c 1 -W 2 10.87.0.1"), "1 received")
	r.Want(r.Run("node1", "bridge -d link show"), `isolated on`)

	// GC removes what is over and nothing else: b may be another runtime's.
	r.Run(scenario.Machine, "ip netns del a")
	r.call("bridge", "GC", "x", `{"cniVersion": "1.1.0", "cni.dev/valid-attachments": []`+conf[len(`{"cniVersion": "1.0.0"`):])
	r.Reject(r.Run("node1", "nodectl endpoints"), `10\.86\.0\.2`)
	r.Want(r.Run("node1", "nodectl endpoints"), `10\.87\.0\.2`)
	gone(conf, "b")

	// An address of each set of ranges.
	conf = `{"cniVersion": "1.0.0", "name": "several", "type": "bridge", "bridge": "several0", "isDefaultGateway": true, "ipMasq": true,
"ipam": {"type": "host-local", "ranges": [[{"subnet": "10.91.0.0/24"}], [{"subnet": "10.92.0.0/24"}], [{"subnet": "2001:4860:1::/64"}]]}}`
	r.Netns("a")
	r.Want(r.call("bridge", "ADD", "a", conf), `"10\.91\.0\.2/24"`, `"10\.92\.0\.2/24"`, `"2001:4860:1::2/64"`)
	r.call("bridge", "ADD", "b", conf)
	for _, to := range []string{"10.91.0.3", "10.92.0.3", "10.92.0.1", "2001:4860:1::3", "203.0.113.10"} {
		r.Want(r.Run(scenario.Machine, "ip netns exec a ping -q -c 1 -W 2 "+to), "1 received")
	}
	gone(conf, "a", "b")

	// IPv6 alone.
	conf = `{"cniVersion": "1.0.0", "name": "six", "type": "bridge", "bridge": "six0", "isDefaultGateway": true,
"ipam": {"type": "host-local", "subnet": "2001:4860:2::/64", "rangeStart": "2001:4860:2::100"}}`
	r.Want(r.call("bridge", "ADD", "a", conf), `"2001:4860:2::100/64"`)
	r.Want(r.Run(scenario.Machine, "ip netns exec a ping -q -c 1 -W 2 2001:4860:2::1"), "1 received")
	gone(conf, "a")

	// No addresses: containers have their own ways to them. One sets its interface up by itself.
	conf = `{"cniVersion": "1.0.0", "name": "ethernet", "type": "bridge", "bridge": "l2", "macspoofchk": true, "ipam": {}}`
	down := conf[:len(conf)-1] + `, "disableContainerInterface": true}`
	r.Reject(r.call("bridge", "ADD", "a", conf), `"ips"`)
	r.call("bridge", "ADD", "b", down)
	r.Want(r.Run(scenario.Machine, "ip -br -n b link show dev eth0"), "DOWN")
	r.Shell(scenario.Machine, "ip -n a address add 192.0.2.1/24 dev eth0; ip -n b address add 192.0.2.2/24 dev eth0; ip -n b link set eth0 up")
	r.Want(r.Run(scenario.Machine, "ip netns exec a ping -q -c 1 -W 2 192.0.2.2"), "1 received")
	gone(conf, "a", "b")

	// Addresses of the LAN for macvlan: the node's other workloads still reach the LAN.
	conf = `{"cniVersion": "1.0.0", "name": "lan", "type": "macvlan", "master": "eth0", "ipam": {"type": "host-local",
"subnet": "192.168.1.0/24", "rangeStart": "192.168.1.200", "rangeEnd": "192.168.1.210", "gateway": "192.168.1.1"}}`
	r.Want(r.call("host-local", "ADD", "b", conf), `"192\.168\.1\.200/24"`, `"gateway": "192\.168\.1\.1"`)
	r.Want(pod.Run("ping -q -c 1 -W 2 192.168.1.3"), "1 received")
	r.Want(pod.Run("ping -q -c 1 -W 2 203.0.113.10"), "1 received")
	r.Want(r.Run("node1", "nodectl status"), `(?m)^overlay +ok`, `(?m)^lb +ok`)
	r.call("host-local", "DEL", "b", conf)
}
