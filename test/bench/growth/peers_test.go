package growth

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/gossip"
	"nodenet/gossip/identity"
	"nodenet/internal/state"
	"nodenet/internal/state/disk"
	"nodenet/ipam"
	"nodenet/spec"
)

const (
	widePods           = "network pods 10.128.0.0/9\n"
	endpointsPerNode   = 20
	backendsPerService = 10
)

// peers are simulated nodes. Each has a key, a store and signed records. The first one is connected to the daemon
// and makes the changes. The addresses of the others lead nowhere.
type peers struct {
	*daemon
	self    state.NodeID // the daemon's
	dir     string       // the daemon's state
	cluster *identity.Cluster
	id      *identity.Identity // of the first one
	store   *state.Store
}

func peerAddr(i int) netip.Addr { return addr(198, 18, i) }

// peerBlock is the nth block in the range of peer i. The first peer has room for 256, the others for four.
func peerBlock(i, nth int) netip.Prefix {
	n := 256 + nth
	if i > 0 {
		n = 512 + 4*i + nth
	}
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(128 + n>>8), byte(n), 0}), 24)
}

func putBlock(i, nth int) state.Op {
	p := peerBlock(i, nth)
	return state.Put(state.Owner, state.KindBlock, "pods/"+p.String(), state.Block{Network: "pods", Prefix: p, Gen: 2})
}

func putEndpoint(i, nth, service int) state.Op {
	a := peerBlock(i, 0).Addr().As4()
	a[3] = byte(2 + nth)
	name := fmt.Sprintf("c%d-%d", i, nth)
	return state.Put(state.Owner, state.KindEndpoint, name+"/eth0", state.Endpoint{ID: name + "/eth0", Name: name, Network: "pods",
		Namespace: "default", Kind: state.EndpointCNI, Ready: true, Addrs: []netip.Addr{netip.AddrFrom4(a)},
		Labels: map[string]string{"app": fmt.Sprint("web", service)}})
}

// simulate gives a daemon the records of n peers, and restarts it. It uses their endpoints until half a minute
// after connect: by then it has missed them in the membership.
func simulate(d *daemon, n int) *peers {
	p := &peers{daemon: d, dir: filepath.Join(d.node.Dir, "state")}
	d.must(d.lab.Kill(d.Context(), d.node.Name, unix.SIGTERM))
	own, err := identity.Load(p.dir)
	d.must(err)
	p.cluster, err = identity.LoadCluster(p.dir)
	d.must(err)
	db, err := disk.Open(filepath.Join(p.dir, "state.db"), slog.New(slog.DiscardHandler))
	d.must(err)
	records, heads, err := db.Load()
	d.must(err)
	saved, err := state.NewStore(state.Options{Self: own.ID, Key: own.Key, Cluster: p.cluster.ID, Log: db, Records: records, Heads: heads})
	d.must(err)
	p.populate(saved, n)
	d.must(errors.Join(saved.Flush(), saved.Close(), db.Close()))

	// The test has a network namespace of its own, see scenario.Main.
	wire := exec.Command("sh", "-ec", fmt.Sprintf(`ip link add peers type veth peer peers netns %[1]s
		ip addr add %[2]s peer %[3]s dev peers; ip link set peers up
		nsenter --net=%[1]s sh -ec 'ip link set peers up; ip route add %[2]s dev peers src %[3]s; ip route add unreachable 198.18.0.0/16'`,
		d.node.Netns, peerAddr(0), d.node.Addr))
	if out, err := wire.CombinedOutput(); err != nil {
		d.Fatalf("%v: %s", err, out)
	}
	d.Cleanup(func() { d.must(exec.Command("ip", "link", "del", "peers").Run()) })
	d.Logf("the records of %d nodes are saved", n)
	d.must(d.lab.Start(d.Context(), d.node.Name))
	d.node = d.lab.Node(1)
	for !p.restored() {
		if !d.node.Proc.Alive() {
			d.Fatal("the daemon has ended")
		}
		time.Sleep(time.Second)
	}
	d.Logf("the start with %d nodes took %s of CPU and %d MB", n, d.cpu().Round(time.Millisecond), d.megabytes("VmHWM"))
	return p
}

// restored reports whether the daemon has applied its saved records.
func (p *peers) restored() bool {
	s, err := p.client.Status(p.Context())
	return err == nil && !slices.ContainsFunc(s.Subsystems, func(s api.SubsystemStatus) bool {
		return slices.Contains([]string{"dns", "lb", "overlay"}, s.Name) && s.Applied == 0
	})
}

