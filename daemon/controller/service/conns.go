package service

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// methodConns is the RPC by which a node asks another for its connections
// through a service. Destinations are translated where the client or its
// packet enters the cluster, so that every node tracks a part of them.
const methodConns = "service.conns"

// connsTimeout bounds the question to one node.
const connsTimeout = 2 * time.Second

// connsFresh is how long one listing of the kernel's table is good for: a
// table may have a million entries, and several may watch a drain.
const connsFresh = 500 * time.Millisecond

type connsAsk struct {
	Service string `cbor:"1,keyasint"` // key
}

// connsAnswer has the counts by the backend's key.
type connsAnswer struct {
	Count map[string]int `cbor:"1,keyasint,omitempty"`
}

// flowTable lists the tracked connections of this host. The zero value is
// ready; it is safe for concurrent use.
type flowTable struct {
	mu    sync.Mutex
	at    time.Time
	flows iter.Seq[Flow]
}

// Flow is a connection whose destination was translated.
type Flow struct {
	Proto  uint8
	Client netip.Addr
	Dest   netip.AddrPort // as the client has it
	Target netip.AddrPort // where it leads
}

func (t *flowTable) list(read func() (iter.Seq[Flow], error)) (iter.Seq[Flow], error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.at) < connsFresh {
		return t.flows, nil
	}
	flows, err := read()
	if err == nil {
		t.at, t.flows = time.Now(), flows
	}
	return flows, err
}

// ConnsHere counts this host's connections through a service and its web requests, by backend.
func (ss *Services) ConnsHere(v *state.View, key string) (map[string]int, error) {
	s := v.Service(key)
	if s == nil {
		return nil, fmt.Errorf("no service %s here yet", key)
	}
	flows, err := ss.flows.list(ss.Flows)
	if err != nil {
		return nil, err
	}
	count := countFlows(withArrivals(v.NodeByID(v.Self), s), flows)
	if ss.Requests != nil {
		requests, err := ss.Requests(key)
		if err != nil {
			return nil, err
		}
		for at, n := range requests {
			if i := slices.IndexFunc(s.Backends, func(b state.BackendOf) bool { return b.IsAt(at) }); i >= 0 {
				count[s.Backends[i].Key] += n
			}
		}
	}
	return count, nil
}

// EachTCP lists the TCP connections that this host has translated.
func (ss *Services) EachTCP(yield func(client netip.Addr, dst, backend netip.AddrPort)) error {
	flows, err := ss.flows.list(ss.Flows)
	if err != nil {
		return err
	}
	for f := range flows {
		if f.Proto == word.ProtocolNumber("tcp") {
			yield(f.Client, f.Dest, f.Target)
		}
	}
	return nil
}

// countFlows counts the flows that a service had translated, by backend.
func countFlows(s *state.ServiceView, flows iter.Seq[Flow]) map[string]int {
	count := map[string]int{}
	for f := range flows {
		for i := range s.Ports {
			p := &s.Ports[i]
			shift, ok := serves(s, p, f)
			if !ok {
				continue
			}
			for j := range s.Backends {
				b := &s.Backends[j]
				its := b.IsAt(f.Target.Addr()) || hasPlace(b.Others, f.Target.Addr())
				if its && b.Targets[i] != 0 && b.Targets[i]+shift == f.Target.Port() {
					count[b.Key]++
					break
				}
			}
		}
	}
	return count
}

// serves reports whether a flow went to a port of a service, and how far into
// a range.
func serves(s *state.ServiceView, p *spec.ServicePort, f Flow) (shift uint16, ok bool) {
	if f.Proto != word.ProtocolNumber(p.Protocol) {
		return 0, false
	}
	d := f.Dest
	if p.NodePort != 0 && d.Port() == p.NodePort && !s.IsVIP(d.Addr()) {
		return 0, true
	}
	if d.Port() < p.Port || d.Port() > cmp.Or(p.Last, p.Port) {
		return 0, false
	}
	return d.Port() - p.Port, s.IsVIP(d.Addr()) || slices.Contains(s.Addresses, d.Addr()) || hasPlace(s.Shadows, d.Addr())
}

func hasPlace(list []state.Place, a netip.Addr) bool {
	return slices.ContainsFunc(list, func(p state.Place) bool { return p.Addr == a })
}

// Handlers are the questions of other nodes about services.
func (ss *Services) Handlers() map[string]controller.Handler {
	return map[string]controller.Handler{
		methodConns: controller.Handle(func(_ context.Context, _ state.NodeID, q connsAsk) (a connsAnswer, err error) {
			a.Count, err = ss.ConnsHere(ss.Store.Snapshot().View(), q.Service)
			return a, err
		}),
	}
}

// countConns asks every node that can be reached for its connections through
// a service and adds them up. Where no node could count, Conns stays nil.
func (ss *Services) countConns(ctx context.Context, v *state.View, s *state.ServiceView, out *api.Service) {
	var ask []state.NodeID
	for _, nv := range v.Nodes {
		if nv.Self || nv.State.Living() {
			ask = append(ask, nv.ID)
		}
	}
	var mu sync.Mutex
	total := map[string]int{}
	var from []string
	ss.Each(ctx, ask, func(ctx context.Context, id state.NodeID) {
		var count map[string]int
		var err error
		if id == ss.Self {
			count, err = ss.ConnsHere(v, s.Key())
		} else {
			var a connsAnswer
			a, err = controller.Ask[connsAnswer](ctx, ss.Peers, id, methodConns, connsTimeout, connsAsk{s.Key()})
			count = a.Count
		}
		if err != nil {
			ss.Log.Debug("connections not counted", "node", v.NodeName(id), "err", err)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		from = append(from, v.NodeName(id))
		for key, c := range count {
			total[key] += c
		}
	})
	if len(from) == 0 {
		return
	}
	slices.Sort(from)
	for i := range out.Backends {
		c := total[s.Backends[i].Key]
		out.Backends[i].Conns, out.Backends[i].ConnsFrom = &c, from
	}
}
