package provider

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"nodenet/config"
	"nodenet/internal/paths/synprobe"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
	"nodenet/test/harness/fake"
)

var claim = state.ProviderClaim{Prefix: netip.MustParsePrefix("198.51.100.7/32"), Kind: state.ClaimAddress}

// world is a node with its provider, in virtual time.
type world struct {
	*Failover
	t        *testing.T
	env      *fake.Env
	holder   string
	errs     map[verb]error
	calls    map[verb]int
	response synprobe.Result
}

func inWorld(t *testing.T, test func(*world)) {
	bubble.Test(t, func(t *testing.T) {
		w := &world{t: t, env: fake.New(t), holder: "server 2", errs: map[verb]error{}}
		self := w.env.View().Nodes[0].Node
		self.Features, self.Provider = state.Features(), []state.ProviderClaim{claim}
		w.env.Put(state.Put(state.Owner, state.KindNode, "self", self))
		w.env.Config.Provider = &config.Provider{Addresses: []netip.Prefix{claim.Prefix}}
		w.restart()
		test(w)
	})
}

func (w *world) restart() {
	w.Failover = New(Options{Env: w.env.Env, Ready: func(uint64, state.Role) bool { return true }})
	w.run = func(_ context.Context, do verb, _ state.ProviderClaim) (string, error) {
		if w.calls[do]++; do == verbTake && w.errs[do] == nil {
			w.holder = holderSelf
		}
		return w.holder, w.errs[do]
	}
	w.probe = func(context.Context, time.Duration, synprobe.Result, ...synprobe.Target) (synprobe.Result, error) {
		return w.response, nil
	}
}

// peer adds a candidate that holds the address and does not vote.
func (w *world) peer(is state.Liveness) {
	held := claim
	held.Term = 1
	id := w.env.Peer(state.Node{Name: "node2", Advertise: netip.MustParseAddr("192.0.2.99"), Features: state.Features(),
		Provider: []state.ProviderClaim{held}}, w.env.Config)
	w.Store.SetLiveness(map[state.NodeID]state.Live{id: {State: is, Since: time.Now(), Serving: is.Living()}})
}

// expect lets time pass, and checks the calls of that time and the status at its end.
func (w *world) expect(d time.Duration, holders, takes int, status string) {
	w.t.Helper()
	w.calls = map[verb]int{}
	for range d / passEvery {
		var steps sync.WaitGroup
		w.start(w.t.Context(), &steps)
		steps.Wait()
		time.Sleep(passEvery)
	}
	got := fmt.Sprint(w.Status(w.env.View()))
	if w.calls[verbHolder] != holders || w.calls[verbTake] != takes || !strings.Contains(got, status) {
		w.t.Errorf("calls %v, status %s; want %d, %d and %q", w.calls, got, holders, takes, status)
	}
}

func TestOwner(t *testing.T) {
	inWorld(t, func(w *world) {
		w.Ready = func(uint64, state.Role) bool { return false }
		w.expect(time.Minute, 1, 0, "rules are not applied")
		w.restart()
		w.expect(time.Hour, 61, 1, "at node1")
		w.holder = "server 9"
		w.expect(time.Minute, 2, 1, "at node1")
		w.restart()
		w.errs[verbHolder] = errors.New("HTTP 503")
		w.expect(time.Minute, 6, 0, requestFailed.Name)
		if w.Record()[0].Failed {
			w.t.Error("the holder yields because the API is down")
		}
	})
}

func TestStandby(t *testing.T) {
	inWorld(t, func(w *world) {
		w.peer(state.Alive)
		w.expect(2*time.Hour, 2, 0, "at node2")
	})
}

func TestTakeFails(t *testing.T) {
	inWorld(t, func(w *world) {
		w.errs[verbTake] = errors.New("token_readonly")
		w.expect(5*time.Second, 3, 3, "token_readonly")
		if !w.Record()[0].Failed || len(w.Held()) > 0 {
			w.t.Errorf("record %v, held %v", w.Record(), w.Held())
		}
		clear(w.errs)
		w.expect(time.Minute, 2, 1, "at node1")
		if w.Record()[0].Failed || len(w.Held()) == 0 {
			w.t.Errorf("record %v, held %v", w.Record(), w.Held())
		}
	})
}

// TestRateLimit: retries must not keep the limit used up (hetznercloud/hcloud-cloud-controller-manager#308).
func TestRateLimit(t *testing.T) {
	inWorld(t, func(w *world) {
		w.errs[verbHolder] = errRateLimit
		w.expect(time.Hour, 63, 0, "rate limit")
		clear(w.errs)
		w.expect(time.Minute, 2, 1, "at node1")
	})
}

