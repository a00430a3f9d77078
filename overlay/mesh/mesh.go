// Package mesh gives the WireGuard device its peers, and finds a way to each of them.
//
//	                      ┌─ endpoint: the peer ───────────────────────────────────────┐
//	VXLAN ─► WireGuard ───┤                                                            ├─► peer
//	                      └─ endpoint: 127.x.y.z ─► daemon ─► TCP ─► relay ─► daemon ──┘
//
// A peer begins with a relay. Signed probes on WireGuard's port try all its endpoints at once, and open routers
// (punch.go). The first that answers becomes the endpoint. Direct packets never pass the daemon.
//
// A small cluster keeps all ways tried. In a large one an idle peer costs no packets: its way is tried once it
// carries traffic, or loses some.
package mesh

import (
	"context"
	"crypto/ed25519"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
	"nodenet/internal/state"
	"nodenet/overlay/relay"
	"nodenet/overlay/wireguard"
)

const (
	// small is up to how many peers all ways are kept tried.
	small = 32
	tick  = 500 * time.Millisecond
	// The device's counters are read once a second, and by a large cluster, whose list is long, less often.
	pollSmall, pollLarge = time.Second, 2 * time.Second
	// maxChecks bounds the signatures that are checked in a second, for packets that anybody can send.
	maxChecks = 2000
)

// Device is the WireGuard device. It is implemented by wireguard.Device.
type Device interface {
	Read(context.Context) (wireguard.State, error)
	Listen(ctx context.Context, private wireguard.Key, port uint16) error
	Change(context.Context, []wireguard.Change) error
}

// Options of a Mesh. All but Resolve, Recheck, Backoff, Part and, without clients, Confined are needed.
type Options struct {
	Self     state.NodeID
	Key      ed25519.PrivateKey // the node's
	SyncPort uint16
	Device   Device
	Logger   *slog.Logger
	Part     *supervise.Part
	// Dial returns a connection to a node, which passes it to its Serve.
	Dial func(context.Context, netip.AddrPort, state.NodeID) (net.Conn, error)
	// Linked waits for a moment until the overlay has applied a revision, and so made the device.
	Linked func(ctx context.Context, rev uint64)
	// Confined waits for a moment until the rules of a revision limit what clients reach, and reports whether they do.
	Confined func(ctx context.Context, rev uint64) bool
	// Backoff returns for how long to put off work that can wait, because this node is short of CPU.
	Backoff func() time.Duration
	// Changed is called when Record returns something else. It must not block.
	Changed func()
	// Resolve returns the known endpoints of a peer's NAME:PORT, and Recheck is called when Quiet becomes false for
	// a node. Neither may block.
	Resolve func(name string) []netip.AddrPort
	Recheck func()

	open func(receiver) (wire, error) // tests; nil: the host's sockets
}

// Host is what the view does not say about this node.
type Host struct {
	Addrs   []netip.Addr // at which others may reach it, the best first
	Clients []Client
	// Endpoints are the configured ones, with the addresses of Names.
	Endpoints []netip.AddrPort
	Names     []string
}

// Client is a peer that is no node. It connects to this one by itself.
type Client struct {
	Key     wireguard.Key
	Allowed netip.Prefix
}

type input struct {
	view *state.View
	host Host
}

// same reports whether two inputs are equal for the mesh. Views share the lists that did not change.
func (a *input) same(b *input) bool {
	return a.view.Encryption == b.view.Encryption && (a.view.Encryption.Phase == state.PhaseOff ||
		shared(a.view.Nodes, b.view.Nodes) && shared(a.view.Networks, b.view.Networks) &&
			slices.Equal(a.host.Addrs, b.host.Addrs) && slices.Equal(a.host.Clients, b.host.Clients) &&
			slices.Equal(a.host.Endpoints, b.host.Endpoints) && slices.Equal(a.host.Names, b.host.Names))
}

func shared[T any](a, b []T) bool { return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) }

