package fastpath

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// This file has the two halves of a cluster that TestJudge compares. Raw sockets play both ends of each connection,
// so the halves get the very same packets.

const (
	serverPort = 7000

	// slowMark makes the slow path visible in the urgent pointer of TCP, and counts its UDP packets.
	slowMark = `nft 'table inet nodenet-test { chain c { type filter hook forward priority 0;
		tcp flags & (syn | rst) == 0 tcp urgptr set 1; meta l4proto udp counter; }; }'`
	// Short timeouts must not end while the halves are compared. The state tells them apart.
	longTimeouts = `cd /proc/sys/net/netfilter; for name in udp_timeout udp_timeout_stream tcp_timeout_syn_sent \
		tcp_timeout_syn_recv tcp_timeout_fin_wait tcp_timeout_last_ack tcp_timeout_time_wait tcp_timeout_close; do
		echo 250 >nf_conntrack_$name; done`
	// The workloads' kernels know none of the connections, and would refuse them.
	silentKernel = `nft 'table inet t { chain c { type filter hook output priority 0;
		meta mark 0 meta l4proto tcp drop; icmp type destination-unreachable drop;
		icmpv6 type destination-unreachable drop; }; }'`
)

// end is a machine with raw sockets for one IP version.
type end struct {
	addr    netip.Addr
	sockets map[uint8]int // by protocol
}

// path leads from a client to a server, in one half.
type path struct {
	client, server *end
	to             netip.AddrPort // where the client sends
	nodes          []int
}

// twins has the same paths by nodes with the cache, and by nodes with slow_path.
type twins struct {
	*scenario.Scenario
	t     *testing.T
	paths map[string][2]path // by name, then by half
	loop  int                // a socket that is connected to itself

	unacknowledged bool // the nodes notice that only when the connection is idle
	denying        bool // a policy closes the servers in the cluster
}

// The halves.
const (
	cachedHalf = iota
	slowHalf
)

func newTwins(t *testing.T, fastTunnel bool) *twins {
	needs.Linux(t, 6, 6)
	masquerading := strings.Replace(nodefile, "\n", " {\n    masquerade\n}\n", 1)
	w := &twins{Scenario: scenario.Up(t, lab.Options{Nodes: 4, Nodefile: masquerading}), t: t, paths: map[string][2]path{}}
	for node := 1; node <= 4; node++ {
		if node > 2 {
			w.AddNodeSetting(node, "slow_path")
		} else if fastTunnel {
			w.AddNodeSetting(node, "fast_tunnel")
		}
		w.Shell(fmt.Sprint("node", node), strings.Join([]string{firewall, slowMark, longTimeouts}, "\n"))
	}
	for half := range 2 {
		w.addPaths(half, fastTunnel)
	}
	w.applied()
	w.stayOnOneCPU()
	return w
}

func (w *twins) addPaths(half int, withNIC bool) {
	home := 1 + 2*half
	away := 2 + 2*half
	client := w.Workload(home, fmt.Sprint("client", half), "")
	add := func(name string, from, to *end, address string, nodes ...int) {
		both := w.paths[name]
		both[half] = path{client: from, server: to, to: netip.MustParseAddrPort(address), nodes: nodes}
		w.paths[name] = both
	}
	client4, client6 := w.ends(client)
	for name, nodes := range map[string][]int{"near": {home}, "far": {home, away}} {
		node := nodes[len(nodes)-1]
		service := fmt.Sprint(name, half)
		server4, server6 := w.ends(w.Workload(node, "server-"+service, "--label app=server --label of="+service))
		vip4 := fmt.Sprint("10.96.0.3", node)
		vip6 := fmt.Sprint("fd00:10:96::3", node)
		w.Run("node1", fmt.Sprintf("nodectl service add %s --vip %s --vip %s --port t=80:%d --port u=80:%[4]d/udp "+
			"--select of=%[1]s", service, vip4, vip6, serverPort))
		add(name+" VIP", client4, server4, vip4+":80", nodes...)
		add(name+" VIP, IPv6", client6, server6, "["+vip6+"]:80", nodes...)
		if name == "far" {
			add("far, direct", client4, server4, netip.AddrPortFrom(server4.addr, serverPort).String(), nodes...)
		} else if withNIC {
			outside, _ := w.ends(w.Host(fmt.Sprint("outside", half), fmt.Sprint("192.168.1.6", half)))
			for _, port := range []string{"8000", "8000/udp"} {
				w.Run(fmt.Sprint("node", home), fmt.Sprintf("nodectl publish add %s %s:%d", port, server4.addr, serverPort))
			}
			add("published", outside, server4, w.Lab.Node(home).Addr.String()+":8000", home)
			add("masqueraded", client4, outside, netip.AddrPortFrom(outside.addr, serverPort).String(), home)
		}
	}
}

