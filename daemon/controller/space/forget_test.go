package space

import (
	"context"
	"slices"
	"testing"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/test/harness/fake"
)

// voter stands for the peers in a vote.
type voter struct {
	fake.NoPeers
	vote controller.Handler
}

func (v voter) Call(ctx context.Context, to state.NodeID, _ string, req []byte) ([]byte, error) {
	return v.vote(ctx, to, req)
}

// A donation during the vote outdates it. The command votes again, on the new rings.
func TestForgetDuringADonation(t *testing.T) {
	env, sp := newSpace(t)
	gone, peer := env.Other("node2"), env.Other("node3")
	env.Store.SetLiveness(map[state.NodeID]state.Live{gone: {State: state.Dead}, peer: {State: state.Alive}})
	var sums []string
	vote := func(ctx context.Context, _ state.NodeID, q forgetAsk) (_ forgetAnswer, err error) {
		if len(sums) == 0 {
			ask := ipam.Ask{Spec: ipam.NetworkSpec(env.Config.Networks[0]), RingID: env.RingID(), To: peer, Owned: 1 << 14}
			_, err = ipam.ServeAsk(ctx, env.Store, env.Self, env.RingID(), ask)
		}
		if q.Node == gone {
			sums = append(sums, string(q.Sum))
		}
		return forgetAnswer{State: state.Dead, Same: true}, err
	}
	sp.Peers = voter{vote: controller.Handle(vote)}
	f, err := sp.Forget(t.Context(), api.ForgetRequest{Node: "node2"})
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(f.Ranges, []string{"pods 10.244.128.0/17"}) || len(f.Warnings) > 0 {
		t.Errorf("forgot %+v", f)
	}
	if len(sums) != 2 || sums[0] == sums[1] {
		t.Errorf("voted on the rings %x, want two different ones", sums)
	}
}
