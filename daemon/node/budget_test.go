package node

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
	"nodenet/test/repo/budget"
)

// A peer's change is handed to all components without a look at the other nodes' records.
func TestPeersChangeBudget(t *testing.T) {
	const nodes = 1000
	n := newTestNode(t)
	at := func(a, b byte, i int) netip.Addr { return netip.AddrFrom4([4]byte{a, b, byte(i >> 8), byte(i)}) }
	endpoint := func(i int) state.Op {
		e := state.Endpoint{ID: fmt.Sprint("x", i, "/eth0"), Network: "pods", Namespace: "default", Ready: true,
			Labels: map[string]string{"app": fmt.Sprint("x", i%nodes)}, Addrs: []netip.Addr{at(10, 244, 5000+i)}}
		return state.Put(state.Owner, state.KindEndpoint, e.ID, e)
	}
	var peer *state.Store
	send := func(ops ...state.Op) {
		_, err := peer.Write(t.Context(), func(*state.Snapshot) ([]state.Op, error) { return ops, nil })
		if err == nil {
			_, err = n.Store.MergeDelta(peer.Snapshot().Delta(peer.Self(), n.Store.Snapshot().Head(peer.Self()).Mark, 0))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for i := range nodes {
		name := fmt.Sprint("x", i)
		var err error
		peer, err = state.NewStore(state.Options{Self: state.NodeIDFromKey(fmt.Appendf(nil, "%32d", i)), Epoch: 1})
		if err != nil {
			t.Fatal(err)
		}
		store := peer
		t.Cleanup(func() { _ = store.Close() })
		s := spec.Service{Namespace: "default", Name: name, Selector: map[string]string{"app": name}, VIP: at(10, 96, 100+i),
			Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}
		record := state.Node{Name: name, Advertise: at(172, 20, 1+i), Features: state.Features()}
		send(state.Put(state.Owner, state.KindNode, "self", record), state.Put(state.Owner, state.KindService, s.Key(), s), endpoint(i))
	}
	follow := func() {
		sn := n.Store.Snapshot()
		n.sync.apply(sn)
		ipam.NeedsDeputy(sn, n.Self, n.RingID())
		sn.Lacking(state.Features()[0])
		placement.ExternalAddrs(sn.View())
	}
	follow()
	if v := n.Store.Snapshot().View(); len(v.Nodes) != nodes+1 || v.NumServices() != nodes {
		t.Fatalf("%d nodes and %d services, want %d peers with one each", len(v.Nodes), v.NumServices(), nodes)
	}
	block := state.Block{Network: "pods", Prefix: netip.MustParsePrefix("10.244.200.0/24")}
	for _, op := range []state.Op{endpoint(nodes), state.Put(state.Owner, state.KindBlock, "pods/"+block.Prefix.String(), block)} {
		before := state.Visited()
		send(op)
		follow()
		t.Log(op.Kind)
		budget.Check(t, "records visited for a peer's change", int(state.Visited()-before))
	}
}

// onHost are the parts that need sockets or interfaces of the host. Package gossip has a budget of its own.
var onHost = []string{"gossip", "encryption", "paths", "pass on", "announce", "ingress", "dhcp6", "moves", "host",
	"sync", "docker", "podman", "nomad"}

func TestIdleBudget(t *testing.T) {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP) // the first call starts a goroutine of the runtime, which must be outside the bubble
	signal.Stop(hangups)
	bubble.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		for _, p := range n.parts.list {
			if p.run == nil || slices.Contains(onHost, p.name) {
				continue
			}
			running.Go(func() {
				if err := n.parts.run(ctx, p); err != nil && ctx.Err() == nil {
					t.Errorf("%s: %v", p.name, err)
				}
			})
		}
		process, goroutines := budget.Wakeups(time.Minute)
		for _, p := range n.parts.list {
			if text := n.parts.of(p.name).Trouble(); text != "" {
				t.Errorf("%s: %s", p.name, text)
			}
		}
		cancel()
		running.Wait()
		budget.Check(t, "wake-ups of an idle daemon", process)
		budget.Check(t, "wake-ups of its goroutines", goroutines)
	})
}