func (w *twins) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// applied waits until all nodes have applied all changes.
func (w *twins) applied() {
	w.Run("node1", "nodectl wait --converged")
	for node := 1; node <= 4; node++ {
		w.Applied(node)
	}
}

// ends returns a machine's end for each IP version; nil: it has no such address.
func (w *twins) ends(of *scenario.Workload) (ipv4, ipv6 *end) {
	of.Run(silentKernel)
	ipv4 = w.openEnd(of, netip.MustParseAddr(of.Addr))
	if of.Node != "" {
		ipv6 = w.openEnd(of, netip.MustParseAddr(w.Match(of.Run("ip -6 address show scope global"), `inet6 ([^/]+)`)))
	}
	return ipv4, ipv6
}

func (w *twins) openEnd(of *scenario.Workload, addr netip.Addr) *end {
	e := &end{addr: addr, sockets: map[uint8]int{}}
	family := unix.AF_INET6
	if addr.Is4() {
		family = unix.AF_INET
	}
	for _, protocol := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
		w.must(of.Do(func() (err error) {
			e.sockets[protocol], err = unix.Socket(family, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, int(protocol))
			return err
		}))
		w.t.Cleanup(func() { _ = unix.Close(e.sockets[protocol]) })
		w.must(unix.SetsockoptInt(e.sockets[protocol], unix.SOL_SOCKET, unix.SO_MARK, 1))
	}
	return e
}

// stayOnOneCPU makes all packets of the test pass one queue of the kernel, see drainKernel.
func (w *twins) stayOnOneCPU() {
	runtime.LockOSThread() // the thread ends with the test
	var allowed, one unix.CPUSet
	w.must(unix.SchedGetaffinity(0, &allowed))
	for cpu := 0; one.Count() == 0; cpu++ {
		if allowed.IsSet(cpu) {
			one.Set(cpu)
		}
	}
	w.must(unix.SchedSetaffinity(0, &one))

	self := &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: serverPort}
	w.must(netns.In(w.Lab.Node(4).Netns, func() (err error) {
		w.loop, err = unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		return err
	}))
	w.t.Cleanup(func() { _ = unix.Close(w.loop) })
	w.must(errors.Join(unix.Bind(w.loop, self), unix.Connect(w.loop, self)))
}

// drainKernel returns when all packets have arrived or were dropped. Each hop of theirs is one turn in the queue.
func (w *twins) drainKernel() {
	const hops = 16
	for range hops {
		_, err := unix.Write(w.loop, []byte{0})
		w.must(err)
		for _, err = unix.Read(w.loop, []byte{0}); errors.Is(err, unix.EINTR); {
			_, err = unix.Read(w.loop, []byte{0})
		}
		w.must(err)
	}
}

// packet is a TCP segment or a UDP datagram, as it is sent or received.
type packet struct {
	from   netip.AddrPort
	toPort uint16
	rest   []byte // after the ports
}