// Mesh is a node's part in the encrypted cluster. It is safe for concurrent use.
type Mesh struct {
	o       Options
	private wireguard.Key
	public  wireguard.Key // of private; deriving it costs as much as a signature
	loop    *reconcile.Loop[*input]
	hub     *relay.Hub
	checks  *rate.Limiter

	// Only passes use these.
	polled, passed time.Time

	mu       sync.Mutex
	ctx      context.Context // of Run, for connections
	in       *input          // as last configured; nil: encryption is off
	wire     wire            // nil while it is off
	peers    map[state.NodeID]*peer
	byProxy  map[netip.Addr]*peer
	proxies  uint32         // loopback addresses given out
	inner    []netip.Prefix // the cluster's ranges
	clients  map[wireguard.Key]wireguard.Peer
	copied   []string // names of the nodes whose key is another peer's
	place    place
	backoff  time.Duration // as of the last pass
	watching int           // peers that were watched then, or since
	record   *state.WireGuard
	known    bool // record says what this node's record should be
}

// New returns a Mesh that does nothing before Set and Run.
func New(o Options) *Mesh {
	m := &Mesh{o: o, private: wireguard.PrivateKey(o.Key), checks: rate.NewLimiter(maxChecks, maxChecks)}
	m.public = m.private.PublicKey()
	if o.Backoff == nil {
		m.o.Backoff = func() time.Duration { return 0 }
	}
	if o.open == nil {
		m.o.open = func(r receiver) (wire, error) { return openSockets(r, o.Part) }
	}
	m.loop = reconcile.New(reconcile.Options[*input]{Name: "encryption", Logger: o.Logger, Part: o.Part, Apply: m.pass,
		Same: (*input).same, Fix: fixFor, Gap: 20 * time.Millisecond})
	m.hub = relay.New(relay.Options{Self: o.Self, Port: o.SyncPort, Logger: o.Logger, Part: o.Part, Dial: o.Dial,
		Member: m.member, Deliver: m.relayed, Changed: m.loop.Wake, Backoff: m.o.Backoff})
	return m
}

// Set replaces the view. It never blocks.
func (m *Mesh) Set(v *state.View, h Host) { m.loop.Set(v.Rev, &input{v, h}) }

// Run keeps peers and ways until ctx ends. The device stays as it is, so direct packets go on.
func (m *Mesh) Run(ctx context.Context) error {
	defer m.hub.Wait()
	defer m.shut()
	return m.loop.Run(ctx)
}

// Serve serves a connection that another node has made with Options.Dial.
func (m *Mesh) Serve(ctx context.Context, from state.NodeID, c net.Conn) { m.hub.Serve(ctx, from, c) }

// Record returns what this node's record should be, nil for none. False: that is not known yet.
func (m *Mesh) Record() (*state.WireGuard, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.record, m.known
}

func (m *Mesh) member(id state.NodeID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.peers[id] != nil
}

// shut forgets all peers, and closes sockets and connections.
func (m *Mesh) shut() {
	m.mu.Lock()
	w := m.wire
	m.in, m.wire, m.peers, m.byProxy, m.clients, m.place = nil, nil, nil, nil, nil, place{}
	m.mu.Unlock()
	if w != nil {
		w.close()
	}
	m.hub.Prune(nil)
}

func (m *Mesh) pass(ctx context.Context, in *input, _ reconcile.Why) (time.Duration, error) {
	if in.view.Encryption.Phase == state.PhaseOff {
		m.shut()
		m.publish(nil)
		return 0, nil
	}
	if err := m.open(ctx); err != nil {
		return 0, err
	}
	var changes []wireguard.Change
	fresh, every := m.in == nil || !m.in.same(in), pollSmall
	if len(in.view.Nodes) > small {
		every = pollLarge + m.o.Backoff()
	}
	if fresh || time.Since(m.polled) >= every-tick/2 || m.place.port != m.place.listening {
		m.polled = time.Time{} // after a failure the next pass reads again
		have, err := m.read(ctx, in)
		if err != nil {
			return 0, err
		}
		m.polled = time.Now()
		changes = m.follow(in, &have, m.admit(ctx, in, &have))
		m.hub.Prune(m.place.wanted)
	}
	changes, kicks, record := m.advanceAll(changes)
	if len(changes) > 0 {
		if err := m.o.Device.Change(ctx, changes); err != nil {
			m.polled = time.Time{}
			return 0, err
		}
	}
	for _, a := range kicks {
		m.wire.kick(a)
	}
	if m.place.port != m.place.listening {
		return time.Millisecond, nil
	}
	m.publish(record)
	return m.nextPass(), nil
}

