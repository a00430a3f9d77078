// Package declare writes the contents of the Nodefile as the node's own records.
package declare

import (
	"context"
	"os"
	"os/signal"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/config"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/ipam"
)

// syncWait bounds how long a start waits for a peer before it writes its
// first own record. A node that boots alone continues with its saved state.
const syncWait = 3 * time.Second

// startWait is the time after which a node that still waits for a peer reports ready. systemd ends a start that
// takes 90 s.
const startWait = time.Minute

// Options of a Declarer.
type Options struct {
	controller.Env
	Inputs    *Inputs                                 // of Env.Config; nil: not known
	Load      func() (*config.Config, *Inputs, error) // reads the Nodefile again
	Node      func(*config.Config) state.Node         // the node's own record
	Bootstrap bool                                    // this node created the cluster and its rings
	HadPeers  bool                                    // it knew other nodes when it was last up
	Restored  bool                                    // its tables are those of an earlier day
	Heard     func() bool                             // whether a peer has sent its records
	Yield     func(context.Context) error             // gives up address space of other nodes
	Reclaim   func(context.Context)                   // releases attachments that ended
	ReloadDNS func([]config.Server)                   // takes the server blocks of a reload
	Ports     Ports
	// Reloaded gets the Nodefile after each reload. It may be nil.
	Reloaded func(*config.Config)
	// Networks returns what keeps the networks of the cluster beside those of the Nodefile.
	Networks func(sn *state.Snapshot, nodefile map[string]any) []state.Op
	// Initial returns further records that a new cluster begins with; nil: none.
	Initial func(*state.Snapshot) []state.Op
}

// Ports keeps the published ports of a Nodefile from taking ports in use.
type Ports interface {
	// Withhold removes ports from want that must wait. The caller calls note once
	// the others are written.
	Withhold(sn *state.Snapshot, want map[string]any) (note func())
	// Again receives when withheld ports should be declared once more.
	Again() <-chan struct{}
}

// Declarer keeps the node's own records equal to its Nodefile.
type Declarer struct {
	Options
	newest atomic.Pointer[config.Config] // as declared last
	faults atomic.Pointer[faults]        // only Run writes it
	stuck  atomic.Bool                   // it has waited startWait for a peer, and waits on
	looks  chan chan<- struct{}          // see lookNow
	last   lastLook                      // only Run uses it
}

// New returns a Declarer.
func New(o Options) *Declarer {
	d := &Declarer{Options: o, looks: make(chan chan<- struct{}, 1), last: lastLook{inputs: o.Inputs}}
	d.newest.Store(o.Config)
	d.faults.Store(&faults{})
	return d
}

// Run writes the records once a peer has synced (so that our epoch is above all that
// the cluster has of this node) or the wait is over, and again at each SIGHUP.
func (d *Declarer) Run(ctx context.Context) error {
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, unix.SIGHUP)
	defer signal.Stop(hup)

	d.logNotices(d.Config)
	if !d.await(ctx) || !d.first(ctx) {
		return nil
	}
	if !d.IsDeclared() { // it is, when this task was restarted
		close(d.Declared)
	}
	resync := reconcile.Beat(reconcile.Resync)
	for {
		select {
		case <-hup:
			d.reload(ctx)
		case now := <-resync:
			resync = reconcile.Beat(reconcile.Resync)
			d.look(now)
		case done := <-d.looks:
			d.look(time.Now())
			close(done)
		case <-d.Ports.Again():
			if err := d.Declare(ctx, d.newest.Load()); err != nil && ctx.Err() == nil {
				d.Log.Error("published ports of the Nodefile not declared", "err", err)
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// first writes the records of the Nodefile as read at start. False: ctx ended.
func (d *Declarer) first(ctx context.Context) bool {
	retries := backoff.Policy{First: 100 * time.Millisecond, Most: 10 * time.Second}
	for wait := retries.First; ; wait = retries.Next(wait) {
		// Ranges that this node lost must be given up before it gives out addresses.
		err := d.Yield(ctx)
		if err == nil {
			d.Reclaim(ctx) // first, so that the new epoch never has workloads that ended, as with a reboot
			err = d.Declare(ctx, d.Config)
		}
		if err == nil {
			return true
		}
		d.Log.Error("own records not written, will try again", "err", err)
		if !backoff.Sleep(ctx, wait) {
			return false
		}
	}
}

// Lost reports whether the state file was damaged or removed, so that only the peers
// still have this node's records.
func (d *Declarer) Lost() bool {
	return d.HadPeers && d.Store.Snapshot().Head(d.Self).Mark == (state.Mark{})
}

// Stuck reports whether the node has waited long for the peer that it needs before its first write.
func (d *Declarer) Stuck() bool { return d.stuck.Load() }

// await waits for a peer. A node with lost or restored tables waits without a limit: its first write would discard
// the records that only the peers have of it, and it would give out addresses twice. False: ctx ended.
func (d *Declarer) await(ctx context.Context) bool {
	switch {
	case d.Lost():
		d.Log.Warn("the saved cluster state is lost: waiting for a peer that has it")
		return d.awaitNeeded(ctx, d.Heard)
	case d.Restored:
		return d.awaitNeeded(ctx, d.IsSynced)
	}
	select {
	case <-d.Peers.Synced():
	case <-time.After(syncWait):
		d.Log.Warn("no peer reached yet: continuing with the saved state")
	case <-ctx.Done():
		return false
	}
	return true
}

func (d *Declarer) awaitNeeded(ctx context.Context, answered func() bool) bool {
	defer d.stuck.Store(false)
	for began := time.Now(); !answered(); {
		if !backoff.Sleep(ctx, 100*time.Millisecond) {
			return false
		}
		d.stuck.Store(time.Since(began) >= startWait)
	}
	return true
}

// reload reads the Nodefile again. One with errors changes nothing.
func (d *Declarer) reload(ctx context.Context) {
	cfg, inputs, err := d.Load()
	d.last.inputs = inputs
	if err != nil {
		d.faults.Store(&faults{file: err, reload: err})
		d.Log.Error("Nodefile not reloaded", "err", err)
		return
	}
	err = d.Declare(ctx, cfg)
	d.faults.Store(&faults{reload: err})
	if err != nil {
		d.Log.Error("Nodefile not reloaded", "err", err)
		return
	}
	d.ReloadDNS(cfg.Servers)
	if d.Reloaded != nil {
		d.Reloaded(cfg)
	}
	if blocks := d.needRestart(); len(blocks) > 0 {
		d.Log.Warn("changes of the Nodefile take effect at the next restart", "blocks", blocks)
	}
	d.logNotices(cfg)
	d.Log.Info("Nodefile reloaded", "file", cfg.File)
}

// Declare makes the node's own records equal to cfg.
func (d *Declarer) Declare(ctx context.Context, cfg *config.Config) error {
	note := func() {}
	_, err := d.Store.Report(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		want := RecordsOf(cfg, d.Node(cfg))
		note = d.Ports.Withhold(sn, want[state.KindPublish])
		ops := append(want.Ops(sn, d.Self), d.Networks(sn, want[state.KindNetwork])...)
		ops = append(ops, sn.PinsBeforeRename(d.Node(cfg).Name)...)
		if d.Bootstrap {
			ops = append(ops, ipam.Bootstrap(sn, d.Self, d.RingID(), ipam.Specs(cfg.ServiceRange, cfg.Networks...))...)
		}
		if d.Bootstrap && d.Initial != nil {
			ops = append(ops, d.Initial(sn)...)
		}
		return ops, nil
	})
	if err == nil {
		d.newest.Store(cfg)
		note()
	}
	return err
}
