package gossip

import (
	"runtime"
	"testing"
	"time"

	"nodenet/gossip/identity"
	"nodenet/internal/state"
)

// A node whose seed is slow begins to write before its first hello, and such writes ask for the ring ID.
func TestFirstHelloDuringWrite(t *testing.T) {
	l := newLab(t)
	n := l.node("new", nodeOpts{cluster: &identity.Cluster{}, secret: l.cluster(1)[0].opts.Secret, join: []string{"127.0.0.1:1"}})
	adopted := make(chan *refuse)
	_, err := n.store.Write(t.Context(), func(*state.Snapshot) ([]state.Op, error) {
		go func() { adopted <- n.adoptCluster(&hello{ClusterID: "cluster", RingID: "ring"}) }()
		known := make(chan struct{})
		go func() {
			defer close(known)
			for n.Cluster().RingID == "" {
				runtime.Gosched()
			}
		}()
		select {
		case <-known:
		case <-time.After(time.Minute):
			t.Error("deadlock: the hello waits for the write, and the write for the ring ID")
		}
		return nil, nil
	})
	if r := <-adopted; err != nil || r != nil {
		t.Errorf("write: %v; hello: %+v", err, r)
	}
}
