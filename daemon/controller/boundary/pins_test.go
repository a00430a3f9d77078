package boundary

import (
	"fmt"
	"strings"
	"testing"

	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/test/harness/fake"
)

func TestChangedServicesAreFilteredInLinearTime(t *testing.T) {
	const services = 200
	var text strings.Builder
	for i := range services {
		fmt.Fprintf(&text, "service web%d {\n port 80\n backend 172.20.0.%d\n}\n", i, i+1)
	}
	cfg, err := config.Parse("Nodefile", strings.NewReader(text.String()), config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	env := fake.New(t)
	env.Declare(cfg)
	env.View()

	filter := &pinFilter{store: env.Store}
	changed := &state.Record{ID: state.ID{Kind: state.KindService}}
	before := state.Visited()
	for range services {
		if filter.matters(changed) {
			t.Fatal("a service matters without pins and sites")
		}
	}
	if visited := state.Visited() - before; visited > services {
		t.Errorf("%d services visited, want at most %d", visited, services)
	}

	env.Put(state.NodeRef{Setting: "test", Name: "node1"}.PinTo(env.Self))
	if !filter.matters(changed) {
		t.Error("a service does not matter beside a pin")
	}
}
