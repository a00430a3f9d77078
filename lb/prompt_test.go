package lb

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/state"
	"nodenet/spec"
)

// waitingClients has an open flow of each client, and notes which of them get a prompt.
type waitingClients struct {
	tracked
	clients, prompted []string
}

func (w *waitingClients) EndTCP(netip.AddrPort, uint32, FlowFilter) (int, Prompt, error) {
	return len(w.clients), func(reachable func(netip.Addr) bool) error {
		w.prompted = slices.DeleteFunc(slices.Clone(w.clients), func(c string) bool {
			return !reachable(netip.MustParseAddr(c))
		})
		return nil
	}, nil
}

func TestWorkloadsOfADepartedNodeGetNoPrompt(t *testing.T) {
	const ofMember, ofDeparted, outside = "10.244.2.5", "10.244.3.5", "198.51.100.7"
	flows := &waitingClients{clients: []string{ofMember, ofDeparted, outside}}
	b, err := New(Options{Kernel: newFake(), Conntrack: flows})
	if err != nil {
		t.Fatal(err)
	}
	pods := spec.Network{Name: "pods", Prefix: netip.MustParsePrefix("10.244.0.0/16"), Overlay: spec.OverlayVXLAN}
	member := state.NodeView{ID: "b", Blocks: []state.Block{{Network: "pods", Prefix: netip.MustParsePrefix("10.244.2.0/24")}}}
	b.Set(state.NewView(state.View{Rev: 1, Networks: []state.NetworkView{{Network: pods}}, Nodes: []state.NodeView{member}},
		nil, nil), testLocal())

	b.End(func(_, _ netip.AddrPort) bool { return true })
	if d := cmp.Diff([]string{ofMember, outside}, flows.prompted); d != "" {
		t.Errorf("prompted (-want +got):\n%s", d)
	}
}
