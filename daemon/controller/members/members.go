// Package members compares this node with the others: the records that each lacks, the
// tombstones that can be collected, and the cluster secrets that the nodes have.
package members

import (
	"context"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/gossip"
	"nodenet/gossip/rotation"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Options of Members.
type Options struct {
	controller.Env
	Gossip       func() Gossip
	TombstoneAge time.Duration // how long the deletion of a shared record is kept at least
}

// Gossip is the part of gossip.Gossip that describes the other nodes.
type Gossip interface {
	Peers() []gossip.Peer
	Extent() state.HLC
	Keeper() *rotation.Keeper
}

// Members are the nodes of the cluster. It is safe for concurrent use.
type Members struct{ Options }

// New returns the nodes of the cluster.
func New(o Options) *Members { return &Members{o} }

// List returns the other nodes as replication sees them, and asks the connected ones
// for the number of records that they lack.
func (m *Members) List(ctx context.Context) ([]api.Peer, error) {
	sn := m.Store.Snapshot()
	gone := sn.Gone()
	out := []api.Peer{}
	at := map[state.NodeID]int{}
	var ask []state.NodeID
	for _, p := range m.Gossip().Peers() {
		d := PeerOf(&p)
		d.Drained = sn.View().NodeByID(p.ID).DrainedSince()
		if gone.Node(p.ID) {
			d.State = "forgotten"
		}
		if p.Connected || p.State == state.Alive {
			ask = append(ask, p.ID)
		}
		at[p.ID] = len(out)
		out = append(out, d)
	}
	var mu sync.Mutex
	m.Each(ctx, ask, func(ctx context.Context, id state.NodeID) {
		lacks, err := m.lacks(ctx, id, sn)
		mu.Lock()
		defer mu.Unlock()
		if d := &out[at[id]]; err == nil {
			d.Lag = &lacks
		} else if d.LastError == "" {
			d.LastError = err.Error()
		}
	})
	return out, nil
}

// PeerOf describes another node from the view of replication.
func PeerOf(p *gossip.Peer) api.Peer {
	out := api.Peer{
		Name: p.Name, ID: string(p.ID), State: p.State.String(), Since: spec.TimeOf(p.Since), Address: p.Addr,
		Connected: p.Connected, RTT: spec.Duration(p.RTT.Round(time.Microsecond)), BytesIn: p.BytesIn,
		BytesOut: p.BytesOut, Version: p.Version, LastError: p.LastError,
		Skew: spec.Duration(p.Skew.Round(time.Microsecond)), Flapping: spec.Duration(p.Hold.Round(time.Second)),
	}
	if !p.LastSync.IsZero() {
		out.LastSync = spec.Duration(max(time.Since(p.LastSync).Round(time.Millisecond), time.Millisecond))
	}
	return out
}
