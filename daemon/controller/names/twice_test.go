package names

import (
	"net/netip"
	"testing"

	"nodenet/internal/state"
)

func TestSharedNames(t *testing.T) {
	for _, tt := range []struct {
		what     string
		projects [2]string
		exposes  bool
		problems int
	}{
		{what: "replicas of a worker", projects: [2]string{"shop", "shop"}},
		{what: "two databases", projects: [2]string{"shop", "shop"}, exposes: true, problems: 1},
		{what: "two projects", projects: [2]string{"shop", "staging"}, problems: 1},
		{what: "no project", problems: 1},
	} {
		var all []*state.EndpointView
		for i, node := range []state.NodeID{"n1", "n2"} {
			all = append(all, &state.EndpointView{Owner: node, Serving: true, Endpoint: &state.Endpoint{
				ID: "c/eth0", Namespace: "shop", Name: "job", Kind: state.EndpointDocker,
				Addrs:     []netip.Addr{netip.AddrFrom4([4]byte{10, 244, byte(i), 2})},
				Labels:    map[string]string{state.LabelComposeProject: tt.projects[i], state.LabelComposeService: "job"},
				Container: &state.Container{Exposes: tt.exposes}}})
		}
		if got := Status(state.NewView(state.View{}, all, nil)).Problems; len(got) != tt.problems {
			t.Errorf("%s: %v, want %d", tt.what, got, tt.problems)
		}
	}
}
