package state

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"nodenet/test/harness/bubble"
)

// fault is what a faultyDisk does with a commit.
type fault struct {
	delay time.Duration
	lost  bool // the commit does not reach the disk
	err   error
}

var diskFaults = map[string]fault{
	"full":            {lost: true, err: syscall.ENOSPC},
	"sync fails":      {err: syscall.EIO},
	"hangs":           {delay: time.Hour},
	"hangs and fails": {delay: time.Hour, lost: true, err: syscall.EIO},
}

// faultyDisk is the Log and the Spill of node 1.
type faultyDisk struct {
	mu      sync.Mutex
	fault   fault
	records map[ID]Record
	heads   map[NodeID]Head
	spilled *Spilled
}

func (d *faultyDisk) Commit(records []Record, heads []Head, remove []ID) error {
	d.mu.Lock()
	f := d.fault
	if !f.lost {
		for _, r := range records {
			d.records[r.ID] = r
		}
		for _, h := range heads {
			d.heads[h.Owner] = h
		}
		for _, id := range remove {
			delete(d.records, id)
		}
	}
	d.mu.Unlock()
	time.Sleep(f.delay)
	return f.err
}

func (d *faultyDisk) Keep(sp *Spilled) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.spilled = sp
	return nil
}

func (d *faultyDisk) Load() (*Spilled, error) { return d.copy().spilled, nil }

func (d *faultyDisk) set(f fault) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fault = f
}

// copy returns what a daemon finds after a kill -9, on a disk that is full.
func (d *faultyDisk) copy() *faultyDisk {
	d.mu.Lock()
	defer d.mu.Unlock()
	return &faultyDisk{fault: diskFaults["full"], records: maps.Clone(d.records), heads: maps.Clone(d.heads),
		spilled: d.spilled}
}

func (d *faultyDisk) start(t *testing.T, cluster string) *Store {
	s := newSigner(t, 1, Options{Log: d, Spill: d, Cluster: cluster, Records: slices.Collect(maps.Values(d.records)),
		Heads: slices.Collect(maps.Values(d.heads))})
	s.SetEpoch(s.Epoch() + 1)
	return s
}

func newFaultyDisk() *faultyDisk {
	return &faultyDisk{records: map[ID]Record{}, heads: map[NodeID]Head{}}
}

func fixedOps(ops ...Op) func(*Snapshot) ([]Op, error) {
	return func(*Snapshot) ([]Op, error) { return ops, nil }
}

func report(t *testing.T, s *Store, ops ...Op) {
	t.Helper()
	if _, err := s.Report(t.Context(), fixedOps(ops...)); err != nil {
		t.Fatal(err)
	}
}

// wantKeys compares the keys of all blocks and results of checks.
func wantKeys(t *testing.T, who string, s *Store, want string) {
	t.Helper()
	var keys []string
	for r := range All[Block](s.Snapshot()) {
		keys = append(keys, r.ID.Key)
	}
	for r := range All[Health](s.Snapshot()) {
		keys = append(keys, r.ID.Key)
	}
	slices.Sort(keys)
	if got := strings.Join(keys, " "); got != want {
		t.Errorf("%s has %q, want %q", who, got, want)
	}
}

func TestReportsNeedNoDisk(t *testing.T) {
	for name, f := range diskFaults {
		t.Run(name, func(t *testing.T) { bubble.Test(t, func(t *testing.T) { reportsNeedNoDisk(t, f) }) })
	}
}

