package doctor

import (
	"fmt"
	"strings"
	"testing"
	"time"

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

func TestLongDead(t *testing.T) {
	now := time.Unix(1_760_000_000, 0)
	for _, c := range []struct {
		is    string
		since int64
		want  string
	}{
		{"dead", now.Add(-26 * time.Hour).Unix(), "for 26 h: its routes and addresses stay"},
		{"dead", now.Add(-23 * time.Hour).Unix(), ""},
		{"dead", 0, ""},
		{"suspect", now.Add(-26 * time.Hour).Unix(), ""},
		{"alive", now.Add(-26 * time.Hour).Unix(), ""},
	} {
		got, fix := longDead("node3", c.is, spec.Time(c.since), now)
		if got != c.want || (got != "") != strings.Contains(fix, "`nodectl node forget node3`") {
			t.Errorf("%s since %d: %q, %q; want %q", c.is, c.since, got, fix, c.want)
		}
	}
}
