package snapshot

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"nodenet/config/usertext"
	"nodenet/daemon/controller/snapshot/seal"
	"nodenet/daemon/statedir"
	"nodenet/gossip"
	"nodenet/gossip/identity"
	"nodenet/internal/base/atomicfile"
	"nodenet/internal/state"
	"nodenet/internal/state/disk"
	"nodenet/internal/upgrade/format1"
	"nodenet/spec"
)

// RestoreOptions are a snapshot and its destination.
type RestoreOptions struct {
	Dir    string // state directory
	Secret string // the cluster's secret file
	File   string
	Alone  bool   // no other node is left that has the changes since the snapshot
	Boot   string // of this machine
	Logger *slog.Logger
	// Passphrase is asked for when the file is encrypted, and returns the forms to try; nil: there is none.
	Passphrase func() ([]string, error)
}

// Restored is a snapshot that was put in place.
type Restored struct {
	Cluster   string    `json:"cluster"`
	ClusterID string    `json:"clusterId"`
	Node      string    `json:"node"` // that the snapshot was saved on
	Saved     spec.Time `json:"saved"`
	Records   int       `json:"records"`
	Aside     string    `json:"aside,omitempty"` // path of the former tables
	Explain   []string  `json:"explain"`         // notes and next steps, for people
}

// Restore puts a snapshot into the state directory of a daemon that does not run. It
// refuses one of another cluster. The former tables are kept in a file next to it.
//
// The node's next epoch is above that of the snapshot, of the tables which it
// replaces, of the clock, and of all peers. Since the snapshot the node may have given
// address space away; so it gives out no addresses until a peer has sent the changes,
// unless Alone is set.
func Restore(o RestoreOptions) (*Restored, error) {
	data, err := usertext.Snapshot.RawFile(o.File)
	if err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	if data, err = seal.Open(data, o.Passphrase); err != nil {
		return nil, fmt.Errorf("read %s: %w", o.File, err)
	}
	h, recs, err := decodeSnapshot(data)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", o.File, err)
	}
	lock, err := statedir.Open(o.Dir)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	r := &restorer{RestoreOptions: o, h: h, recs: recs}
	r.Restored = Restored{Cluster: h.Cluster, ClusterID: h.ClusterID, Node: h.Node, Saved: spec.Time(h.Created),
		Records: len(recs)}
	return &r.Restored, r.run()
}

type restorer struct {
	RestoreOptions
	Restored
	h    snapshotHeader
	recs []state.Record
	self state.NodeID
}

func (r *restorer) explain(format string, a ...any) {
	r.Explain = append(r.Explain, fmt.Sprintf(format, a...))
}

func (r *restorer) run() error {
	if statedir.Left(r.Dir) != nil {
		return fmt.Errorf("the node of %s left its cluster: it comes back with `nodectl join TOKEN`, not from a "+
			"snapshot", r.Dir)
	}
	cluster, err := r.cluster()
	if err != nil {
		return err
	}
	if err := r.keys(); err != nil {
		return err
	}
	t := format1.Tables{Records: r.recs, Heads: slices.Concat(r.h.Heads...)}
	if r.h.Format == 0 {
		// Without a directory: tokens.json may be older or newer than the snapshot.
		if t, _, err = format1.Upgrade(t, format1.Host{Self: r.self, Boot: r.Boot}); err != nil {
			return err
		}
	}
	floor := max(r.h.Epoch, r.maxEpoch(r.recs))
	old := filepath.Join(r.Dir, "state.db")
	suffix := fmt.Sprintf(".before-restore-%d", time.Now().Unix())
	if _, err := os.Stat(old); err == nil {
		was, err := r.formerEpoch(old)
		if err != nil {
			return err
		}
		floor = max(floor, was)
		r.Aside = old + suffix
	}
	// The marks come first: without the rest they do no harm.
	if err := statedir.NoteRestore(r.Dir, floor, r.Alone); err != nil {
		return err
	}
	if err := statedir.RetireCopy(r.Dir, suffix); err != nil {
		return fmt.Errorf("keep the copy of the former cluster state: %w", err)
	}
	if err := r.tables(old, t); err != nil {
		return err
	}
	if err := cluster.Save(r.Dir); err != nil {
		return err
	}
	r.explain("%d records as of %s (%s ago, revision %d on %s)", len(r.recs),
		r.Saved.Go().Local().Format(time.DateTime), time.Since(r.Saved.Go()).Round(time.Second), r.h.Revision, r.h.Node)
	if r.Aside != "" {
		r.explain("the former cluster state is kept as %s: remove it when everything works", r.Aside)
	}
	r.explain("the node continues with an epoch above %d, so that its old and new records cannot be confused", floor)
	if r.Alone {
		r.explain("alone: no other node is contacted. If another one still runs, " +
			"it may own address space that this node allocates from as well")
	} else {
		r.explain("no addresses are allocated until another node has sent the changes since; workloads, " +
			"names and routes come back at once")
	}
	r.explain("services and names that were changed by command since then: peers bring the later change back")
	return nil
}

