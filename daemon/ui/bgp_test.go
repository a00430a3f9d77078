package ui

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/api"
)

func TestNodeShowsBGPSessions(t *testing.T) {
	answers := madeUp(1, 0)
	answers[api.PathStatus].(*api.Status).BGP = []api.BGPSession{
		{Peer: netip.MustParseAddr("192.0.2.1"), AS: 4200000000, State: api.BGPDown, Error: "hold timer expired"}}
	_, detail := call(handlerFor(t, Options{}, answers), home+"api/detail?ref=nodes/node1", "")
	for _, want := range []string{"BGP sessions", "192.0.2.1", "4200000000", "hold timer expired"} {
		if !strings.Contains(detail, want) {
			t.Errorf("no %q in %s", want, detail)
		}
	}
}
