// Package node is the daemon. It opens the state, makes the components and the
// controllers, and connects them:
//
//	Nodefile ──► declare ───────┐
//	API, CNI ──► controllers  ──┤► state.Store ──► syncer ──► overlay, lb, dns, dhcp
//	gossip, DHCP leases ────────┘       │
//	                                    └──► controllers: space, services, health, attachments …
//
// Components and controllers never see one another; what one needs of another is
// passed in here. Node.list has a row for each of them.
package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"golang.org/x/sync/errgroup"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/controller/attach"
	"nodenet/daemon/controller/declare"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/daemon/statedir"
	"nodenet/gossip"
	"nodenet/gossip/identity"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/control"
	"nodenet/internal/controller"
	"nodenet/internal/redact"
	"nodenet/internal/state"
	"nodenet/internal/state/disk"
	"nodenet/internal/upgrade/format1"
	"nodenet/ipam"
	"nodenet/spec"
)

// Options are the files and the surroundings of a node. Zero fields take the values of
// the Nodefile, which has the defaults of package config.
type Options struct {
	ConfigFile string // "": config.DefaultFile
	StateDir   string
	Socket     string
	Logger     *slog.Logger
	Version    string
	KeyFile    string // for Join: the saved key of the node that this host replaces
	Joining    func() // for Join: called after all checks, before the token is used; may be nil
	DryRun     bool   // for Join: only check the host
	Disconnect bool   // for Cleanup: see docker.Disconnect

	choices *config.Choices // of the cluster that the node is about to join; nil: the saved ones
}

func (o *Options) log() *slog.Logger { return cmp.Or(o.Logger, slog.New(slog.DiscardHandler)) }

// tombstoneAge is how long the deletion of a record is replicated before it is
// collected.
const tombstoneAge = 24 * time.Hour

// Node is a running daemon.
type Node struct {
	controller.Env
	components
	controllers

	opts      Options
	inputs    *declare.Inputs // of Config
	identity  *identity.Identity
	boot      string // of the machine, see attach.ThisBoot
	bootID    string // of this run of the daemon
	started   time.Time
	starving  chan struct{} // see runTrim
	dir       string
	lock      *os.File
	cluster   *identity.Cluster
	db        *disk.DB
	incidents *statedir.Incidents
	files     statedir.FileCopier
	rebuilt   bool // this start fell back on the copy of the tables
	restored  bool // see statedir.WasRestored
	alloc     *ipam.Allocator
	clock     controller.Clock
	lastWrite func() time.Time // of the state directory, before this start
	host      ownAddrs
	sync      syncer
	leave     chan struct{} // closed when the node has left the cluster
	ends      atomic.Bool   // the daemon waits for the last web requests
}

// Run runs the daemon until ctx ends or the node leaves its cluster. The
// kernel's state stays as it is: a restart disturbs nothing.
func Run(ctx context.Context, o Options) error {
	reconcile.Stagger()
	n, err := open(o)
	if err != nil {
		return err
	}
	defer n.shut()
	return n.run(ctx)
}

// open brings up everything that needs no network.
func open(o Options) (*Node, error) {
	cfg, inputs, err := loadWithInputs(o)
	if err != nil {
		return nil, err
	}
	n := &Node{opts: o, dir: cfg.Node.StateDir, started: time.Now(), bootID: rand.Text(), leave: make(chan struct{})}
	n.Log, n.Config, n.parts.log = o.log(), cfg, o.log()
	n.inputs = inputs
	n.starving = make(chan struct{}, 1)
	if err := n.openAll(); err != nil {
		_, newer := errors.AsType[*state.NewerFormat](err)
		if newer || n.lock != nil && !errors.Is(err, ErrLeft) { // without the lock, another daemon runs here
			n.noteStop(err)
		}
		n.shut()
		return nil, err
	}
	return n, nil
}