// cluster is the cluster of the state directory, or else of the snapshot.
func (r *restorer) cluster() (*identity.Cluster, error) {
	c, err := identity.LoadCluster(r.Dir)
	if err == nil && c.ID != r.h.ClusterID && statedir.GiveWay(r.Dir, c, r.Logger) == nil {
		err = fs.ErrNotExist
		if len(r.h.Key) > 0 { // it is to be the node of the snapshot again
			if err := os.Remove(filepath.Join(r.Dir, "node.key")); err != nil {
				return nil, fmt.Errorf("make room for the key in the snapshot: %w", err)
			}
		}
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		c = &identity.Cluster{ID: r.h.ClusterID, Name: r.h.Cluster, RingID: r.h.RingID}
	case err != nil:
		return nil, err
	case c.ID == "":
		c.ID, c.Name, c.RingID = r.h.ClusterID, r.h.Cluster, r.h.RingID
	case c.ID != r.h.ClusterID || c.RingID != "" && c.RingID != r.h.RingID:
		return nil, fmt.Errorf("the snapshot is of cluster %s (%s), %s belongs to %s (%s): they never mix; restore it "+
			"into an empty directory (--state DIR)",
			r.h.Cluster, r.h.ClusterID, r.Dir, c.Name, c.ID)
	}
	c.Ports = cmp.Or(c.Ports, r.h.Ports)
	c.Ranges = cmp.Or(c.Ranges, r.h.Ranges)
	// A node that is alone owns all address space again; any other asks first.
	c.Bootstrap, c.Synced = r.Alone, r.Alone
	if r.Alone {
		c.Peers, c.Seeds = nil, nil
		return c, nil
	}
	for _, rec := range r.recs {
		nd, ok := rec.Val().(*state.Node)
		if !ok || rec.Deleted || nd.Left || rec.ID.Owner == r.h.NodeID || !nd.Advertise.IsValid() {
			continue
		}
		a := netip.AddrPortFrom(nd.Advertise, cmp.Or(nd.SyncPort, gossip.DefaultSyncPort)).String()
		if !slices.Contains(c.Peers, a) {
			c.Peers = append(c.Peers, a)
		}
	}
	return c, nil
}

// keys puts the node's key and the cluster's secret in place where they are
// missing and the snapshot has them.
func (r *restorer) keys() error {
	path := filepath.Join(r.Dir, "node.key")
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) && len(r.h.Key) > 0 {
		if err := atomicfile.Write(path, r.h.Key, 0o600); err != nil {
			return err
		}
		r.explain("the snapshot contained the node's key: this is the same node as before, %s", r.h.Node)
	}
	id, err := identity.Load(r.Dir)
	if err != nil {
		return err
	}
	r.self = id.ID
	if r.self != r.h.NodeID {
		r.explain("the snapshot was saved on %s, and this is another node (%s): it starts with the records of %s, and "+
			"owns none of its address space", r.h.Node, r.self.Short(), r.h.Node)
	}
	if _, err := os.Stat(r.Secret); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if len(r.h.Secret) == 0 {
		r.explain("the cluster's secret is not in the snapshot: copy it to %s before the daemon starts", r.Secret)
		return nil
	}
	return identity.WriteSecret(r.Secret, r.h.Secret)
}

func (r *restorer) maxEpoch(recs []state.Record) uint64 {
	var e uint64
	for i := range recs {
		if recs[i].ID.Owner == r.self {
			e = max(e, recs[i].Version.Epoch)
		}
	}
	return e
}

// formerEpoch is the highest epoch of the tables that are replaced.
func (r *restorer) formerEpoch(path string) (uint64, error) {
	db, err := disk.Open(path, r.Logger)
	if _, damaged := errors.AsType[*disk.Damaged](err); damaged {
		return 0, nil // the clock and the peers raise the epoch too
	}
	if err != nil {
		return 0, err
	}
	recs, heads, err := db.Load()
	if err != nil {
		r.Logger.Warn("part of the former state is unreadable", "err", err)
	}
	e := r.maxEpoch(recs)
	for _, h := range heads {
		if h.Owner == r.self {
			e = max(e, h.Mark.Epoch)
		}
	}
	return e, db.Close()
}

// tables writes the records to a new file and renames it to path.
func (r *restorer) tables(path string, t format1.Tables) error {
	next := path + ".restoring"
	if err := os.Remove(next); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the file of an earlier restore: %w", err)
	}
	db, err := disk.Open(next, r.Logger)
	if err != nil {
		return err
	}
	err = db.Commit(t.Records, t.Heads, nil)
	if err := errors.Join(err, db.Close()); err != nil {
		return fmt.Errorf("write the cluster state: %w", err)
	}
	if r.Aside != "" {
		if err := os.Rename(path, r.Aside); err != nil {
			return fmt.Errorf("keep the former cluster state: %w", err)
		}
	}
	if err := os.Rename(next, path); err != nil {
		return fmt.Errorf("put the cluster state in place: %w", err)
	}
	return atomicfile.SyncDir(r.Dir)
}