// send completes the checksum, and sends a packet from the end's address.
func (w *twins) send(e *end, protocol uint8, p packet, to netip.Addr) {
	b := binary.BigEndian.AppendUint16(nil, p.from.Port())
	b = append(binary.BigEndian.AppendUint16(b, p.toPort), p.rest...)
	sum := int(protocol) + len(b)
	for word := range slices.Chunk(slices.Concat(e.addr.AsSlice(), to.AsSlice(), b), 2) {
		sum += int(binary.BigEndian.Uint16(word))
	}
	binary.BigEndian.PutUint16(b[checksumAt[protocol]:], ^uint16(sum%0xffff))
	var address unix.Sockaddr = &unix.SockaddrInet6{Addr: to.As16()}
	if to.Is4() {
		address = &unix.SockaddrInet4{Addr: to.As4()}
	}
	w.must(unix.Sendto(e.sockets[protocol], b, 0, address))
}

var checksumAt = map[uint8]int{unix.IPPROTO_TCP: 16, unix.IPPROTO_UDP: 6}

// receive returns the packets that have arrived at an end. It clears their checksums.
func (w *twins) receive(e *end, protocol uint8) (arrived []packet) {
	for {
		b := make([]byte, 256)
		n, from, err := unix.Recvfrom(e.sockets[protocol], b, 0)
		if errors.Is(err, unix.EAGAIN) {
			return arrived
		}
		w.must(err)
		b = b[:n]
		var source netip.Addr
		switch from := from.(type) {
		case *unix.SockaddrInet4:
			source = netip.AddrFrom4(from.Addr)
			b = b[20:]
		case *unix.SockaddrInet6:
			source = netip.AddrFrom16(from.Addr)
		}
		clear(b[checksumAt[protocol]:][:2])
		arrived = append(arrived, packet{from: netip.AddrPortFrom(source, binary.BigEndian.Uint16(b)),
			toPort: binary.BigEndian.Uint16(b[2:]), rest: b[4:]})
	}
}

// tracked is a conntrack entry of a client's port.
type tracked struct {
	node     int // the index in the path's nodes
	reversed bool
	state    uint8
	timeout  int
}

// tables are the conntrack entries of all nodes, by their numbers.
type tables map[int][]*netlink.ConntrackFlow

func (w *twins) tables() tables {
	all := tables{}
	for node := 1; node <= 4; node++ {
		w.must(netns.In(w.Lab.Node(node).Netns, func() (err error) {
			all[node], err = netlink.ConntrackTableList(netlink.ConntrackTable, unix.AF_UNSPEC)
			return err
		}))
	}
	return all
}

// of returns the entries of a client's port along a path.
func (all tables) of(p path, protocol uint8, port uint16) (entries []tracked) {
	for i, node := range p.nodes {
		for _, f := range all[node] {
			opened, reversed := ofClient(f, netip.AddrPortFrom(p.client.addr, port))
			if f.Forward.Protocol != protocol || !opened && !reversed {
				continue
			}
			e := tracked{node: i, reversed: reversed, timeout: int(f.TimeOut)}
			if info, ok := f.ProtoInfo.(*netlink.ProtoInfoTCP); ok {
				e.state = info.State
			}
			entries = append(entries, e)
		}
	}
	slices.SortFunc(entries, func(a, b tracked) int { return cmp.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
	return entries
}

// ofClient reports whether a flow began at a client's port, or towards it.
func ofClient(f *netlink.ConntrackFlow, client netip.AddrPort) (from, to bool) {
	addr := client.Addr().AsSlice()
	return f.Forward.SrcIP.Equal(addr) && f.Forward.SrcPort == client.Port(),
		f.Forward.DstIP.Equal(addr) && f.Forward.DstPort == client.Port()
}

// clientFilter selects the flows that began at a client's port.
type clientFilter netip.AddrPort

func (c clientFilter) MatchConntrackFlow(f *netlink.ConntrackFlow) bool {
	from, _ := ofClient(f, netip.AddrPort(c))
	return from
}

// deleteEntry does what `conntrack -D` does.
func (w *twins) deleteEntry(node int, client netip.AddrPort) {
	w.must(netns.In(w.Lab.Node(node).Netns, func() error {
		family := netlink.InetFamily(unix.AF_INET6)
		if client.Addr().Is4() {
			family = unix.AF_INET
		}
		_, err := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, family, clientFilter(client))
		return err
	}))
}
