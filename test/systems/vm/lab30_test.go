package vm

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"github.com/cilium/ebpf/rlimit"
	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestSystemLab30: what flannel, kube-proxy with IPVS and an eBPF data path do, beside nodenet on the same nodes.
func TestSystemLab30(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/30-comparison.md", "Lab 30: flannel, IPVS, eBPF and nodenet in the same place")
	s.Varies("cat /tmp/figures", `\d+\.\d+`)
	s.Say(`
		In a cluster several programs share the work that nodenet does alone. Here they do it side by side on the same two
		nodes, with the same outcome, and a connection by each of them is measured in one run. This lab puts into the kernel by hand
		what flannel, kube-proxy and an eBPF data path put there, so it compares packet paths, not these programs.

		| place | usual program | what it does there | nodenet |
		|---|---|---|---|
		| the namespace of a container | pause container | holds it open while containers come and go | the runtime's own; ` + "`nodectl exec`" + ` for plain processes |
		| its address and link | a CNI plugin, or a shell script as one | veth pair, bridge, an address from a file on the node | the same, from blocks that nodes share out among themselves |
		| the path to other nodes | flannel | one route, neighbour and FDB entry for each node; gets them from etcd or the Kubernetes API | the same entries, from the other nodes; no server |
		| services | kube-proxy with IPVS | a virtual server for each port. Backends see the node's address instead of that of a client outside the cluster | nftables maps. Backends see the client's address |
		| services | an eBPF data path, such as Cilium's | replaces the address when a process of the node connects, and in packets from outside | the same maps |
		| names | CoreDNS | pods of its own, queried over the network | on each node |`)
	s.Up(lab.Options{Name: "lab30", Nodes: 2, Nodefile: `network pods 10.244.0.0/16 {
    pin 10.244.{$NODENET_INDEX}.0/24
    masquerade
}
`})
	web := s.Workload(2, "web", "--label app=web --port 80")
	web.Serve(80)

	s.Say(`
		## The path to another node

		flannel's VXLAN backend creates a device, and for each other node three entries:`)
	for i := 1; i <= 2; i++ {
		peer := 3 - i
		s.Shell(fmt.Sprintf("node%d", i), fmt.Sprintf(`ip link add flannel.1 address 02:00:00:00:00:0%[1]d mtu 1450 type vxlan id 1 dstport 8472 local 192.168.1.1%[1]d nolearning
ip addr add 10.42.%[1]d.0/32 dev flannel.1
ip link set flannel.1 up
ip neigh add 10.42.%[2]d.0 lladdr 02:00:00:00:00:0%[2]d dev flannel.1 nud permanent
bridge fdb add 02:00:00:00:00:0%[2]d dev flannel.1 dst 192.168.1.1%[2]d self permanent
ip route add 10.42.%[2]d.0/24 via 10.42.%[2]d.0 dev flannel.1 onlink`, i, peer))
	}
	s.Say("nodenet has created the same entries by itself:")
	s.Until("node1", "nodectl explain web", `^probe +ok`)
	s.Want(s.Run("node1", "nodectl explain web"), `^vxlan +ok`, `^neighbour +ok`, `^fdb +ok`, `^route +ok`)
	s.Serve("node2", "node2", 7000)

	s.Say(`
		## A service

		kube-proxy in IPVS mode has a virtual server for each port of a service. The address is on a device of its own, and
		masquerade keeps the return path on this node:`)
	if out, err := s.Exec(scenario.Machine, "/modprobe -a ip_vs ip_vs_rr dummy"); err != nil {
		t.Fatalf("load IPVS: %v: %s", err, out)
	}
	s.Shell("node1", `ip link add kube-ipvs0 type dummy
ip addr add 10.99.0.1/32 dev kube-ipvs0
sysctl -qw net.ipv4.vs.conntrack=1
ipvsadm -A -t 10.99.0.1:80 -s rr
ipvsadm -a -t 10.99.0.1:80 -r `+web.Addr+`:80 -m
nft add table ip kube
nft 'add chain ip kube postrouting { type nat hook postrouting priority srcnat; }'
nft add rule ip kube postrouting ip saddr 10.99.0.1 masquerade`)
	s.Want(s.Run("node1", "curl -sS -m 5 http://10.99.0.1/"), `^web saw `)
	s.Say(`
		An eBPF data path translates no packets of the node's own clients. Its program runs when a process connects, looks the
		service up in a map, and puts the backend's address in its place. This lab loads such a program, with 10.99.0.2 in its map:`)
	translate(t, netip.MustParseAddrPort("10.99.0.2:80"), netip.AddrPortFrom(netip.MustParseAddr(web.Addr), 80))
	s.Want(s.Run("node1", "curl -sS -m 5 http://10.99.0.2/"), `^web saw `)
	s.Say("With nodenet a service is one command, on any node:")
	s.Run("node1", "nodectl service add web --port 80 --select app=web --vip 10.96.0.80")
	s.Applied(1)
	s.Want(s.Run("node1", "curl -sS -m 5 http://10.96.0.80/"), `^web saw `)

	s.Say(`
		## Measured

		node1 opens TCP connections to node2 over each path in turn. The rules of all are in the kernel at the same time, so each path
		passes those of the others too. Other work on the machine only makes connections slower, so this is
		the p10 of the connection time. The processor of this virtual machine is emulated: only the ratios count.`)
	const figures = "/tmp/figures" // of the virtual machine, which ends with the test
	if err := os.WriteFile(figures, []byte(measure(t, s.Lab.Node(1).Netns, []way{
		{"another node, by flannel's entries", "10.42.2.0:7000", false}, {"another node, by nodenet", "10.244.2.1:7000", true},
		{"a container's own address", web.Addr + ":80", false}, {"its service, by IPVS", "10.99.0.1:80", true},
		{"its service, by eBPF", "10.99.0.2:80", true}, {"its service, by nodenet", "10.96.0.80:80", true},
	})), 0o644); err != nil {
		t.Fatal(err)
	}
	s.Run(scenario.Machine, "cat "+figures)

	s.Say(`
		## When to prefer which

		- **Kubernetes**: its own programs. kube-proxy and a CNI plugin read the Kubernetes API, and nodenet does not.
		- **flannel** if you run etcd anyway and need nothing but routes: no names, no services, no policies.
		- **IPVS** for a load balancer in front of very many connections that needs its schedulers, or direct return from the backends.
		- **eBPF** if most connections begin on the nodes themselves and each microsecond counts, or if you want to see every request. It needs a
		  recent kernel and people who can debug it.
		- **nodenet** for hosts without Kubernetes: one program on each, no central server to depend on, and rules that ` + "`ip`, `bridge` and `nft`" + ` show.`)
}

