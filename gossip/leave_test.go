package gossip

import (
	"errors"
	"testing"
	"testing/synctest"
)

// A leaving node's links end with its tunnels, before a peer has confirmed anything.
func TestLeaveContinuesOnNewLinks(t *testing.T) {
	virtual(t, func(t *testing.T, l *lab) {
		ns := l.cluster(2)
		l.equal(ns...)
		a, b := ns[0], ns[1]
		l.cut(a, b, true)
		a.announce(true)
		done := make(chan error, 1)
		go func() { done <- a.Leave(t.Context()) }()
		synctest.Wait()
		for _, link := range append(a.someLinks(), b.someLinks()...) {
			link.close(errors.New("the tunnel is gone"))
		}
		l.cut(a, b, false)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if got, want := b.store.Snapshot().Head(a.id.ID).Mark, a.store.Snapshot().Head(a.id.ID).Mark; got != want {
			t.Errorf("the peer holds %v, want %v", got, want)
		}
	})
}
