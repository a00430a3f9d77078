package cluster

import (
	"net/netip"
	"testing"

	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/state"
)

// A headless service's name leaves out a backend behind a broken path, unless it has no other. The backend keeps its
// own name.
func TestHeadlessNameAvoidsBrokenPath(t *testing.T) {
	c := plugintest.New(t, ".", "cluster", Parse).(*Cluster)
	near := readyOn("n1", "10.244.0.2")
	far := readyOn("n2", "10.244.1.2")
	cut := far
	cut.PathFault = "no packets arrive"
	for i, step := range []struct {
		backends []state.BackendOf
		want     string
	}{
		{[]state.BackendOf{near, cut}, "10.244.0.2"},
		{[]state.BackendOf{cut}, "10.244.1.2"},
		{[]state.BackendOf{near, cut}, "10.244.0.2"},
	} {
		web := serviceOf("web", "10.96.0.1", step.backends...)
		web.Headless = true
		web.VIP = netip.Addr{}
		c.Derive(state.NewView(state.View{Rev: uint64(i + 1)}, nil, []*state.ServiceView{web}), nil, false)
		expect(t, c, map[string]string{
			"web.apps.svc.cluster.local A":            step.want,
			"10-244-1-2.web.apps.svc.cluster.local A": "10.244.1.2",
		})
	}
}
