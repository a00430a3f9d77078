package hostchange

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/config"
	"nodenet/test/harness/bubble"
)

func TestRun(t *testing.T) {
	broken := errors.New("broken")
	for name, tt := range map[string]struct {
		fails string        // the call that fails
		heals time.Duration // when the second step's fact holds
		calls string
		err   string
	}{
		"all is well": {calls: "write restart"},
		"slow start":  {heals: 59 * time.Second, calls: "write restart"},
		"lost for good": {heals: time.Hour, calls: "write restart unwrite unrestart",
			err: "broken; the previous configuration was restored"},
		"first step fails": {fails: "write", calls: "write unwrite", err: "broken; the previous configuration was restored"},
		"undo fails": {fails: "unwrite", heals: time.Hour, calls: "write restart unwrite unrestart",
			err: "broken; the change was undone, with this error: broken"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				ctx, interrupt := context.WithCancel(t.Context())
				defer interrupt()
				var calls []string
				call := func(name string) func(context.Context) error {
					return func(ctx context.Context) error {
						interrupt() // must not end a change that has begun
						calls = append(calls, name)
						if name == tt.fails {
							return broken
						}
						return ctx.Err()
					}
				}
				start := time.Now()
				heals := func(context.Context) error {
					if time.Since(start) < tt.heals {
						return broken
					}
					return nil
				}
				got := ""
				if err := run(ctx, step{apply: call("write"), undo: call("unwrite")},
					step{apply: call("restart"), undo: call("unrestart"), facts: []fact{heals}, patience: time.Minute}); err != nil {
					got = err.Error()
				}
				if got != tt.err || strings.Join(calls, " ") != tt.calls {
					t.Errorf("calls %q, error %q", calls, got)
				}
			})
		})
	}
}

func nodefile(t *testing.T, text string) *config.Config {
	t.Helper()
	cfg, err := config.Parse("Nodefile", strings.NewReader(text), config.Env{Hostname: "a"})
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

var swarm = holders{tcp(7946): "Swarm", udp(7946): "Swarm", udp(4789): "Swarm"}

func TestChoosePorts(t *testing.T) {
	for name, tt := range map[string]struct {
		taken    holders
		nodefile string
		want     config.Ports
	}{
		"clean host":        {},
		"Swarm":             {taken: swarm, want: config.Ports{Gossip: 7956, Tunnel: 4799}},
		"next one taken":    {taken: holders{udp(7947): "a", tcp(7957): "b"}, want: config.Ports{Sync: 7967}},
		"TCP is no tunnel":  {taken: holders{tcp(4789): "a"}},
		"operator's choice": {taken: swarm, nodefile: "cluster {\n gossip_port 9000\n}", want: config.Ports{Tunnel: 4799}},
		"without tokens":    {taken: swarm, nodefile: "cluster {\n join 192.0.2.1\n}"},
	} {
		if got, _ := tt.taken.choose(nodefile(t, tt.nodefile)); got != tt.want {
			t.Errorf("%s: %+v, want %+v", name, got, tt.want)
		}
	}
}

func TestCheckPorts(t *testing.T) {
	const moved = "cluster {\n gossip_port 7956\n}\n"
	for text, want := range map[string][]string{
		"":    {"7946/tcp", "4789/udp"},
		moved: {"4789/udp"},
		moved + "network a 10.1.0.0/16 {\n port 4799\n}":      nil,
		moved + "network a 10.1.0.0/16 {\n overlay routes\n}": nil,
	} {
		var got []string
		if err := swarm.check(needs(nodefile(t, text))); err != nil {
			for line := range strings.Lines(err.Error()) {
				if rest, ok := strings.CutPrefix(line, "Swarm has port "); ok {
					port, _, _ := strings.Cut(rest, ",")
					got = append(got, port)
				}
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s\n(-want +got):\n%s", text, diff)
		}
	}
}
