package space

import (
	"context"
	"errors"
	"testing"

	"nodenet/gossip"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/test/harness/fake"
)

// failingHeir fails its first calls with the given errors.
type failingHeir struct {
	fake.NoPeers
	errs []error
}

func (h *failingHeir) Call(context.Context, state.NodeID, string, []byte) ([]byte, error) {
	if len(h.errs) == 0 {
		return state.Encode(struct{}{})
	}
	err := h.errs[0]
	h.errs = h.errs[1:]
	return nil, err
}

func TestTakeOutlastsAReplacedConnection(t *testing.T) {
	for name, c := range map[string]struct {
		errs []error
		want error
	}{
		"replaced":    {errs: []error{gossip.ErrConnectionLost}},
		"lost again":  {errs: []error{gossip.ErrConnectionLost, gossip.ErrConnectionLost}, want: gossip.ErrConnectionLost},
		"unreachable": {errs: []error{gossip.ErrNoPeer}, want: gossip.ErrNoPeer},
	} {
		env := controller.Env{Peers: &failingHeir{errs: c.errs}}
		if err := (asker{&Space{Options: Options{Env: env}}}).Take(t.Context(), "heir", nil); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
