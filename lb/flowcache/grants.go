package flowcache

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/cilium/ebpf"

	"nodenet/lb/flowcache/window"
)

// A TCP segment skips conntrack only under a grant, which the daemon writes after it has moved conntrack's window
// ahead. So a late or dead daemon slows connections down, and harms none.
//
//	learn ── request ──► keeper ── window.Advance ──► grant ──► learn confirms the entry
//	                        └─ idle entry: window.Restore, delete

const (
	// sweepLifetimes is the time between sweeps. An entry that was not renewed for so long is idle.
	sweepLifetimes = 5
	// tries is how often the keeper works on a window while its connection moves.
	tries = 3
	// growWithin: a connection that uses half of its lead in less time gets a larger one.
	growWithin = time.Second
	// teardownTime is how long the kernel may take to release the connections of a replaced flowtable.
	teardownTime = 2 * time.Second
)

// flow names one direction of a connection.
type flow struct {
	kind kind
	key  string // as in the maps
}

// grant is what the keeper has decided for a flow.
type grant struct {
	id      uint32 // as progressID
	lead    uint32 // in bytes; 0: it was refused
	renewAt uint32 // as grantRenewAt
	written time.Time
}

// keeper writes grants, and deletes idle entries. It is safe for concurrent use.
type keeper struct {
	log      *slog.Logger
	maps     map[string]*ebpf.Map
	requests *requests

	mu       sync.Mutex
	windows  *window.Table // nil after close
	grants   map[flow]grant
	expiries map[flow]uint64 // of all entries, at the last sweep
	detached map[int]bool    // the interfaces that have lost their programs since then
	revoked  time.Time
}

func openKeeper(log *slog.Logger, maps map[string]*ebpf.Map) (*keeper, error) {
	windows, err := window.Open()
	if err != nil {
		return nil, err
	}
	requests, err := openRequests(maps[requestsMap])
	if err != nil {
		windows.Close()
		return nil, err
	}
	return &keeper{log: log, maps: maps, requests: requests, windows: windows, grants: map[flow]grant{},
		detached: map[int]bool{}}, nil
}

// run works until close.
func (k *keeper) run(sweepEvery time.Duration) {
	for {
		err := k.requests.serve(time.Now().Add(sweepEvery), func(f flow) { k.locked(func() { k.answer(f) }) })
		if err != nil {
			return
		}
		k.locked(k.sweep)
	}
}

func (k *keeper) locked(f func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.windows != nil {
		f()
	}
}

// close returns all connections to conntrack. No device may have the programs any more.
func (k *keeper) close() {
	k.requests.close()
	k.locked(func() {
		k.sweep()
		k.windows.Close()
		k.windows = nil
	})
}

// revoke deletes all grants. Changed rules replace the flowtable, which resets the windows of its connections.
func (k *keeper) revoke() {
	k.locked(func() {
		k.revoked = time.Now()
		for f := range k.grants {
			k.deleteGrant(f)
		}
	})
}

func (k *keeper) deleteGrant(f flow) {
	_ = k.maps[f.kind.local(grantsMap)].Delete([]byte(f.key)) // a refused one is not there
	delete(k.grants, f)
}

// answer grants both directions of a connection, unless the request of the other one has done so.
func (k *keeper) answer(f flow) {
	pair, err := k.readPair(f)
	if err != nil {
		return // it has ended
	}
	old := k.grants[f]
	if old.id != pair[0].id() {
		old = grant{}
	} else if old.lead == 0 || int32(pair[0].sender().End-old.renewAt) < 0 {
		return
	}

	lead := max(old.lead, window.MinLead)
	if time.Since(old.written) < growWithin {
		lead = min(4*lead, window.MaxLead)
	}
	ends, err := k.advance(pair, lead, old.lead)
	if err != nil {
		k.log.Debug("flow cache: a connection stays on the slow path", "from", pair[0].sender().From, "err", err)
		lead = 0
	}
	for i, r := range pair {
		k.write(r, lead, ends[1-i].Ack, ends[i].Ack)
	}
}

// advance prepares conntrack for a connection.
func (k *keeper) advance(pair [2]record, lead, earlier uint32) (ends [2]window.Sender, err error) {
	first := pair[0].sender()
	read := k.reader(pair)
	for range tries {
		ends, err = k.windows.Advance(window.Lead{From: first.From, To: first.To, Bytes: lead, Earlier: earlier, Read: read})
		if !errors.Is(err, window.ErrMoved) {
			break
		}
	}
	if errors.Is(err, window.ErrOffloaded) && time.Since(k.revoked) > teardownTime {
		return read() // conntrack starts afresh when the flowtable releases it
	}
	return ends, err
}

// reader returns a function that reads both directions of a connection anew.
func (k *keeper) reader(pair [2]record) func() ([2]window.Sender, error) {
	return func() ([2]window.Sender, error) {
		now, err := k.readPair(pair[0].flow)
		if err != nil {
			return [2]window.Sender{}, err
		}
		if now[0].id() != pair[0].id() || now[1].id() != pair[1].id() {
			return [2]window.Sender{}, errors.New("the connection has ended")
		}
		return [2]window.Sender{now[0].sender(), now[1].sender()}, nil
	}
}

// write stores the grant of one direction. It counts from what each end has got acknowledged.
func (k *keeper) write(r record, lead, own, other uint32) {
	g := grant{id: r.id(), lead: lead, renewAt: own + lead/2, written: time.Now()}
	k.grants[r.flow] = g
	if lead == 0 {
		return
	}
	value := make([]byte, grantBytes)
	binary.NativeEndian.PutUint32(value[grantID:], g.id)
	binary.NativeEndian.PutUint32(value[grantRenewAt:], g.renewAt)
	binary.NativeEndian.PutUint32(value[grantLimits:], own+lead)
	binary.NativeEndian.PutUint32(value[grantLimits+4:], other+lead)
	if err := k.maps[r.kind.local(grantsMap)].Put([]byte(r.key), value); err != nil {
		k.log.Debug("flow cache: grant not written", "err", err)
		k.grants[r.flow] = grant{id: g.id}
	}
}

// readPair returns the entries of both directions.
func (k *keeper) readPair(f flow) (pair [2]record, err error) {
	if pair[0], err = readRecord(k.maps, f); err != nil {
		return pair, err
	}
	pair[1], err = readRecord(k.maps, pair[0].reverse())
	return pair, err
}
