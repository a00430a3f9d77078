package findings

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/internal/health"
	"nodenet/spec"
)

func TestNodesAndServices(t *testing.T) {
	service := func(name string, ready int, backends ...api.ServiceBackend) api.Service {
		return api.Service{Service: spec.Service{Name: name, Namespace: "x"}, Ready: ready, Total: len(backends), Backends: backends}
	}
	up := api.ServiceBackend{Ready: true}
	st := &api.Status{
		Peers: []api.Peer{{Name: "a", State: "alive"}, {Name: "b", State: "dead", Drained: 1}, {Name: "c", State: "left"},
			{Name: "d", State: "alive", Drained: 1}},
		Services: []api.Service{service("well", 1, up), service("empty", 0), service("down", 0, api.ServiceBackend{}),
			service("half", 1, up, api.ServiceBackend{}), service("moved", 1, up, api.ServiceBackend{Node: "d"}),
			service("last", 0, api.ServiceBackend{Draining: true}), {Service: spec.Service{External: "a.example"}}},
	}
	var got []string
	reports := []health.Report{Nodes(st.Peers, "", time.Now()), Services(st.Services, st.Peers)}
	for _, p := range new(health.Registry).Collect(reports, time.Time{}) {
		got = append(got, p.Code+" "+p.Subject)
	}
	want := []string{"peer-down b", "service-down down.x", "node-drained d", "service-empty empty.x",
		"service-degraded half.x", "service-degraded last.x"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestForgetIsAdvisedAfterADay(t *testing.T) {
	now := time.Now()
	for since, want := range map[spec.Time]bool{
		0: false, spec.TimeOf(now.Add(-23 * time.Hour)): false, spec.TimeOf(now.Add(-25 * time.Hour)): true,
	} {
		fix := Nodes([]api.Peer{{Name: "a", State: "dead", Since: since}}, "", now).Line().Fix
		if strings.Contains(fix, "nodectl node forget a") != want {
			t.Errorf("dead since %v: %s", since, fix)
		}
	}
}

func TestUpgradeIsAdvisedForAnOutdatedNode(t *testing.T) {
	for version, want := range map[string]string{"0.3.0": "upgrade nodenet", "0.4.0": "check ", "": "check "} {
		fix := Nodes([]api.Peer{{Name: "a", State: "dead", Version: version}}, "", time.Now()).Line().Fix
		if !strings.HasPrefix(fix, want) {
			t.Errorf("version %q: %s", version, fix)
		}
	}
}
