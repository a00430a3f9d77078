package aging

import (
	"context"
	"testing"
	"time"

	"nodenet/ipam"
	"nodenet/test/harness/bubble"
)

func TestLeaveKeepsItsBlocksUntilPeersHaveApplied(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		leaver, slow := c.nodes[0], c.nodes[2]
		kept := false
		slow.members.Env.Wait = func(context.Context, uint64) error {
			time.Sleep(time.Second)
			sn := leaver.Store.Snapshot()
			kept = len(ipam.Resolve(sn, "pods", ringID).Owned(leaver.Self)) > 0
			return nil
		}
		c.leave(leaver)
		if !kept {
			t.Error("the address space was handed over before a peer had applied the node's last changes")
		}
	})
}

func TestLeaveGoesOnWithoutAPeerInTrouble(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		c.nodes[2].members.Env.Wait = func(ctx context.Context, _ uint64) error { <-ctx.Done(); return ctx.Err() }
		c.nodes[3].side = 1 // unreachable, and not yet known as dead
		began := time.Now()
		c.leave(c.nodes[0])
		if took := time.Since(began); took != 3*time.Second {
			t.Errorf("leave took %s of virtual time, want 3s", took)
		}
	})
}

func TestASlowPeerConfirmsOnlyWhatItHasApplied(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		began, applied := time.Now(), time.After(6*time.Second)
		c.nodes[2].members.Env.Wait = func(ctx context.Context, _ uint64) error {
			select {
			case <-applied:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		c.nodes[0].members.SettlePeers(t.Context(), time.Minute)
		if took := time.Since(began); took != 6*time.Second {
			t.Errorf("the wait took %s of virtual time, want 6s", took)
		}
	})
}