func TestWithoutMajority(t *testing.T) {
	inWorld(t, func(w *world) {
		w.peer(state.Dead)
		w.response = synprobe.Open
		w.expect(time.Minute, 1, 0, "still responds")
		w.response = synprobe.Silent
		w.expect(time.Minute, 2, 1, "at node1")
		w.holder = "server 2"
		w.expect(holdDown, 10, 0, "recently taken")
		w.expect(time.Minute, 2, 1, "at node1")
	})
}

func TestProgram(t *testing.T) {
	t.Setenv("NOMAD_TOKEN", "s3cret")
	env := fake.New(t)
	f := New(Options{Env: env.Env, Dir: env.Dir})
	for script, want := range map[string]string{
		`echo $* $NODENET_KIND $NODENET_NODE $NOMAD_TOKEN`: "holder 198.51.100.7 address node1",
		`echo no such IP; echo s3cret >&2; exit 1`:         "p holder: no such IP",
		`printf 'a\033[2J'`:                                `[2J"`,
		`head -c 1000000 /dev/zero | tr '\0' x`:            "xxx",
		`exit 75`:                                          "rate limit",
		`true`:                                             "printed nothing",
	} {
		env.Config.Provider = &config.Provider{Program: filepath.Join(t.TempDir(), "p")}
		if err := os.WriteFile(env.Config.Provider.Program, []byte("#!/bin/sh\n"+script), 0o700); err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprint(f.runProgram(t.Context(), verbHolder, claim))
		if !strings.Contains(got, want) || strings.Contains(got, "s3cret") || len(got) > 2*maxResponse {
			t.Errorf("%s: got %q, want %q", script, got, want)
		}
	}
}

func TestTakeWithoutEffect(t *testing.T) {
	inWorld(t, func(w *world) {
		w.run = func(_ context.Context, do verb, _ state.ProviderClaim) (string, error) {
			w.calls[do]++
			return w.holder, nil
		}
		w.expect(staleFor, 13, 1, "the provider still reports server 2")
		w.expect(time.Second, 1, 0, "but the holder is server 2")
		if !w.Record()[0].Failed || len(w.Held()) > 0 {
			w.t.Errorf("record %v, held %v", w.Record(), w.Held())
		}
		w.expect(5*time.Second, 4, 2, "but the holder is server 2")
		if !w.Record()[0].Failed {
			w.t.Error("the node is a candidate again")
		}
	})
}

// TestStaleRead: reads show a take late, and then not all of them do.
func TestStaleRead(t *testing.T) {
	inWorld(t, func(w *world) {
		shown := "server 2"
		w.run = func(_ context.Context, do verb, _ state.ProviderClaim) (string, error) {
			w.calls[do]++
			return shown, nil
		}
		w.expect(20*time.Second, 5, 1, "at node1 (unconfirmed")
		if w.Record()[0].Failed || len(w.Held()) == 0 {
			w.t.Errorf("record %v, held %v", w.Record(), w.Held())
		}
		shown = holderSelf
		w.expect(10*time.Second, 1, 0, "at node1")

		shown = "server 9" // it was taken away
		w.expect(51*time.Second, 2, 1, "still reports server 9")
	})
}

// TestStaleSelf: another node has just taken the address, and the provider still names this one.
func TestStaleSelf(t *testing.T) {
	for is, want := range map[state.Liveness]struct {
		holders, takes int
		status         string
	}{state.Alive: {1, 0, "at node2"}, state.Dead: {2, 1, "at node1"}} {
		inWorld(t, func(w *world) {
			w.holder = holderSelf
			w.response = synprobe.Silent
			w.peer(is)
			w.expect(10*time.Second, want.holders, want.takes, want.status)
		})
	}
}

// TestOutageDuringFailover: the election passes on and returns, since all nodes fail. That must not add to the backoff.
func TestOutageDuringFailover(t *testing.T) {
	v := state.NewView(state.View{Self: "a"}, nil, nil)
	p := progress{chosen: 1, refused: true}
	for range maxFailures {
		p.schedule(errors.New("HTTP 503"))
	}
	for _, owner := range []state.NodeID{"b", "a"} {
		p.follow(v, &placement.ProviderRoute{FloatingIP: placement.FloatingIP{Owner: owner}})
	}
	if wait := time.Until(p.due); wait > p.pause {
		t.Errorf("the owner retries in %s, with a backoff of %s", wait, p.pause)
	}
}
