package health

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/internal/controller"
	"nodenet/internal/paths/synprobe"
	"nodenet/internal/state"
)

// A container's port is tried often at first, when most programs open theirs, and then once a second.
const (
	tryFirst = 25 * time.Millisecond
	tryMost  = time.Second
)

// awaited is a port of a container on this node that has accepted no connection yet.
type awaited struct {
	endpoint string
	addr     netip.AddrPort
}

// RunNewBackends probes the ports that services wait for, until each is open; see state.Container.Unproven. No health
// check asks for this, so the probe is half-open and the program sees no connection.
func (hc *Health) RunNewBackends(ctx context.Context) error {
	var tries sync.WaitGroup
	defer tries.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	running := map[awaited]*try{}
	return hc.Keep(ctx, controller.Task{
		Name: "ports of new backends",
		Only: func(r *state.Record) bool {
			return r.ID.Kind == state.KindService || r.ID.Kind == state.KindEndpoint && r.ID.Owner == hc.Self
		},
		Do: func(context.Context) error {
			want := awaitedPorts(hc.Store.Snapshot())
			for port, t := range running {
				if !want[port] || t.ctx.Err() != nil {
					t.stop()
					delete(running, port)
				}
			}
			for port := range want {
				if running[port] == nil {
					t := new(try)
					t.ctx, t.stop = context.WithCancel(ctx)
					running[port] = t
					tries.Go(func() { hc.Part.Do(func() { hc.await(t.ctx, port); t.stop() }) })
				}
			}
			return nil
		},
	})
}

// try is the goroutine for one port. Its context ends with it.
type try struct {
	ctx  context.Context
	stop context.CancelFunc
}

func awaitedPorts(sn *state.Snapshot) map[awaited]bool {
	v, ports := sn.View(), map[awaited]bool{}
	for _, e := range sn.OwnEndpoints(state.OfContainers) {
		if !e.Unproven() || e.Why != "" {
			continue
		}
		for s := range v.ServicesOf(e) {
			b := v.BackendAt(s.Key() + "/" + state.EndpointKey(e.Owner, e.ID))
			if b == nil {
				continue
			}
			for _, i := range s.Awaited(b, e.Endpoint) {
				ports[awaited{e.ID, netip.AddrPortFrom(b.Addr, b.Targets[i])}] = true
			}
		}
	}
	return ports
}

// await returns when the port is open and its endpoint says so, or with ctx.
func (hc *Health) await(ctx context.Context, port awaited) {
	for wait := tryFirst; ; wait = min(wait+wait/4, tryMost) {
		got, _ := synprobe.Probe(ctx, tryMost, synprobe.Refused, synprobe.Target{To: port.addr}) // repeated after an error
		if got == synprobe.Open && hc.Ensure(ctx, func(sn *state.Snapshot) []state.Op { return hc.accepted(sn, port) }) == nil {
			return
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return
		}
	}
}

func (hc *Health) accepted(sn *state.Snapshot, port awaited) []state.Op {
	id := state.ID{Class: state.Owner, Kind: state.KindEndpoint, Owner: hc.Self, Key: port.endpoint}
	was, ok := state.Lookup[state.Endpoint](sn, id)
	if !ok || !was.Unproven() || slices.Contains(was.Container.Accepted, port.addr.Port()) {
		return nil
	}
	e, c := *was, *was.Container
	c.Accepted = slices.Sorted(slices.Values(append(slices.Clone(c.Accepted), port.addr.Port())))
	e.Container = &c
	return []state.Op{state.Put(state.Owner, state.KindEndpoint, e.ID, e)}
}
