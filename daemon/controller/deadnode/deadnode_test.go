package deadnode

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"nodenet/internal/state"
	"nodenet/overlay/conntrack"
	"nodenet/spec"
)

type fakeFlows []conntrack.Connection

func (f fakeFlows) Translated() ([]conntrack.Connection, error) { return f, nil }

// TestReset: connections end only if their node is withdrawn, and neither its gateway nor the backend answers.
func TestReset(t *testing.T) {
	const gateway, web, db, other = "10.244.2.1:53", "10.244.2.2:80", "10.244.2.3:5432", "10.244.3.2:80"
	var flows fakeFlows
	for _, target := range []string{web, db, other} {
		flows = append(flows, conntrack.Connection{Proto: unix.IPPROTO_TCP, Target: netip.MustParseAddrPort(target)})
	}
	endpoint := func(target string) *state.EndpointView {
		return &state.EndpointView{Owner: "b", Endpoint: &state.Endpoint{ID: target, Network: "pods",
			Addrs: []netip.Addr{netip.MustParseAddrPort(target).Addr()}}}
	}
	for name, c := range map[string]struct {
		serving   bool
		answering []string
		want      []string
	}{
		"not withdrawn yet":        {serving: true},
		"the daemon alone is dead": {answering: []string{gateway}},
		"a firewall on the host":   {answering: []string{web, db}},
		"one backend is left":      {answering: []string{db}, want: []string{web}},
		"the server is dead":       {want: []string{web, db}},
	} {
		t.Run(name, func(t *testing.T) {
			verdict := state.Verdict{Standing: state.Withdrawn}
			if c.serving {
				verdict.Standing = state.Silent
			}
			v := state.NewView(state.View{Self: "a",
				Networks: []state.NetworkView{{Network: spec.Network{Name: "pods", Prefix: netip.MustParsePrefix("10.244.0.0/16"),
					Overlay: spec.OverlayVXLAN}}},
				Nodes: []state.NodeView{{ID: "b", State: state.Dead, Verdict: verdict,
					Blocks: []state.Block{{Network: "pods", Prefix: netip.MustParsePrefix("10.244.2.0/24")}}}},
			}, []*state.EndpointView{endpoint(web), endpoint(db)}, nil)
			var ended []string
			r := New(Options{View: func() *state.View { return v }, Log: slog.New(slog.DiscardHandler), Flows: flows,
				Answers: func(_ context.Context, a netip.AddrPort) bool { return slices.Contains(c.answering, a.String()) },
				End: func(gone func(_, _ netip.AddrPort) bool) {
					for _, f := range flows {
						if gone(f.Dest, f.Target) {
							ended = append(ended, f.Target.String())
						}
					}
				}})
			now := time.Now()
			r.look(t.Context(), now)
			r.look(t.Context(), now.Add(probeEvery))
			if d := cmp.Diff(c.want, ended); d != "" {
				t.Errorf("-want +got:\n%s", d)
			}
		})
	}
}

type countedFlows struct {
	reads int
}

func (f *countedFlows) Translated() ([]conntrack.Connection, error) { f.reads++; return nil, nil }

func TestNodeWithoutWorkloadsCostsNoDump(t *testing.T) {
	v := state.NewView(state.View{Self: "a", Nodes: []state.NodeView{{ID: "b", State: state.Dead}}}, nil, nil)
	var flows countedFlows
	New(Options{View: func() *state.View { return v }, Flows: &flows}).look(t.Context(), time.Now())
	if flows.reads != 0 {
		t.Errorf("the connection table was read %d times", flows.reads)
	}
}