// nextPass returns the time until the next pass. A node that watches no peer only polls the device.
func (m *Mesh) nextPass() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.large() && m.watching == 0 {
		return reconcile.Until(pollLarge) + m.backoff/4
	}
	return tick + min(m.backoff/4, pingEvery)
}

// large reports whether only paths in use are watched. Nodes count before they have a key.
func (m *Mesh) large() bool { return m.in != nil && len(m.in.view.Nodes)-1 > small }

// admit returns the clients that the device may have. A new one waits for its rules, which are missing after a boot.
func (m *Mesh) admit(ctx context.Context, in *input, have *wireguard.State) []Client {
	isNew := func(c Client) bool { return !slices.Contains(have.Peers[c.Key].Allowed, c.Allowed) }
	if !slices.ContainsFunc(in.host.Clients, isNew) || m.o.Confined(ctx, in.view.Rev) {
		return in.host.Clients
	}
	return slices.DeleteFunc(slices.Clone(in.host.Clients), isNew)
}

func (m *Mesh) open(ctx context.Context) error {
	if m.wire != nil {
		return nil
	}
	w, err := m.o.open(m)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ctx, m.wire = ctx, w
	return err
}

// read returns what the device holds, after it has its key and port.
func (m *Mesh) read(ctx context.Context, in *input) (wireguard.State, error) {
	if m.in == nil || m.in.view.Encryption != in.view.Encryption {
		m.o.Linked(ctx, in.view.Rev)
	}
	have, err := m.o.Device.Read(ctx)
	if err != nil {
		return have, err
	}
	m.mu.Lock()
	if m.place.port == 0 {
		m.place = m.formerPlace(in)
	}
	// Peers refuse handshakes with a time before that of the last one (opnsense/core#9181).
	now := time.Now()
	wentBack := !m.passed.IsZero() && now.Sub(m.passed)-now.Round(0).Sub(m.passed.Round(0)) > time.Second
	keyed := have.Public == m.public
	if m.passed = now; !keyed || wentBack {
		m.place.session = rand.Uint64()
	}
	port := m.place.port
	m.mu.Unlock()
	if !keyed || have.Port != port {
		err = m.o.Device.Listen(ctx, m.private, port)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.listened(err)
	return have, err
}

// advanceAll takes the next step on each way. It returns the changes of the device, the tunnel addresses that need
// a handshake, and this node's record.
func (m *Mesh) advanceAll(changes []wireguard.Change) (_ []wireguard.Change, kicks []netip.Addr, _ *state.WireGuard) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	m.backoff, m.watching = m.o.Backoff(), 0
	m.chooseRelays()
	m.locate()
	for _, p := range m.peers {
		m.assess(p, now)
		m.advance(p, now)
		if p.moved {
			p.moved = false
			changes = append(changes, wireguard.Change{Key: p.key, Endpoint: m.endpoint(p)})
		}
		if m.needsHandshake(p, now) {
			kicks = append(kicks, p.rec.Addr)
		}
	}
	m.hub.Pace(m.relayPace(now))
	return changes, kicks, m.describe()
}

func (m *Mesh) publish(record *state.WireGuard) {
	m.mu.Lock()
	changed := !m.known || !reflect.DeepEqual(record, m.record)
	m.record, m.known = record, true
	m.mu.Unlock()
	if changed {
		m.o.Changed()
	}
}

func fixFor(err error) string {
	if errors.Is(err, wireguard.ErrNoLink) {
		return "see the line of the overlay; without the kernel's module wireguard, the host needs /dev/net/tun"
	}
	return "see `journalctl -u nodenet -u nodenet-wireguard`; if another program has the UDP port, choose another " +
		"`sync_port`"
}