// translate makes connections of this machine's processes to a service go to a backend.
func translate(t *testing.T, service, backend netip.AddrPort) {
	t.Helper()
	if err := rlimit.RemoveMemlock(); err != nil { // that older kernels count the map against
		t.Fatal(err)
	}
	services, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 8, ValueSize: 8, MaxEntries: 1024})
	if err != nil {
		t.Fatalf("make map: %v", err)
	}
	t.Cleanup(func() { services.Close() })
	// The kernel has the port in network order, followed by two bytes of zeros.
	entry := func(a netip.AddrPort) []byte {
		return append(binary.BigEndian.AppendUint16(a.Addr().AsSlice(), a.Port()), 0, 0)
	}
	if err := services.Put(entry(service), entry(backend)); err != nil {
		t.Fatalf("fill map: %v", err)
	}
	const userIP4, userPort = 4, 24 // in struct bpf_sock_addr
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Type: ebpf.CGroupSockAddr, AttachType: ebpf.AttachCGroupInet4Connect, License: "MIT",
		Instructions: asm.Instructions{
			asm.Mov.Reg(asm.R6, asm.R1),
			asm.LoadMem(asm.R2, asm.R6, userIP4, asm.Word),
			asm.StoreMem(asm.RFP, -8, asm.R2, asm.Word),
			asm.LoadMem(asm.R2, asm.R6, userPort, asm.Word),
			asm.StoreMem(asm.RFP, -4, asm.R2, asm.Word),
			asm.LoadMapPtr(asm.R1, services.FD()),
			asm.Mov.Reg(asm.R2, asm.RFP),
			asm.Add.Imm(asm.R2, -8),
			asm.FnMapLookupElem.Call(),
			asm.JEq.Imm(asm.R0, 0, "connect"),
			asm.LoadMem(asm.R2, asm.R0, 0, asm.Word),
			asm.StoreMem(asm.R6, userIP4, asm.R2, asm.Word),
			asm.LoadMem(asm.R2, asm.R0, 4, asm.Word),
			asm.StoreMem(asm.R6, userPort, asm.R2, asm.Word),
			asm.Mov.Imm(asm.R0, 1).WithSymbol("connect"),
			asm.Return(),
		},
	})
	if err != nil {
		t.Fatalf("load program: %v", err)
	}
	t.Cleanup(func() { program.Close() })
	group := t.TempDir()
	if err := unix.Mount("none", group, "cgroup2", 0, ""); err != nil {
		t.Fatalf("mount cgroup2: %v", err)
	}
	t.Cleanup(func() { unix.Unmount(group, unix.MNT_DETACH) })
	l, err := link.AttachCgroup(link.CgroupOptions{Path: group, Attach: ebpf.AttachCGroupInet4Connect, Program: program})
	if err != nil {
		t.Fatalf("attach program: %v", err)
	}
	t.Cleanup(func() { l.Close() })
}

// way is something to connect to. Beside says that it is compared with one before it.
type way struct {
	name, to string
	beside   bool
}

// measure connects from a network namespace by each way in turns. Ratios are to the last way before it that has none.
func measure(t *testing.T, netns string, ways []way) string {
	t.Helper()
	rounds := 20 // show that each way works
	if scenario.Updating() {
		rounds = 500 // for figures worth printing
	}
	times := make([][]time.Duration, len(ways))
	ended := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		ended <- func() error {
			ns, err := os.Open(netns)
			if err != nil {
				return err
			}
			defer ns.Close()
			if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
				return err
			}
			for range rounds {
				for i, w := range ways {
					begin := time.Now()
					if err := connect(netip.MustParseAddrPort(w.to)); err != nil {
						return fmt.Errorf("%s, %s: %w", w.name, w.to, err)
					}
					times[i] = append(times[i], time.Since(begin))
				}
			}
			return nil
		}()
	}()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	var base time.Duration
	for i, w := range ways {
		slices.Sort(times[i])
		took := times[i][rounds/10]
		fmt.Fprintf(&b, "%-36s %5.2f ms", w.name, took.Seconds()*1000)
		if w.beside {
			fmt.Fprintf(&b, "  × %.2f", float64(took)/float64(base))
		} else {
			base = took
		}
		b.WriteString("\n")
	}
	return b.String()
}

// connect opens a connection and resets it, so that nothing remains.
func connect(to netip.AddrPort) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if err := unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}); err != nil {
		return err
	}
	return unix.Connect(fd, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())})
}
