package dns

import (
	"encoding/json"
	"net/netip"
	"strings"
	"testing"

	"nodenet/internal/state"
)

// Prometheus needs brackets around IPv6 addresses (https://github.com/zeek/zeek/issues/5674), and distinct labels.
func TestTargets(t *testing.T) {
	got := targets([]state.NodeView{
		{ID: "old", Node: state.Node{Name: "a", Advertise: netip.MustParseAddr("192.0.2.1")}, State: state.Dead},
		{ID: "new", Node: state.Node{Name: "a", Advertise: netip.MustParseAddr("2001:db8::1")}},
		{ID: "no address", Node: state.Node{Name: "b"}},
	}, 9153)
	text, _ := json.Marshal(got)
	if len(got) != 2 || got[0].Labels["instance"] == got[1].Labels["instance"] ||
		!strings.Contains(string(text), `"targets":["[2001:db8::1]:9153"]`) {
		t.Errorf("%s", text)
	}
}
