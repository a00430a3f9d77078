package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/gossip/identity"
	"nodenet/internal/base/supervise"
	"nodenet/internal/paths/synprobe"
	"nodenet/internal/state"
)

// Defaults of Options.
const (
	DefaultGossipPort = 7946
	DefaultSyncPort   = 7947
)

// Handler answers a Call of another node. ctx ends at the caller's deadline.
// An error travels to the caller as text, in a RemoteError.
type Handler func(ctx context.Context, from state.NodeID, req []byte) ([]byte, error)

// Options configures a Gossip.
type Options struct {
	Identity *identity.Identity
	// Cluster is what identity.LoadCluster or NewCluster returned, or one with an empty
	// ID: then ID and ring ID are learned from the first peer that accepts us,
	// and saved in StateDir. Gossip works on a copy; see Gossip.Cluster.
	Cluster  *identity.Cluster
	Secret   []byte // SecretSize bytes, as read from SecretFile; a keyring in StateDir comes first
	StateDir string // empty: nothing is saved (tests)
	// SecretFile is kept up to date when the secret is rotated, and another
	// secret that is put there is one to rotate to. Empty: there is none.
	SecretFile string
	Store      *state.Store

	Name      string     // the node's, for people
	Bind      netip.Addr // zero: every address
	Advertise netip.Addr // where peers reach us; zero: Bind
	// Reachable lists the addresses of this host for join tokens, the best first; nil:
	// Advertise alone.
	Reachable func() []netip.Addr
	Endpoints []netip.AddrPort // on routers, for join tokens; port 0: SyncPort
	Names     []string         // likewise, as NAME:PORT
	// Quiet reports whether the link to a node may rest, because others watch that node; see quiet.go. It may be nil.
	Quiet func(state.NodeID) bool
	// Stream serves a connection of DialStream until ctx ends, and closes it. Nil: they are refused.
	Stream func(ctx context.Context, from state.NodeID, c net.Conn)
	// Connect is called before a connection to a peer carries records, and its result after the end. Nil: neither is.
	Connect func() (disconnect func())
	// Elsewhere is called when a peer is connected at another address of this host than
	// the advertised one; see Reached and Move. Nil: it is not.
	Elsewhere  func()
	GossipPort uint16   // 0: 7946, TCP and UDP
	SyncPort   uint16   // 0: 7947, TCP
	Join       []string // seeds: host or host:port of the sync port

	// DataPath returns ports that packets reach as they reach a node's workloads. It may be nil.
	DataPath func(state.NodeID) []synprobe.Target

	Handlers map[string]Handler // by method
	// Starved is told at each ping whether this process is short of CPU; nil: nothing is. It must not block.
	Starved  func(bool)
	Logger   *slog.Logger
	Registry prometheus.Registerer
	// Part starts a loop again after a panic; nil: none does.
	Part *supervise.Part
	Now  func() time.Time // for what is shown and for token expiry; nil: time.Now

	// Reseal is that of rotation.Options. It may be nil.
	Reseal func(ctx context.Context, last bool) error

	timings  timings                      // tests: shorter ones; zero: defaultTimings
	saveRing func(identity.Keyring) error // tests: instead of saving it in StateDir

	budget int     // of an exchange, bytes; 0: roundBudget
	net    network // how to reach others; zero: the host's sockets
}

// timings are the durations that tests shorten.
type timings struct {
	probe     time.Duration // between memberlist's probes
	ping      time.Duration // keepalive on streams
	sync      time.Duration // between comparisons of the tables
	retry     time.Duration // longest pause between attempts to reach a peer
	hold      time.Duration // for which a dead node keeps serving
	keep      time.Duration // for which a node keeps serving while only its kernel responds
	grace     time.Duration // for which a node not seen since our start keeps serving after we met another one
	handshake time.Duration // from accept to the end of the hellos
	forget    time.Duration // for which memberlist still tells a dead node about the others; then only rejoin brings it back
}

var defaultTimings = timings{probe: 500 * time.Millisecond, ping: time.Second, sync: time.Second,
	retry: 5 * time.Second, keep: 2 * time.Minute,
	hold: 3 * time.Second, grace: 30 * time.Second, handshake: 5 * time.Second, forget: 30 * time.Second}

// life is how long a frame on a stream shows that its sender is there.
func (t *timings) life() time.Duration { return 3 * t.ping }

// keepalive is after how long without a byte a stream is given up.
func (t *timings) keepalive() time.Duration { return 5 * t.ping }

// slowHandshake is how long a handshake with a member may take once TCP has connected. A busy node that gave up sooner
// would have to repeat the expensive part.
func (t *timings) slowHandshake() time.Duration { return 4 * t.handshake }

// challenge is how long the other holder of a node key has to answer.
func (t *timings) challenge() time.Duration { return 2 * t.handshake / 5 }

func (o *Options) validate() error {
	var errs []error
	if o.Identity == nil || o.Store == nil {
		errs = append(errs, errors.New("identity and store are needed"))
	} else if o.Store.Self() != o.Identity.ID {
		errs = append(errs, fmt.Errorf("the store belongs to node %s, the identity to %s",
			o.Store.Self(), o.Identity.ID))
	}
	errs = append(errs, identity.CheckSecret(o.Secret))
	if o.Cluster == nil || o.Cluster.ID == "" && len(o.Join) == 0 && len(o.Cluster.Seeds) == 0 {
		errs = append(errs, errors.New("neither a saved cluster nor a peer to join: run `nodectl init`, or configure join"))
	}
	if !o.Advertise.IsValid() && (!o.Bind.IsValid() || o.Bind.IsUnspecified()) {
		errs = append(errs, errors.New("no address to advertise: set `advertise` in the node block"))
	}
	return errors.Join(errs...)
}