// noteStop leaves the reason for `nodectl status` and `doctor`, which find no daemon to ask.
func (n *Node) noteStop(reason error) {
	if err := noteStop(n.Config.Node.Socket, reason); err != nil {
		n.Log.Error("the reason is in this log alone", "err", err)
	}
}

func noteStop(socket string, reason error) error {
	if err := os.MkdirAll(filepath.Dir(socket), 0o755); err != nil {
		return err
	}
	return os.WriteFile(api.StoppedFile(socket), []byte(redact.Text(reason.Error(), spec.Hide)+"\n"), 0o644)
}

func (n *Node) openAll() (err error) {
	n.lastWrite = lastWrite(n.dir)
	if n.lock, err = statedir.Open(n.dir); err != nil {
		return err
	}
	if err := putAway(n.Config); err != nil { // after a crash in `leave`, and after earlier releases
		n.Log.Error("files of a former cluster not removed", "err", err)
	}
	if err := statedir.Left(n.dir); err != nil {
		return err
	}
	if err := checkHeldBack(n.Config); err != nil {
		return err
	}
	if err := errors.Join(statedir.ForgetFormerCluster(n.dir), statedir.RepairFiles(n.dir, n.Log)); err != nil {
		return err
	}
	if n.boot, err = attach.ThisBoot(); err != nil {
		return err
	}
	if n.identity, err = identity.Load(n.dir); err != nil {
		return err
	}
	n.Self = n.identity.ID
	n.host.cfg, n.host.self, n.host.reached = n.Config, n.Self, func() []netip.Addr { return reachedBefore(n.dir) }
	// Before a cluster is made: a host without an address must not leave one behind.
	if err := n.host.await(); err != nil {
		return err
	}
	if n.cluster, err = openCluster(n.Config, n.Log); err != nil {
		return err
	}
	if err := n.followChoices(); err != nil {
		return err
	}
	secret, err := identity.ReadSecret(n.Config.Cluster.Secret)
	if err != nil {
		return err
	}
	if err := n.openState(); err != nil {
		return err
	}
	reg := prometheus.NewRegistry()
	reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	n.openEnv()
	n.rebuilt = statedir.Rebuilt(n.dir)
	n.restored = statedir.WasRestored(n.dir, n.Store, n.cluster, n.Log)
	n.incidents = statedir.LoadIncidents(n.dir)
	n.files = statedir.FileCopier{Dir: n.dir, Log: n.Log}
	if err := n.openComponents(reg); err != nil {
		return err
	}
	if err := n.openControllers(reg, n.restored); err != nil {
		return err
	}
	return n.openGossip(secret, reg)
}

func (n *Node) openState() (err error) {
	if n.db, err = statedir.OpenTables(n.dir, n.cluster.ID, n.Self, n.Log); err != nil {
		return err
	}
	recs, heads, err := n.db.Load()
	if err != nil {
		n.Log.Warn("part of the saved state is unreadable", "err", err)
	}
	t, err := format1.Migrate(n.db, format1.Tables{Records: recs, Heads: heads},
		format1.Host{Self: n.Self, Boot: n.boot, Dir: n.dir}, n.Log)
	if err != nil {
		return err
	}
	if _, err := format1.RemoveResolverAddr(); err != nil {
		n.Log.Warn("resolver address of an earlier release not removed", "err", err)
	}
	if err := statedir.NoteFormat(n.dir); err != nil { // a full disk must not keep the node from starting
		n.Log.Warn("format of the state directory not noted", "err", err)
	}
	n.Store, err = state.NewStore(state.Options{Self: n.Self, Key: n.identity.Key, Log: n.db, Records: t.Records,
		Heads: t.Heads, Cluster: n.cluster.ID, Logger: n.Log, Boot: n.boot, TombstoneAge: tombstoneAge,
		Spill: disk.SpillFile(strings.TrimSuffix(n.Config.Node.Socket, ".sock") + ".unsaved")})
	if err != nil {
		return err
	}
	// An epoch is never used twice: above what the disk holds, above the
	// clock; gossip raises it above what any peer holds.
	n.Store.SetEpoch(max(statedir.MinEpoch(n.dir, n.Store), uint64(time.Now().Unix())))
	return nil
}

