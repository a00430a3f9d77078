package mesh

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/internal/state"
	"nodenet/overlay/wireguard"
	"nodenet/spec"
)

// world is a cluster without routers, in which datagrams and connections can be cut. It runs in a synctest bubble.
type world struct {
	t *testing.T

	mu     sync.Mutex
	nodes  []*testNode
	others []state.NodeView // without a daemon
	rev    uint64
	noUDP  map[[2]int]bool // between two nodes
	sent   map[netip.Addr]int
}

// testNode is a host: its device outlives its daemon.
type testNode struct {
	w     *world
	index int
	id    state.NodeID
	key   ed25519.PrivateKey
	addr  netip.Addr

	// Guarded by world.mu.
	mesh       *Mesh // nil: the daemon is dead
	ctx        context.Context
	stop       func()
	device     wireguard.State
	record     *state.WireGuard
	removed    map[wireguard.Key]int
	evicted    bool
	translated bool // its connections have a private address at its own end
	closed     bool // nobody can connect to it
	drained    bool
	clients    []Client
	blocks     []state.Block
	unconfined bool // the rules for clients are missing

	loseHandshake bool
}

const testPort = 7947

func newWorld(t *testing.T, nodes int) *world {
	w := &world{t: t, noUDP: map[[2]int]bool{}, sent: map[netip.Addr]int{}}
	for i := range nodes {
		key := keyOf(i)
		w.nodes = append(w.nodes, &testNode{w: w, index: i, key: key, id: idOf(key), removed: map[wireguard.Key]int{},
			addr: netip.AddrFrom4([4]byte{198, 18, byte(i), 2}), device: wireguard.State{Peers: map[wireguard.Key]wireguard.Peer{}}})
	}
	for _, n := range w.nodes {
		n.start()
		t.Cleanup(n.kill)
	}
	return w
}

func keyOf(i int) ed25519.PrivateKey { return ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%32d", i)) }

func idOf(key ed25519.PrivateKey) state.NodeID {
	return state.NodeIDFromKey(key.Public().(ed25519.PublicKey))
}

func (n *testNode) start() {
	var m *Mesh
	m = New(Options{Self: n.id, Key: n.key, SyncPort: testPort, Device: n, Logger: slog.New(slog.DiscardHandler),
		Dial: n.dial, Linked: func(context.Context, uint64) {},
		Confined: func(context.Context, uint64) bool {
			n.w.mu.Lock()
			defer n.w.mu.Unlock()
			return !n.unconfined
		},
		open: func(receiver) (wire, error) { return n, nil },
		Changed: func() {
			record, _ := m.Record()
			if record != nil {
				record = new(*record)
				record.Shortcut = true
			}
			n.w.change(func() { n.record = record })
		}})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); _ = m.Run(ctx) }()
	n.w.change(func() { n.mesh, n.ctx, n.stop = m, ctx, func() { cancel(); <-done } })
}

func (n *testNode) kill() {
	n.w.mu.Lock()
	n.mesh = nil
	stop := n.stop
	n.w.mu.Unlock()
	stop()
}

// change changes the world, and gives all daemons the new view.
func (w *world) change(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
	w.rev++
	for _, self := range w.nodes {
		v := state.View{Rev: w.rev, Self: self.id,
			Encryption: state.Encryption{Wanted: true, Phase: state.PhaseOn, Range: state.DefaultTunnelRange},
			Networks: []state.NetworkView{{Phase: state.PhaseOn,
				Network: spec.Network{Name: "pods", Prefix: netip.MustParsePrefix("10.244.0.0/16")}}}}
		for _, n := range w.nodes {
			if !n.evicted || n == self {
				v.Nodes = append(v.Nodes, state.NodeView{ID: n.id, Self: n == self, State: state.Alive, WireGuard: n.record,
					Blocks: n.blocks, Node: state.Node{Name: fmt.Sprint("node", n.index), Features: state.Features(),
						PublicKey: n.key.Public().(ed25519.PublicKey)}})
				if n.drained {
					v.Nodes[len(v.Nodes)-1].Drain = &state.Drain{}
				}
			}
		}
		if v.Nodes = append(v.Nodes, w.others...); self.mesh != nil {
			self.mesh.Set(state.NewView(v, nil, nil), Host{Addrs: []netip.Addr{self.addr}, Clients: self.clients})
		}
	}
}

