package drain

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/paths/neighbor"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/lb/announce"
	"nodenet/spec"
	"nodenet/spec/word"
)

// method is the RPC by which a node asks another what it still has to do with a third.
const method = "node.drain"

const (
	applyWait = time.Second
	// calmTime must pass after a node's rules or announcements changed. Counts of connections may be half as old, and
	// neighbours take a moment to learn where an address is.
	calmTime = time.Second
	// mostNamed bounds each list of an answer. The rest is named once these are done.
	mostNamed = 1000
)

type question struct {
	Node  state.NodeID `cbor:"1,keyasint"`
	Since spec.Time    `cbor:"2,keyasint,omitempty"` // of its drain, as the asker has it; zero: it is not drained
	Ended bool         `cbor:"3,keyasint,omitempty"` // its deadline is over
}

type answer struct {
	Behind  bool           `cbor:"1,keyasint,omitempty"` // the change is not in effect here, or only since a moment
	Conns   map[string]int `cbor:"2,keyasint,omitempty"` // by the name of the backend or address
	Taking  []netip.Addr   `cbor:"3,keyasint,omitempty"` // this node is chosen, and does not announce them yet
	Relayed bool           `cbor:"4,keyasint,omitempty"` // this node needs it as a relay
	NoSpare bool           `cbor:"5,keyasint,omitempty"` // and has no other
	// Unawaited counts the connections through the drained node that only the operator can stop.
	Unawaited map[string]int `cbor:"6,keyasint,omitempty"`
}

// calm is since when a node's drain, or its end, is in effect here.
type calm struct {
	of    question
	since time.Time
}

// Handlers are the questions of other nodes about drains.
func (d *Drains) Handlers() map[string]controller.Handler {
	return map[string]controller.Handler{method: controller.Handle(d.answer),
		methodClosed: controller.Handle(d.closed)}
}

func (d *Drains) answer(ctx context.Context, _ state.NodeID, q question) (a answer, err error) {
	v := d.Store.Snapshot().View()
	n := v.NodeByID(q.Node)
	if n == nil || n.DrainedSince() != q.Since || q.Ended != n.DrainEnded() || !d.Settled(ctx, v.Rev, applyWait) {
		return answer{Behind: true}, nil
	}
	a.Taking = d.taking(v, n)
	a.Behind = !d.isCalm(q, len(a.Taking) > 0 || n.Self && q.Ended && !d.wasReset(n))
	if !n.Drained() || !n.State.Living() {
		return a, nil
	}
	needs, spare := d.Relies(n.ID)
	a.Relayed, a.NoSpare = needs, needs && !spare
	a.Conns, err = d.conns(v, n)
	if err == nil && n.Self {
		err = d.countInbound(inboundOf(v, n), &a)
	}
	return a, err
}

// isCalm reports whether nothing about a drain has changed here for calmTime.
func (d *Drains) isCalm(q question, changes bool) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	c, known := d.calms[q.Node]
	if !known || changes || c.of != q {
		c = calm{q, time.Now()}
		d.calms[q.Node] = c
	}
	return time.Since(c.since) >= calmTime
}

// taking returns the floating IPs and provider routes in a node's plan that this one is elected for, and does not hold
// yet. A route is given by its first address. An address that a host outside the cluster has is not waited for.
func (d *Drains) taking(v *state.View, n *state.NodeView) (list []netip.Addr) {
	now := d.Announced()
	for _, a := range placement.Attracted(v, n) {
		if a.Method == placement.ByBGP || !slices.Contains(a.Nodes, d.Self) || len(list) == mostNamed {
			continue
		}
		if !slices.ContainsFunc(now, func(s announce.AddressStatus) bool {
			return s.Addr == a.Prefix.Addr() && (s.Announced() || s.Conflict != neighbor.MAC{})
		}) {
			list = append(list, a.Prefix.Addr())
		}
	}
	return list
}

// conns counts this host's connections to the draining backends of a drained node.
func (d *Drains) conns(v *state.View, n *state.NodeView) (map[string]int, error) {
	out := map[string]int{}
	note := func(name string, count int) {
		if count > 0 && len(out) < mostNamed {
			out[name] = count
		}
	}
	leaves := func(b state.BackendOf) bool { return b.OnDrained == n.ID && b.Draining }
	for s := range v.Services() {
		if !slices.ContainsFunc(s.Backends, leaves) {
			continue
		}
		count, err := d.Conns.ConnsHere(v, s.Key())
		if err != nil {
			return nil, err
		}
		for _, b := range s.Backends {
			if leaves(b) {
				note(backendName(v, s, &b), count[b.Key])
			}
		}
	}
	return out, nil
}

// countInbound adds the connections that entered the cluster through this node, which is drained.
func (d *Drains) countInbound(in *inbound, a *answer) error {
	a.Unawaited = map[string]int{}
	return d.Conns.EachTCP(func(client netip.Addr, dst, backend netip.AddrPort) {
		name, f := in.classify(client, dst, backend)
		counts := a.Conns
		if f == direct || in.node.DrainEnded() {
			counts = a.Unawaited
		}
		if f != stays && (len(counts) < mostNamed || counts[name] > 0) {
			counts[name]++
		}
	})
}

// duties words what the answers of all nodes have together.
func duties(answers map[string]answer) (waiting, kept []api.Duty) {
	conns := map[string]int{}
	var behind, relayed, stranded []string
	for node, a := range answers {
		for name, count := range a.Conns {
			conns[name] += count
		}
		for _, addr := range a.Taking {
			waiting = append(waiting, api.Duty{Kind: "address", Name: addr.String(), Detail: "moves to " + node})
		}
		if a.Behind && len(a.Taking) == 0 {
			behind = append(behind, node)
		}
		if a.NoSpare {
			stranded = append(stranded, node)
		} else if a.Relayed {
			relayed = append(relayed, node)
		}
	}
	for name, count := range conns {
		kind := "backend"
		if _, err := word.PrefixOrAddr(name); err == nil {
			kind = "address"
		}
		waiting = append(waiting, api.Duty{Kind: kind, Name: name, Detail: word.Count(count, "connection") + " left"})
	}
	add := func(list []api.Duty, kind, before string, nodes []string, detail string) []api.Duty {
		if slices.Sort(nodes); len(nodes) > 0 {
			list = append(list, api.Duty{Kind: kind, Name: before + word.List(nodes, 3), Detail: detail})
		}
		return list
	}
	waiting = add(waiting, "node", "", behind, "the change is being applied")
	waiting = add(waiting, "relay", "for ", relayed, "another one is being connected")
	return waiting, add(nil, "relay", "for ", stranded, "no other node can be reached from outside")
}
