package deadnode

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"nodenet/internal/state"
	"nodenet/overlay/conntrack"
	"nodenet/spec"
	"nodenet/test/needs"
)

type fakeFlows []conntrack.Connection

func (f fakeFlows) Translated() ([]conntrack.Connection, error) { return f, nil }

func (fakeFlows) DeleteUnanswered(func(netip.AddrPort) bool) error { return nil }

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
			v := state.NewView(state.View{Self: "a",
				Networks: []state.NetworkView{{Network: spec.Network{Name: "pods", Prefix: netip.MustParsePrefix("10.244.0.0/16"),
					Overlay: spec.OverlayVXLAN}}},
				Nodes: []state.NodeView{{ID: "b", State: state.Dead, Serving: c.serving,
					Blocks: []state.Block{{Network: "pods", Prefix: netip.MustParsePrefix("10.244.2.0/24")}}}},
			}, []*state.EndpointView{endpoint(web), endpoint(db)}, nil)
			var ended, prompted []string
			r := New(Options{View: func() *state.View { return v }, Log: slog.New(slog.DiscardHandler), Flows: flows,
				Answers: func(_ context.Context, a netip.AddrPort) bool { return slices.Contains(c.answering, a.String()) },
				Prompt: func(c conntrack.Connection) error {
					prompted = append(prompted, c.Target.String())
					return nil
				},
				End: func(gone func(netip.AddrPort) bool) {
					for _, f := range flows {
						if gone(f.Target) {
							ended = append(ended, f.Target.String())
						}
					}
				}})
			now := time.Now()
			r.look(t.Context(), now)
			r.look(t.Context(), now.Add(probeEvery))
			if d := cmp.Diff(c.want, ended) + cmp.Diff(c.want, prompted); d != "" {
				t.Errorf("-want +got:\n%s", d)
			}
		})
	}
}

type countedFlows struct {
	fakeFlows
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

// TestPrompt: a client that sends nothing answers the prompt, by IPv4 and IPv6.
func TestPrompt(t *testing.T) {
	needs.Root(t, "a network namespace")
	for _, host := range []string{"127.0.0.1", "[::1]"} {
		t.Run(host, func(t *testing.T) {
			runtime.LockOSThread() // the thread ends with the test, and so does its namespace
			must(t, unix.Unshare(unix.CLONE_NEWNET))
			must(t, exec.Command(needs.Program(t, "ip"), "link", "set", "lo", "up").Run())
			server, err := net.Listen("tcp", host+":0")
			must(t, err)
			defer server.Close()
			client, err := net.Dial("tcp", server.Addr().String())
			must(t, err)
			defer client.Close()
			must(t, prompt(conntrack.Connection{Src: netip.MustParseAddrPort(client.LocalAddr().String()),
				Dest: netip.MustParseAddrPort(client.RemoteAddr().String())}))
			for end := time.Now().Add(time.Minute); ; runtime.Gosched() {
				text, err := os.ReadFile("/proc/thread-self/net/netstat")
				must(t, err)
				lines := strings.Split(string(text), "\n")
				if strings.Fields(lines[1])[slices.Index(strings.Fields(lines[0]), "TCPChallengeACK")] != "0" {
					return
				}
				if time.Now().After(end) {
					t.Fatal("the client sent no ACK")
				}
			}
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
