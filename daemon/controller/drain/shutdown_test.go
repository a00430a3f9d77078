package drain

import (
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/test/harness/fake"
)

// withPeer returns a node with a live peer.
func withPeer(t *testing.T, peer state.Node) (*fake.Env, *Drains) {
	e := fake.New(t)
	peer.Name = "node2"
	e.Peer(peer, e.Config)
	return e, newDrains(e, nil)
}

func TestShutdown(t *testing.T) {
	shutdown, undo := api.DrainRequest{Shutdown: true}, api.DrainRequest{Undo: true}
	for name, c := range map[string]struct {
		requests       []api.DrainRequest
		now, afterBoot string
	}{
		"plain":             {[]api.DrainRequest{shutdown}, "drained", "in service"},
		"twice":             {[]api.DrainRequest{shutdown, shutdown}, "drained", "in service"},
		"undone":            {[]api.DrainRequest{shutdown, undo}, "in service", "in service"},
		"drained before":    {[]api.DrainRequest{{}, shutdown}, "drained", "drained"},
		"drained meanwhile": {[]api.DrainRequest{shutdown, {}}, "drained", "drained"},
	} {
		t.Run(name, func(t *testing.T) {
			e, d := withPeer(t, state.Node{Features: state.Features()})
			got := func() string {
				if e.View().NodeByID(e.Self).Drained() {
					return "drained"
				}
				return "in service"
			}
			for _, q := range c.requests {
				if _, err := d.Set(t.Context(), q); err != nil {
					t.Fatal(err)
				}
			}
			if got() != c.now {
				t.Errorf("it is %s, want %s", got(), c.now)
			}
			e.Declare(e.Config) // as each start does
			if got() != c.afterBoot {
				t.Errorf("after the boot it is %s, want %s", got(), c.afterBoot)
			}
		})
	}
}

func TestShutdownWithoutDrain(t *testing.T) {
	alone := fake.New(t)
	alone.Other("dead")
	st, err := newDrains(alone, nil).Set(t.Context(), api.DrainRequest{Shutdown: true})
	if err != nil || !st.Done || alone.View().NodeByID(alone.Self).Drained() {
		t.Errorf("without a live peer: %+v, %v", st, err)
	}

	e, d := withPeer(t, state.Node{})
	_, err = d.Set(t.Context(), api.DrainRequest{Shutdown: true, Node: "node2"})
	if err == nil || !strings.Contains(err.Error(), "give no node") || e.View().NodeByID(e.Self).Drained() {
		t.Errorf("for another node: %v", err)
	}
}

func TestOthersCannotUndoShutdown(t *testing.T) {
	_, d := withPeer(t, state.Node{Features: state.Features(), Shutdown: 1})
	_, err := d.Set(t.Context(), api.DrainRequest{Node: "node2", Undo: true})
	if err == nil || !strings.Contains(err.Error(), "returns to service when its daemon starts") {
		t.Errorf("got %v", err)
	}
}
