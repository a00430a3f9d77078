package dhcp

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
	"nodenet/test/repo/budget"
)

// fastDisk syncs in less time than passes between two clients, so the store alone would group none of their leases.
type fastDisk struct {
	commits atomic.Int32
	saved   sync.Map // by the keys of records
}

func (d *fastDisk) Commit(records []state.Record, _ []state.Head, _ []state.ID) error {
	time.Sleep(100 * time.Microsecond)
	d.commits.Add(1)
	for _, r := range records {
		d.saved.Store(r.ID.Key, true)
	}
	return nil
}

// At 1000 clients a second, leases share commits, and each is on disk before its ACK.
func TestBusyServerSharesCommits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk := &fastDisk{}
		store, err := state.NewStore(state.Options{Self: nodeOne, Epoch: 1, Log: disk})
		if err != nil {
			t.Fatal(err)
		}
		defer store.Close()
		b := newBed(t)
		b.leases = NewLeaseTable(store, b.pick)
		b.leases.Settle = func(context.Context, uint64) { time.Sleep(2 * time.Millisecond) }

		var clients sync.WaitGroup
		for i := range byte(100) {
			clients.Go(func() {
				mac := net.HardwareAddr{2, 0, 0, 0, 1, i}
				addr := addr4(b.send(msg(dhcpv4.MessageTypeDiscover, mac)).reply.YourIPAddr)
				out := b.send(msg(dhcpv4.MessageTypeRequest, mac, serverID(gateway), requested(addr)))
				lease := store.Snapshot().NewLease("pods", addr)
				if _, saved := disk.saved.Load(lease.Key()); out.action != actAck || !saved {
					t.Errorf("REQUEST of %s: %s (%v), on disk: %t", mac, out.action, out.err, saved)
				}
			})
			time.Sleep(time.Millisecond)
		}
		clients.Wait()
		budget.Check(t, "commits for 100 leases in 100 ms", int(disk.commits.Load()))
	})
}

// A server that has one client at a time delays none, also after a lease that caused a panic.
func TestSingleLeasesAreNotGathered(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := newBed(t)
		start := time.Now()
		b.leases.Settle = func(context.Context, uint64) { panic("in a lease") }
		func() {
			defer func() { _ = recover() }()
			b.lease(relayMAC)
		}()
		b.leases.Settle = nil
		b.lease(macA)
		b.lease(macB)
		if !time.Now().Equal(start) {
			t.Error("a lease waited for a timer")
		}
	})
}

// A lease that does not finish keeps no other from its ACK.
func TestStuckLeaseHoldsUpNoOther(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := newBed(t)
		var settles atomic.Int32
		stuck := make(chan struct{})
		b.leases.Settle = func(context.Context, uint64) {
			if settles.Add(1) == 1 {
				<-stuck
			}
		}
		var first sync.WaitGroup
		first.Go(func() { b.lease(macA) })
		synctest.Wait()
		b.lease(macB)
		close(stuck)
		first.Wait()
	})
}
