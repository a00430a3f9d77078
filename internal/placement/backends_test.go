package placement

import (
	"net/netip"
	"strconv"
	"strings"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// backendsOf reads a word for each backend: ok, suspected, failing, flapping or draining, and perhaps *WEIGHT.
func backendsOf(text string) *state.ServiceView {
	s := &state.ServiceView{}
	for i, field := range strings.Fields(text) {
		kind, weight, _ := strings.Cut(field, "*")
		w, _ := strconv.Atoi(weight)
		b := state.BackendOf{Key: strconv.Itoa(i), Addr: netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), Weight: uint16(w)}
		b.Ready = kind != "draining" && kind != "flapping"
		b.Draining = kind == "draining"
		b.Suspected = kind == "suspected" || kind == "flapping"
		if kind == "suspected" || kind == "failing" {
			b.PathFault = kind
		}
		s.Backends = append(s.Backends, b)
	}
	return s
}

// The bound holds for the result, also in a small service. Envoy exceeded its own in both ways:
// github.com/envoyproxy/envoy/issues/27066 and 3263.
func TestSuspicionIsBounded(t *testing.T) {
	for backends, want := range map[string]string{
		"ok ok suspected":            "0 1",
		"ok suspected":               "0",
		"ok suspected suspected":     "0 1 2",
		"ok failing failing":         "0",
		"ok failing suspected":       "0 2",
		"ok ok failing suspected":    "0 1",
		"ok flapping suspected":      "0 2",
		"ok ok suspected*3":          "0 1 2",
		"ok*2 suspected suspected":   "0",
		"draining suspected":         "1",
		"draining suspected failing": "1",
		"draining failing":           "0",
		"failing failing":            "0 1",
	} {
		s := backendsOf(backends)
		all := func(*state.BackendOf) bool { return true }
		choice := ChoiceAt(state.NewView(state.View{Self: "a"}, nil, nil), "a", spec.PolicyAll)
		for name, used := range map[string][]*state.BackendOf{"backends": choice.Backends(s, all), "first tier": choice.Tiers(s, all)[0]} {
			var keys []string
			for _, b := range used {
				keys = append(keys, b.Key)
			}
			if got := strings.Join(keys, " "); got != want {
				t.Errorf("%s of %q: %s, want %s", name, backends, got, want)
			}
		}
	}
}
