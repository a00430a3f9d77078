package declare

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/internal/controller"
	"nodenet/test/harness/bubble"
)

type syncingPeers struct {
	controller.Peers
	synced chan struct{}
}

func (p syncingPeers) Synced() <-chan struct{} { return p.synced }

// A write before the first sync would discard the node's records of the time since its snapshot.
func TestRestoredNodeWaitsForPeer(t *testing.T) {
	for name, restored := range map[string]bool{"restored": true, "restarted": false} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				peers := syncingPeers{synced: make(chan struct{})}
				d := New(Options{Restored: restored, Env: controller.Env{Peers: peers, Log: slog.New(slog.DiscardHandler)}})
				done := make(chan bool, 1)
				go func() { done <- d.await(t.Context()) }()
				after := func(wait time.Duration, waits, stuck bool) {
					t.Helper()
					<-time.After(wait)
					synctest.Wait()
					if got := len(done) == 0; got != waits || d.Stuck() != stuck {
						t.Errorf("%s later: waits %v, stuck %v; want %v, %v", wait, got, d.Stuck(), waits, stuck)
					}
				}
				after(10*time.Second, restored, false)
				after(time.Hour, restored, restored)
				close(peers.synced)
				after(time.Second, false, false)
			})
		})
	}
}