// populate creates the peers, and puts all records into the daemon's store and the first peer's.
func (p *peers) populate(saved *state.Store, n int) {
	self, _ := state.Lookup[state.Node](saved.Snapshot(), state.SelfID(saved.Self()))
	network := saved.Snapshot().View().Network("pods").Network
	services := n * endpointsPerNode / backendsPerService
	var shared []state.Op
	var deltas []state.Delta
	for i := range n {
		id, err := identity.New()
		p.must(err)
		s, err := state.NewStore(state.Options{Self: id.ID, Key: id.Key, Epoch: 1, Cluster: p.cluster.ID})
		p.must(err)
		p.Cleanup(func() { p.must(s.Close()) })
		node := *self
		node.Name, node.PublicKey, node.VTEPMAC = fmt.Sprint("peer", i), id.Public(), id.ID.VTEPMAC()
		node.Advertise, node.Underlay, node.LANs, node.OnLink, node.Addrs = peerAddr(i), peerAddr(i), nil, nil, nil
		ops := []state.Op{state.Put(state.Owner, state.KindNode, "self", node),
			state.Put(state.Owner, state.KindNetwork, network.Name, network), putBlock(i, 0)}
		for nth := range endpointsPerNode {
			ops = append(ops, putEndpoint(i, nth, (i*endpointsPerNode+nth)%services))
		}
		deltas = append(deltas, p.write(s, ops...))
		r := state.Range{Ring: "pods", RingID: p.cluster.RingID, Prefix: netip.PrefixFrom(peerBlock(i, 0).Addr(), 22), Owner: id.ID}
		if i == 0 {
			p.id, p.store = id, s
			r.Prefix = netip.PrefixFrom(r.Prefix.Addr(), 16)
		}
		shared = append(shared, state.Op{Class: state.Ring, Kind: state.KindRing, Key: ipam.RangeKey(r), Value: r, Gen: 2})
	}
	vip := netip.MustParseAddr("10.96.0.10")
	for i := range services {
		s := spec.Service{Namespace: "default", Name: fmt.Sprint("web", i), Source: spec.FromCommand,
			Selector: map[string]string{"app": fmt.Sprint("web", i)}, Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}
		vip = vip.Next()
		shared = append(shared, state.Put(state.Cluster, state.KindService, s.Key(), s),
			state.Put(state.Cluster, state.KindVIP, s.Key(), state.VIP{Addr: vip}))
	}
	// In parts, because the time of a bbolt transaction grows with the square of its new keys.
	for part := range slices.Chunk(shared, 2000) {
		p.write(saved, part...)
	}
	p.self = saved.Self()
	_, err := p.store.MergeDelta(saved.Snapshot().Delta(p.self, state.Mark{}, 0))
	p.must(err)
	for part := range slices.Chunk(deltas[1:], 100) {
		for _, m := range append(saved.MergeAll(part), p.store.MergeAll(part)...) {
			p.must(m.Err)
		}
		p.must(saved.Flush())
	}
	for i := range state.NumBuckets {
		_, err := p.store.Merge(saved.Snapshot().Bucket(i), false)
		p.must(err)
	}
}

// write changes a store, and returns the difference in its own records.
func (p *peers) write(s *state.Store, ops ...state.Op) state.Delta {
	from := s.Snapshot().Head(s.Self()).Mark
	_, err := s.Write(p.Context(), func(*state.Snapshot) ([]state.Op, error) { return ops, nil })
	p.must(err)
	return s.Snapshot().Delta(s.Self(), from, 0)
}

// connect lets the first peer join the daemon.
func (p *peers) connect() {
	secret, err := identity.ReadSecret(filepath.Join(p.dir, "cluster.secret"))
	p.must(err)
	g, err := gossip.New(gossip.Options{Identity: p.id, Store: p.store, Secret: secret, Name: "peer0", Bind: peerAddr(0),
		Cluster: &identity.Cluster{ID: p.cluster.ID, Name: p.cluster.Name, RingID: p.cluster.RingID, Synced: true},
		Join:    []string{p.node.Addr.String()}})
	p.must(err)
	ended := make(chan error, 1)
	go func() { ended <- g.Run(p.Context()) }()
	p.Cleanup(func() { p.must(<-ended) })
	// By itself, the peer would try random nodes. A call connects to this one, whatever its response.
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		ctx, cancel := context.WithTimeout(p.Context(), 5*time.Second)
		_, err = g.Call(ctx, p.self, "none", nil)
		cancel()
		select {
		case <-g.Synced():
			p.restFor(100 * time.Millisecond)
			return
		case <-time.After(200 * time.Millisecond):
		}
	}
	p.Fatalf("timed out waiting for the first sync: %v", err)
}