// other is a node without a daemon.
func other(i int, local netip.Addr) state.NodeView {
	key := keyOf(1000 + i)
	id, public := idOf(key), wireguard.PrivateKey(key).PublicKey()
	return state.NodeView{ID: id, State: state.Alive, Node: state.Node{Name: fmt.Sprint("other", i)},
		WireGuard: &state.WireGuard{PublicKey: public[:], Port: testPort, NAT: true, Local: []netip.Addr{local},
			Addr: state.TunnelAddrs(id, state.DefaultTunnelRange)[0]}}
}

func (w *world) cutUDP(a, b int, cut bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.noUDP[[2]int{a, b}], w.noUDP[[2]int{b, a}] = cut, cut
}

func (w *world) at(a netip.Addr) *testNode {
	for _, n := range w.nodes {
		if n.addr == a && n.mesh != nil {
			return n
		}
	}
	return nil
}

func (n *testNode) public() wireguard.Key { return wireguard.PrivateKey(n.key).PublicKey() }

// peer returns what the node's device has for a key.
func (n *testNode) peer(key wireguard.Key) (wireguard.Peer, bool) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	p, ok := n.device.Peers[key]
	return p, ok
}

// wantWay waits for a while, and compares the way from one node to another with what the device does.
func (w *world) wantWay(after time.Duration, from, to int, kind string) {
	w.t.Helper()
	time.Sleep(after)
	synctest.Wait()
	a, b := w.nodes[from], w.nodes[to]
	p, _ := a.peer(b.public())
	way := a.mesh.Way(b.id)
	if way == nil || way.Kind != kind || p.Endpoint.Addr().IsLoopback() != (kind == "relayed") {
		w.t.Fatalf("way from %d to %d: %+v, endpoint %s; want %s", from, to, way, p.Endpoint, kind)
	}
}

type pipe struct {
	net.Conn
	local, remote netip.Addr
}

func (p pipe) LocalAddr() net.Addr  { return &net.TCPAddr{IP: p.local.AsSlice(), Port: 1} }
func (p pipe) RemoteAddr() net.Addr { return &net.TCPAddr{IP: p.remote.AsSlice(), Port: 1} }

func (n *testNode) dial(_ context.Context, at netip.AddrPort, id state.NodeID) (net.Conn, error) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	to := n.w.at(at.Addr())
	if to == nil || to.id != id || to.closed {
		return nil, errors.New("refused")
	}
	here, there := net.Pipe()
	go to.mesh.Serve(to.ctx, n.id, pipe{there, to.addr, n.addr})
	if n.translated {
		return pipe{here, netip.MustParseAddr("192.168.1.2"), to.addr}, nil
	}
	return pipe{here, n.addr, to.addr}, nil
}

func (n *testNode) send(d datagram) {
	data := append([]byte(nil), d.data...)
	time.AfterFunc(time.Millisecond, func() {
		n.w.mu.Lock()
		n.w.sent[d.remote.Addr()]++
		var m *Mesh
		if to := n.w.at(d.remote.Addr()); to != nil && !n.w.noUDP[[2]int{n.index, to.index}] {
			m = to.mesh
		}
		n.w.mu.Unlock()
		if m != nil {
			m.received(datagram{local: d.remote, remote: netip.AddrPortFrom(n.addr, d.local.Port()), data: data})
		}
	})
}

func (*testNode) inject(netip.Addr, uint16, []byte) {}
func (*testNode) proxyPort() uint16                 { return 4000 }
func (*testNode) close()                            {}

// kick completes a handshake, unless the next one is to be lost.
func (n *testNode) kick(tunnel netip.Addr) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	for key, p := range n.device.Peers {
		// WireGuard itself would try again after five seconds.
		if slices.Contains(p.Allowed, netip.PrefixFrom(tunnel, 32)) && p.Sent == 0 {
			if p.Sent = 148; !n.loseHandshake {
				p.Handshake = time.Now()
			}
			n.device.Peers[key], n.loseHandshake = p, false
		}
	}
}

func (n *testNode) Read(context.Context) (wireguard.State, error) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	s := n.device
	s.Peers = maps.Clone(s.Peers)
	return s, nil
}

func (n *testNode) Listen(_ context.Context, private wireguard.Key, port uint16) error {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	n.device.Public, n.device.Port = private.PublicKey(), port
	return nil
}

func (n *testNode) Change(_ context.Context, changes []wireguard.Change) error {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	for _, c := range changes {
		p := n.device.Peers[c.Key]
		if c.Endpoint.IsValid() {
			p.Endpoint = c.Endpoint
		}
		p.Allowed = slices.Concat(missing(p.Allowed, c.Revoke), c.Allow)
		if n.device.Peers[c.Key] = p; c.Remove {
			delete(n.device.Peers, c.Key)
			n.removed[c.Key]++
		}
	}
	return nil
}
