package doctor

import (
	"fmt"
	"testing"

	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
)

func TestPeerPorts(t *testing.T) {
	for _, c := range []struct {
		cluster, network state.Phase
		want             string
	}{
		{state.PhaseOff, state.PhaseOff, "[7946/tcp 7946/udp 7947/tcp 4789/udp]"},
		{state.PhaseCarry, state.PhaseCarry, "[7946/tcp 7946/udp 7947/tcp 7947/udp 4789/udp]"},
		{state.PhaseOn, state.PhaseOn, "[7947/tcp 7947/udp]"},
		{state.PhaseOn, state.PhaseOff, "[7947/tcp 7947/udp 4789/udp]"}, // as with `remote`
	} {
		v := &state.View{Encryption: state.Encryption{Phase: c.cluster},
			Networks: []state.NetworkView{{Network: spec.Network{Overlay: spec.OverlayVXLAN}, Phase: c.network}}}
		if got := fmt.Sprint(peerPorts(v, &config.Cluster{GossipPort: 7946, SyncPort: 7947})); got != c.want {
			t.Errorf("cluster %s, network %s: %s, want %s", c.cluster, c.network, got, c.want)
		}
	}
}
