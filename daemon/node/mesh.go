package node

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/daemon/controller/device"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/systemd"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/overlay"
	"nodenet/overlay/mesh"
	"nodenet/overlay/shortcut"
	"nodenet/overlay/wireguard"
)

const wireGuardUnit = "nodenet-wireguard.service"

// endpointsWait bounds awaitEndpoints: a node whose WireGuard fails can still add devices for other nodes.
const endpointsWait = 5 * time.Second

// rulesWait bounds a pass's wait for the rules. The next pass asks again.
const rulesWait = 200 * time.Millisecond

func (n *Node) openMesh() {
	n.placed = make(chan struct{}, 1)
	n.wireGuard = &wireguard.Device{Start: startWireGuard}
	n.mesh = mesh.New(mesh.Options{
		Self: n.Self, Key: n.identity.Key, SyncPort: n.Config.Cluster.SyncPort, Resolve: n.host.public.ofPeer,
		Device: n.wireGuard, Logger: n.Log.With("part", "encryption"), Part: n.parts.of("encryption"),
		Dial: func(ctx context.Context, at netip.AddrPort, to state.NodeID) (net.Conn, error) {
			return n.gossip.DialStream(ctx, at, to)
		},
		Linked: n.awaitLinks,
		Confined: func(ctx context.Context, rev uint64) bool {
			ctx, cancel := context.WithTimeout(ctx, rulesWait)
			defer cancel()
			return n.lb.Wait(ctx, rev) == nil
		},
		Backoff: func() time.Duration { return n.gossip.Backoff() },
		Recheck: func() { n.gossip.Recheck() },
		Changed: func() { reconcile.Wake(n.placed) },
	})
	n.shortcut = shortcut.New(shortcut.Options{
		Logger: n.Log.With("part", "shortcut"), Part: n.parts.of("shortcut"), ReceiveOnly: n.Config.Node.SlowPath,
		Tunnel: overlay.TunnelName, PathMTUs: n.paths.MTUs,
		Broken: func(id state.NodeID) bool {
			path := n.paths.Path(id)
			return path != nil && path.Problem != ""
		},
		Ready: func(ctx context.Context, rev uint64) bool {
			n.awaitLinks(ctx, rev)
			ctx, cancel := context.WithTimeout(ctx, rulesWait)
			defer cancel()
			return n.lb.WaitFilters(ctx, rev) == nil
		},
		Changed: func() { reconcile.Wake(n.placed) },
	})
}

// awaitLinks waits for a moment until the overlay has applied a revision.
func (n *Node) awaitLinks(ctx context.Context, rev uint64) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	_ = n.overlay.Wait(ctx, rev) // the callers find a missing device themselves
}

// encryptedWay returns how encrypted packets get to a node; nil: it is no peer.
func (n *Node) encryptedWay(id state.NodeID) *api.EncryptedWay {
	w := n.mesh.Way(id)
	if w != nil {
		w.Shortcut = n.shortcut.Open(id)
	}
	return w
}

// setMesh gives the mesh the addresses at which this host listens for other nodes, and its devices.
func (n *Node) setMesh(in *input) {
	h := mesh.Host{Addrs: []netip.Addr{in.host.Underlay, in.host.Advertise}, Endpoints: n.host.public.all(),
		Names: n.host.public.names}
	if !n.host.fixed() {
		h.Addrs = slices.Concat(h.Addrs, in.host.Reachable)
	}
	for _, d := range in.view.Devices {
		if d.Node == n.Self && d.Problem == "" {
			h.Clients = append(h.Clients, mesh.Client{Key: wireguard.Key(d.PublicKey), Allowed: netip.PrefixFrom(d.Addr, 32)})
		}
	}
	n.mesh.Set(in.view, h)
}

// deviceSession returns what WireGuard has seen of a device of this node.
func (n *Node) deviceSession(key [32]byte) device.Session {
	p, _ := n.mesh.Client(key)
	s := device.Session{From: p.Endpoint, Sent: uint64(p.Sent), Received: uint64(p.Received)}
	if !p.Handshake.IsZero() {
		s.Handshake = p.Handshake.Unix()
	}
	return s
}

// wireGuardRecord returns what the node's record should be and what it is, nil for none. False: the first is not known.
func (n *Node) wireGuardRecord(sn *state.Snapshot) (want, have *state.WireGuard, _ bool) {
	have, _ = state.Lookup[state.WireGuard](sn, state.WireGuardID(n.Self))
	found, known := n.mesh.Record()
	if found == nil {
		return nil, have, known
	}
	want = new(*found)
	receives, decided := n.shortcut.Receives()
	want.Shortcut = receives || !decided && have != nil && have.Shortcut
	return want, have, known
}

// keepWireGuard keeps the node's record equal to what the mesh has found.
func (n *Node) keepWireGuard(ctx context.Context) error {
	id := state.WireGuardID(n.Self)
	return n.Keep(ctx, controller.Task{Name: "the node's endpoints", Wake: n.placed,
		Only: func(r *state.Record) bool { return r.ID == id },
		Do: func(ctx context.Context) error {
			return n.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
				want, have, known := n.wireGuardRecord(sn)
				self, member := state.Lookup[state.Node](sn, state.SelfID(n.Self))
				switch {
				case !known || !member || self.Left || reflect.DeepEqual(want, have):
					return nil
				case want == nil:
					return []state.Op{state.Del(id.Class, id.Kind, id.Key)}
				}
				return []state.Op{state.Put(id.Class, id.Kind, id.Key, *want)}
			})
		}})
}

// awaitEndpoints waits a moment until keepWireGuard has stored what the mesh has found since the daemon started.
func (n *Node) awaitEndpoints(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, endpointsWait)
	defer cancel()
	for {
		want, have, known := n.wireGuardRecord(n.Store.Snapshot())
		if known && reflect.DeepEqual(want, have) || !backoff.Sleep(ctx, 10*time.Millisecond) {
			return
		}
	}
}

// startWireGuard starts the process that encrypts where the kernel cannot. Under systemd it has a unit of its own,
// because the daemon's unit ends all its processes.
func startWireGuard(ctx context.Context) error {
	if systemd.MainPID(ctx, unit) == os.Getpid() && systemd.Do(ctx, "start", wireGuardUnit) == nil {
		return nil
	}
	if err := startDetached("wireguard"); err != nil {
		return fmt.Errorf("run `nodectl wireguard`: %w", err)
	}
	return nil
}

// ServeWireGuard is what that process does.
func ServeWireGuard(ctx context.Context, log *slog.Logger) error { return wireguard.Serve(ctx, log) }
