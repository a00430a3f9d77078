package lb

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"nodenet/internal/lab"
	"nodenet/internal/state"
	"nodenet/lb/nft"
)

// at returns an existing network namespace.
func at(t *testing.T, name, path string) *space {
	t.Helper()
	ns, err := netns.GetFromPath(path)
	if err != nil {
		t.Fatalf("open %s: %v", path, err)
	}
	t.Cleanup(func() { ns.Close() })
	return &space{t: t, name: name, ns: ns}
}

// figKept compares two connections of a client outside that asks node1 for a workload of node2:
// one whose address the workload sees, and one that node1 masquerades.
func figKept(t *testing.T, tab *figureTable) {
	binary, err := filepath.Abs("../../../bin/nodectl")
	if err == nil {
		_, err = exec.LookPath(binary)
	}
	if err != nil {
		fmt.Printf("client's address kept: left out: %v: run `make build` first\n", err)
		return
	}
	l, err := lab.Up(t.Context(), lab.Options{Name: "figures", Nodes: 2, Binary: binary})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Down(t.Context())
	w, err := l.Attach(t.Context(), 2, lab.WorkloadOptions{Name: "sink", Labels: map[string]string{"app": "sink"}})
	if err != nil {
		t.Fatal(err)
	}
	outside, err := l.View("outside")
	if err != nil {
		t.Fatal(err)
	}
	const kept, masqueraded = 30701, 30702
	for _, argv := range [][]string{
		{binary, "service", "add", "sink", "--select", "app=sink", "--port", "81:8081", "--port", "82:8081",
			"--node-port", fmt.Sprint(kept), "--node-port", fmt.Sprint(masqueraded)},
		{"nft", "add table ip figures; add chain ip figures post { type nat hook postrouting priority 90; }; " +
			fmt.Sprintf("add rule ip figures post tcp dport 8081 ct original proto-dst %d masquerade", masqueraded)},
	} {
		if out, err := l.Exec(t.Context(), "node1", argv...); err != nil {
			t.Fatalf("%q: %v: %s", argv, err, out)
		}
	}
	tp := &topology{client: at(t, "outside", outside.Netns), server: at(t, "workload", w.Netns)}
	tp.serve(t, sinkPort, sink)
	entry := l.Node(1).Addr
	for port := uint16(kept); port <= masqueraded; port++ {
		for until := time.Now().Add(10 * time.Second); !tp.reachable(netip.AddrPortFrom(entry, port)); {
			if time.Now().After(until) {
				t.Fatalf("port %d of node1 does not lead to the workload", port)
			}
		}
	}
	tp.streams(t, tab, "throughput through another node, client's address kept to masqueraded", kept, masqueraded,
		func(way int) netip.AddrPort { return netip.AddrPortFrom(entry, uint16(way)) })
}

// figGuard compares two bridges: one with our rules about who may send what, one without any.
func figGuard(t *testing.T, tab *figureTable) {
	const guarded, bare = 1, 2
	tp := &topology{client: newSpace(t, "client"), server: newSpace(t, "server")}
	addr := func(way, host int) netip.Addr { return netip.AddrFrom4([4]byte{10, 244, byte(way), byte(host)}) }
	for way := guarded; way <= bare; way++ {
		node := newSpace(t, fmt.Sprintf("bridge %d", way))
		var ends []*state.EndpointView
		for _, v := range []string{"iptables", "ip6tables"} { // else bridged packets pass all rules about routed ones too
			if _, err := os.Stat("/proc/sys/net/bridge"); err == nil {
				node.sysctl("net.bridge.bridge-nf-call-"+v, "0")
			}
		}
		node.do(func() {
			br := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "nn-bench"}}
			node.must(netlink.LinkAdd(br))
			node.must(netlink.LinkSetUp(br))
		})
		for i, s := range []*space{tp.client, tp.server} {
			port, inside := fmt.Sprintf("p%d", i+2), fmt.Sprintf("b%d", way)
			mac := net.HardwareAddr{2, 0, 0, 0, byte(way), byte(i)}
			node.do(func() {
				v := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: port}, PeerName: inside, PeerHardwareAddr: mac,
					PeerNamespace: netlink.NsFd(s.ns)}
				node.must(netlink.LinkAdd(v))
				node.must(netlink.LinkSetMaster(v, node.link("nn-bench")))
				node.must(netlink.LinkSetUp(v))
			})
			s.do(func() {
				a, err := netlink.ParseAddr(addr(way, i+2).String() + "/24")
				s.must(err)
				s.must(netlink.AddrAdd(s.link(inside), a))
				s.must(netlink.LinkSetUp(s.link(inside)))
			})
			ends = append(ends, &state.EndpointView{Owner: self, Endpoint: &state.Endpoint{ID: port + "/eth0", Network: "pods",
				MAC: mac.String(), HostIf: port, Addrs: []netip.Addr{addr(way, i+2)}}})
		}
		if way == guarded {
			var k nft.Kernel
			var err error
			node.do(func() { k, err = nft.OpenKernel() })
			if err != nil {
				t.Fatal(err)
			}
			defer k.Close()
			program(t, k, state.NewView(state.View{Rev: 1, Self: self}, ends, nil), local())
		}
	}
	tp.serve(t, sinkPort, sink)
	tp.streams(t, tab, "throughput on a node's bridge, with the guard to without", guarded, bare,
		func(way int) netip.AddrPort { return netip.AddrPortFrom(addr(way, 3), sinkPort) })
}

// streams adds a line that compares one TCP stream each to two targets.
func (tp *topology) streams(t *testing.T, tab *figureTable, name string, a, b int, to func(way int) netip.AddrPort) {
	const each = 100 * time.Millisecond
	bits := map[int][]float64{}
	r := compare(a, b, func(way int) []float64 {
		x := tp.stream(t, to(way), each)
		bits[way] = append(bits[way], x)
		return []float64{x}
	})[0]
	median, low, high := r.median()
	tab.add(figure{name: name, value: median, how: fmt.Sprintf("%d interleaved pairs of %v, "+
		"their median; 95 %% interval %.3f to %.3f; one TCP stream, %.1f and %.1f Gbit/s", len(r), each, low, high,
		middle(bits[a])/1e9, middle(bits[b])/1e9)})
}
