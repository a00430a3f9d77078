package space

import (
	"context"
	"strings"
	"testing"

	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/ipam"
)

// A voter that restarts during a takeover still takes no space from the node that is being forgotten.
func TestPromiseOutlastsARestart(t *testing.T) {
	env, sp := newSpace(t)
	gone, peer := env.Other("node2"), env.Other("node3")
	env.Put(ipam.Claim(env.Store.Snapshot(), peer, env.RingID(), gone)...)
	if _, err := sp.agree(t.Context(), peer, forgetAsk{Node: gone}); err != nil {
		t.Fatal(err)
	}
	sp = New(sp.Options)
	give := func(context.Context, state.NodeID, ipam.Ask) ([]state.Record, error) { return nil, nil }
	sp.Peers = voter{vote: controller.Handle(give)}
	ask := func(to state.NodeID) error {
		_, err := asker{sp}.Ask(t.Context(), to, ipam.Ask{})
		return err
	}
	if err := ask(gone); err == nil || !strings.Contains(err.Error(), "being forgotten") {
		t.Errorf("space of the node that is being forgotten: error %v", err)
	}
	if err := ask(peer); err != nil {
		t.Errorf("space of another node: %v", err)
	}
	sp.started = sp.started.Add(-promiseTime)
	if err := ask(gone); err != nil {
		t.Errorf("after the promise has ended: %v", err)
	}
}