func reportsNeedNoDisk(t *testing.T, f fault) {
	disk := newFaultyDisk()
	s, peer := disk.start(t, ""), newSigner(t, 2, Options{})
	put(t, s, ownBlock("kept", "a"), ownBlock("ended", "a"))
	pull(t, peer, s)

	disk.set(f)
	refused := fixedOps(ownBlock("refused1", "a"), ownBlock("refused2", "a"), Del(Owner, KindBlock, "kept"))
	if _, err := s.Write(t.Context(), refused); err == nil || !errors.Is(err, s.SaveError()) {
		t.Fatalf("write: %v, with the save error %v", err, s.SaveError())
	}
	report(t, s, Del(Owner, KindBlock, "ended"), Put(Cluster, KindHealth, "failed", Health{}))
	donation := Put(Ring, KindRing, "a/10.0.0.0/24", Range{Ring: "a", RingID: "r", Prefix: anyBlock, Owner: peer.Self()})
	if _, err := s.Report(t.Context(), fixedOps(donation)); !errors.Is(err, s.SaveError()) {
		t.Errorf("a donation without the disk: %v", err)
	}
	pull(t, peer, s)
	wantKeys(t, "the peer", peer, "failed kept")
	wantKeys(t, "a daemon that restarts alone", disk.copy().start(t, ""), "failed kept")

	put(t, peer, ownBlock("peer", "a"))
	pull(t, s, peer)
	time.Sleep(time.Minute)
	wantKeys(t, "the node", s, "failed kept peer")
	if s.SaveError() == nil {
		t.Error("no save error while the disk fails")
	}

	disk.set(fault{})
	time.Sleep(f.delay + 2*saveRetry)
	if err, sp := s.SaveError(), disk.copy().spilled; err != nil || sp != nil {
		t.Errorf("the disk works again: error %v, spilled %v", err, sp)
	}
	again := disk.copy().start(t, "")
	wantKeys(t, "the disk", again, "failed kept peer")
	if got, want := again.Snapshot().Head(s.Self()), peer.Snapshot().Head(s.Self()); !slices.Equal(got.Sig, want.Sig) {
		t.Errorf("head on disk %v, want %v", got.Mark, want.Mark)
	}
}

func TestSlowDiskStillSaves(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk := newFaultyDisk()
		s := disk.start(t, "")
		disk.set(fault{delay: stallTime - time.Second/2})
		put(t, s, ownBlock("written", "a"))
		report(t, s, ownBlock("reported", "a"))
		rebooted := disk.copy()
		rebooted.spilled = nil
		wantKeys(t, "the disk", rebooted.start(t, ""), "reported written")
	})
}

// A reboot loses the Spill, and the clock may be behind. The reports of the next run must count all the same.
func TestReportsAfterARebootWithAFullDisk(t *testing.T) {
	disk := newFaultyDisk()
	s, peer := disk.start(t, ""), newSigner(t, 2, Options{})
	put(t, s, ownBlock("kept", "a"), ownBlock("ended", "a"))
	rebooted := disk.copy()
	disk.set(diskFaults["full"])
	s.RaiseEpoch(100)
	report(t, s, ownBlock("before", "a"))
	pull(t, peer, s)

	s = rebooted.start(t, "")
	report(t, s, Del(Owner, KindBlock, "ended"))
	if _, err := s.Reissue(peer.Snapshot().Head(s.Self()).Mark); err != nil {
		t.Fatal(err)
	}
	pull(t, peer, s)
	wantKeys(t, "the peer", peer, "kept")
}

func TestSpillOfOtherTablesIsIgnored(t *testing.T) {
	disk := newFaultyDisk()
	s := disk.start(t, "")
	put(t, s, ownBlock("a", "a"))
	backup := disk.copy()
	put(t, s, ownBlock("b", "a"))
	disk.set(diskFaults["full"])
	report(t, s, ownBlock("c", "a"), Put(Cluster, KindHealth, "failed", Health{}))
	for name, c := range map[string]struct {
		disk          *faultyDisk
		cluster, want string
	}{
		"the same tables": {disk.copy(), "", "a b c failed"},
		"lost tables":     {newFaultyDisk(), "", ""},
		"a backup":        {backup, "", "a"},
		"another cluster": {disk.copy(), "other", "a b"},
	} {
		c.disk.spilled = disk.copy().spilled
		wantKeys(t, "a node with "+name, c.disk.start(t, c.cluster), c.want)
	}
}