// openEnv completes what the controllers are given.
func (n *Node) openEnv() {
	n.alloc = ipam.NewAllocator(n.Store)
	n.clock.Skews = func() (time.Duration, int) { return n.gossip.Skew() }
	n.Peers, n.Part = latePeers{n}, n.parts.of("api")
	n.RingID = func() string { return n.gossip.Cluster().RingID }
	n.Now, n.Declared = n.clock.Now, make(chan struct{})
	n.Applied, n.Wait = n.parts.applied, n.parts.wait
}

// latePeers is gossip for those that are made before it.
type latePeers struct{ n *Node }

func (p latePeers) Call(ctx context.Context, to state.NodeID, method string, req []byte) ([]byte, error) {
	return p.n.gossip.Call(ctx, to, method, req)
}

func (p latePeers) Unreachable(id state.NodeID, since time.Time) { p.n.gossip.Unreachable(id, since) }

// Synced has no timeout for restored tables, even on the founder.
func (p latePeers) Synced() <-chan struct{} {
	if p.n.restored {
		return p.n.gossip.Current()
	}
	return p.n.gossip.Synced()
}

func (n *Node) shut() {
	if n.overlay != nil {
		n.overlay.Close()
	}
	if n.wireGuard != nil {
		n.wireGuard.Close()
	}
	if n.alloc != nil {
		n.alloc.Close()
	}
	if n.Store != nil {
		n.Store.Close()
	}
	if n.db != nil {
		n.db.Close()
	}
	if n.dnsStandby != nil {
		n.dnsStandby.Close()
	}
	n.sockets.Close()
	if n.lock != nil {
		n.lock.Close()
	}
}

// ErrLeft is what Run returns when the node has left its cluster, now or at
// some time before: starting it again changes nothing.
var ErrLeft = statedir.ErrLeft

// ErrClone is what Run returns when another machine runs with this node's key
// and has run longer: see gossip.ErrClone.
var ErrClone = gossip.ErrClone

func (n *Node) run(ctx context.Context) error {
	srv, err := control.Listen(n.Config.Node.Socket, n.routes(), n.Log)
	if err != nil {
		return err
	}
	srv.Record, srv.Warning = n.events.Record, n.members.Isolated
	n.Log.Info("nodenet starts", "node", n.Config.Node.Name, "id", string(n.Self), "epoch", n.Store.Epoch(),
		"version", n.opts.Version, "advertise", n.host.now().Advertise, "state", n.dir)
	work, stop := n.finishing(ctx)
	defer stop()
	g, ctx := errgroup.WithContext(work)
	for _, t := range append(slices.Clip(n.parts.list), part{name: "api", run: srv.Run, once: true}) {
		if t.run == nil {
			continue
		}
		g.Go(func() error {
			if err := n.parts.run(ctx, t); err != nil && ctx.Err() == nil {
				return fmt.Errorf("%s: %w", t.name, err)
			}
			return nil
		})
	}
	g.Go(func() error {
		select {
		case <-n.leave:
			n.bgp.withdrawAtEnd()
			return ErrLeft
		case <-ctx.Done():
			return nil
		}
	})
	err = sockets.Explain(g.Wait())
	switch {
	case errors.Is(err, ErrLeft):
		stopAnswering(n.Log)
		if _, err := quitWebEntry(context.Background(), n.dir); err != nil {
			n.Log.Error("the ingress still has the routes of the former cluster", "err", err)
		}
		if err := putAway(n.Config); err != nil {
			n.Log.Error("files of a former cluster not removed", "err", err)
		}
		if own := n.Config.Cluster.OwnSecret(); own != "" {
			n.Log.Warn("the Nodefile's secret file still admits a reader to the cluster: delete it", "file", own)
		}
	case err != nil:
		n.noteStop(err)
	}
	n.Log.Info("nodenet stops", "node", n.Config.Node.Name)
	return err
}
