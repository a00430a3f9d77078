package drain

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// askTimeout bounds the question to one node.
const askTimeout = 5 * time.Second

// Show tells how far a drain, or its end, has come.
func (d *Drains) Show(ctx context.Context, q url.Values) (*api.NodeDrain, error) {
	sn := d.Store.Snapshot()
	v := sn.View()
	n, err := find(v, q.Get("node"))
	if err != nil {
		return nil, err
	}
	out := &api.NodeDrain{Node: n.Name, ID: string(n.ID), State: n.State.String(), Drained: n.DrainedSince()}
	answers, silent := d.askAll(ctx, v, question{n.ID, out.Drained, n.DrainEnded()})
	out.Waiting, out.Kept = duties(answers)
	out.Waiting = append(out.Waiting, silent...)
	if n.Drained() {
		out.Until = n.Drain.Until
		in := inboundOf(v, n)
		out.By, out.Kept = v.NodeName(n.Drain.By), append(out.Kept, kept(sn, n, in)...)
		in.advise(out, answers[v.NodeName(n.ID)].Unawaited)
	} else {
		out.Waiting = append(out.Waiting, notBack(sn, n)...)
	}
	out.Waiting, out.Kept, out.Manual = sorted(out.Waiting), sorted(out.Kept), sorted(out.Manual)
	out.Done = len(out.Waiting) == 0
	return out, ctx.Err()
}

func sorted(list []api.Duty) []api.Duty {
	slices.SortFunc(list, func(a, b api.Duty) int { return strings.Compare(a.String(), b.String()) })
	return slices.Compact(list) // a backend may have two addresses
}

// askAll asks the live nodes. The answers are by the names of the nodes.
func (d *Drains) askAll(ctx context.Context, v *state.View, q question) (answers map[string]answer, silent []api.Duty) {
	var ids []state.NodeID
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if n.Self || n.State.Living() && !n.Refused() {
			ids = append(ids, n.ID)
		}
	}
	var mu sync.Mutex
	answers = map[string]answer{}
	d.Each(ctx, ids, func(ctx context.Context, id state.NodeID) {
		var a answer
		var err error
		if id == d.Self {
			a, err = d.answer(ctx, id, q)
		} else {
			a, err = controller.Ask[answer](ctx, d.Peers, id, method, askTimeout, q)
		}
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			silent = append(silent, api.Duty{Kind: "node", Name: v.NodeName(id), Detail: "no response: " + err.Error()})
			return
		}
		answers[v.NodeName(id)] = a
	})
	return answers, silent
}

// kept returns the duties of a drained node that no other can take. One that is down has none, unless only its daemon
// is, or this node is the one that is cut off.
func kept(sn *state.Snapshot, n *state.NodeView, in *inbound) (list []api.Duty) {
	v := sn.View()
	if !n.State.Living() && !sn.Live()[n.ID].LastResort {
		reached := len(v.Ranked("", (*state.NodeView).Responds))
		if placement.SideOf(reached, len(v.Nodes)) == placement.Minority {
			return []api.Duty{{Kind: "node", Name: n.Name,
				Detail: fmt.Sprintf("it may be in use, since this node reaches only %d of %d nodes", reached, len(v.Nodes))}}
		}
		return nil
	}
	for s := range v.Services() {
		for i := range s.Backends {
			if b := &s.Backends[i]; b.OnDrained == n.ID && b.Ready {
				list = append(list, api.Duty{Kind: "backend", Name: backendName(v, s, b), Detail: whyKept(v, s, n)})
			}
		}
	}
	list = append(list, in.kept()...)
	for _, x := range v.Devices {
		if x.Node == n.ID && x.Problem == "" {
			list = append(list, api.Duty{Kind: "device", Name: x.Name, Detail: "its configuration names this node"})
		}
	}
	return list
}

// whyKept says why a drained node's backend stays in use, and which drained nodes would be used again without it.
func whyKept(v *state.View, s *state.ServiceView, n *state.NodeView) string {
	var others []string
	for i := range s.Backends {
		if b := &s.Backends[i]; b.OnDrained != "" && b.OnDrained != n.ID &&
			(b.Draining || v.NodeByID(b.OnDrained).DrainEnded()) {
			others = append(others, v.NodeName(b.OnDrained))
		}
	}
	why := "no ready backend on another node can take its place"
	if slices.Sort(others); len(others) > 0 {
		why += "; if it stops, connections go back to the drained " + word.List(slices.Compact(others), 3)
	}
	return why
}

// notBack returns what keeps a node that is not drained from doing its share. Backends that an operator has drained do
// not count, nor those of a flapping node, which are used as soon as they are needed.
func notBack(sn *state.Snapshot, n *state.NodeView) (list []api.Duty) {
	if !n.Available() {
		return []api.Duty{{Kind: "node", Name: n.Name, Detail: "it is " + n.State.String()}}
	}
	v := sn.View()
	for s := range v.Services() {
		for i := range s.Backends {
			b := &s.Backends[i]
			if b.Node != n.ID || b.Ready || b.Draining || n.Flapping() && !b.Failed {
				continue
			}
			id := state.ID{Class: state.Cluster, Kind: state.KindAdmin, Key: s.Key() + "/" + b.Key}
			if a, ok := state.Lookup[state.Admin](sn, id); !ok || !a.Drain {
				list = append(list, api.Duty{Kind: "backend", Name: backendName(v, s, b), Detail: "not ready: " + b.Why})
			}
		}
	}
	return list
}

// backendName is "web-1 of web.apps".
func backendName(v *state.View, s *state.ServiceView, b *state.BackendOf) string {
	name := b.Key
	if e := v.Endpoint(b.Node, b.Endpoint); e != nil {
		name = cmp.Or(e.Name, e.ID)
	}
	return name + " of " + s.FullName()
}
