package declare_test

import (
	"testing"

	"nodenet/daemon/controller/declare"
	"nodenet/internal/state"
	"nodenet/test/harness/fake"
)

// TestLostTablesAreAskedBack: a node that forgot what it gave out must not write
// before its peers told.
func TestLostTablesAreAskedBack(t *testing.T) {
	env := fake.New(t)
	empty, err := state.NewStore(state.Options{Self: env.Self})
	if err != nil {
		t.Fatal(err)
	}
	defer empty.Close()
	for name, tt := range map[string]struct {
		store *state.Store
		peers bool
		want  bool
	}{
		"it has records":          {env.Store, true, false},
		"it has none, knows some": {empty, true, true},
		"it never had peers":      {empty, false, false},
	} {
		env.Env.Store = tt.store
		if got := declare.New(declare.Options{Env: env.Env, HadPeers: tt.peers}).Lost(); got != tt.want {
			t.Errorf("%s: lost %v, want %v", name, got, tt.want)
		}
	}
}
