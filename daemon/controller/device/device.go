// Package device adds and removes laptops and phones with a stock WireGuard program.
package device

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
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

// Options of Devices.
type Options struct {
	controller.Env
	Ranges   Ranges
	Session  func(key [32]byte) Session           // of a device of this node; zero: it has none
	Resolver func(namespace string) api.DNSConfig // as a workload gets it
	// AwaitEndpoints waits a moment until this node's record has the endpoints of the running daemon.
	AwaitEndpoints func(context.Context)
}

// Ranges knows which addresses are in use; see package network.
type Ranges interface {
	Free(taken ...netip.Prefix) netip.Prefix
	Overlap(*state.Snapshot, netip.Prefix) string
}

// Session is what a node's WireGuard has seen of a device.
type Session struct {
	From      netip.AddrPort `cbor:"1,keyasint,omitzero"`
	Handshake int64          `cbor:"2,keyasint,omitempty"` // Unix seconds
	Sent      uint64         `cbor:"3,keyasint,omitempty"`
	Received  uint64         `cbor:"4,keyasint,omitempty"`
}

// Devices are the devices of the cluster. It is safe for concurrent use.
type Devices struct{ Options }

// New returns the devices of the cluster.
func New(o Options) *Devices { return &Devices{o} }

const (
	methodApply    = "device.apply"    // []state.Record → api.Empty, once they are in effect
	methodSessions = "device.sessions" // api.Empty → the Session of each device of the node, by name

	applyWithin = 20 * time.Second
	listWithin  = 3 * time.Second
)

// Handlers are the questions of other nodes about devices.
func (ds *Devices) Handlers() map[string]controller.Handler {
	return map[string]controller.Handler{
		methodApply: controller.Handle(func(ctx context.Context, _ state.NodeID, recs []state.Record) (api.Empty, error) {
			if slices.ContainsFunc(recs, func(r state.Record) bool {
				return r.ID != state.DeviceID(r.ID.Key) && r.ID != state.DeviceRangeID
			}) {
				return api.Empty{}, errors.New("not a record of a device")
			}
			if _, err := ds.Store.Merge(recs, true); err != nil {
				return api.Empty{}, err
			}
			return api.Empty{}, ds.applied(ctx)
		}),
		methodSessions: controller.Handle(func(context.Context, state.NodeID, api.Empty) (map[string]Session, error) {
			return ds.sessions(), nil
		}),
	}
}

// applied waits until this node's kernel holds the newest state.
func (ds *Devices) applied(ctx context.Context) error {
	if !ds.Settled(ctx, ds.Store.Snapshot().View().Rev, applyWithin/2) {
		return errors.New("its kernel does not have the change yet, see `nodectl status` there")
	}
	return nil
}

// apply returns once a device's node has the device's record, or its tombstone, in effect.
func (ds *Devices) apply(ctx context.Context, node state.NodeID, name string) error {
	sn := ds.Store.Snapshot()
	switch {
	case node == ds.Self:
		return ds.applied(ctx)
	case sn.View().NodeByID(node) == nil:
		return nil
	}
	var recs []state.Record
	for _, id := range []state.ID{state.DeviceRangeID, state.DeviceID(name)} {
		if r, ok := sn.Get(id); ok {
			recs = append(recs, r)
		}
	}
	_, err := controller.Ask[api.Empty](ctx, ds.Peers, node, methodApply, applyWithin, recs)
	return err
}

// Remove cuts a device off. It fails if the device's node does not confirm that, although the record is gone.
func (ds *Devices) Remove(ctx context.Context, name string) error {
	var node state.NodeID
	err := ds.Change(ctx, ds.Store, func(sn *state.Snapshot) ([]state.Op, error) {
		if !sn.Has(state.DeviceID(name)) {
			var names []string
			for _, d := range sn.View().Devices {
				names = append(names, d.Name)
			}
			if near := word.Nearest(name, names); near != "" {
				return nil, api.Errorf(api.CodeNotFound, "no device %s: did you mean %s?", name, near)
			}
			return nil, api.Errorf(api.CodeNotFound, "no device %s: `nodectl device ls` lists them", name)
		}
		if d, ok := state.Lookup[state.Device](sn, state.DeviceID(name)); ok {
			node = d.Node
		}
		return []state.Op{state.Del(state.Cluster, state.KindDevice, name)}, nil
	})
	if err != nil {
		return err
	}
	ds.Log.Info("device removed", "device", name)
	if err := ds.apply(ctx, node, name); err != nil {
		return api.Errorf(api.CodeNotReady, "device %s is removed, but its node %s has not confirmed that (%v): the device "+
			"may reach workloads until the daemon there runs and has a connected peer", name,
			ds.Store.Snapshot().View().NodeName(node), err)
	}
	return nil
}

// sessions returns those of this node's devices.
func (ds *Devices) sessions() map[string]Session {
	out := map[string]Session{}
	for _, d := range ds.Store.Snapshot().View().Devices {
		if d.Node == ds.Self && d.Problem == "" {
			out[d.Name] = ds.Session([32]byte(d.PublicKey))
		}
	}
	return out
}

// List returns all devices by name, with what their nodes have seen of them.
func (ds *Devices) List(ctx context.Context) ([]api.Device, error) {
	sn := ds.Store.Snapshot()
	v, others := sn.View(), map[state.NodeID]bool{}
	for _, d := range v.Devices {
		if d.Node != ds.Self && d.Problem == "" {
			others[d.Node] = true
		}
	}
	var mu sync.Mutex
	seen := map[state.NodeID]map[string]Session{ds.Self: ds.sessions()}
	ds.Each(ctx, slices.Collect(maps.Keys(others)), func(ctx context.Context, id state.NodeID) {
		if of, err := controller.Ask[map[string]Session](ctx, ds.Peers, id, methodSessions, listWithin,
			api.Empty{}); err == nil {
			mu.Lock()
			defer mu.Unlock()
			seen[id] = of
		}
	})
	out := []api.Device{}
	for i := range v.Devices {
		d := describe(sn, &v.Devices[i])
		of, answered := seen[v.Devices[i].Node]
		if !answered && d.Problem == "" {
			d.Problem = "its node does not respond: see `nodectl peers`"
		}
		s := of[d.Name]
		d.From, d.Handshake, d.Sent, d.Received = s.From, spec.Time(s.Handshake), s.Sent, s.Received
		out = append(out, d)
	}
	return out, nil
}

// describe returns what the records say of a device.
func describe(sn *state.Snapshot, d *state.DeviceView) api.Device {
	out := api.Device{Name: d.Name, Namespace: d.Namespace, Node: sn.View().NodeName(d.Node), Addr: d.Addr,
		PublicKey: base64.StdEncoding.EncodeToString(d.PublicKey), Networks: append([]string{}, d.Networks...),
		DeviceGrants: d.Grants,
		Labels:       maps.Clone(d.Labels), Created: d.Created, Problem: d.Problem}
	if d.Problem == "" {
		if err := serves(sn, sn.View().NodeByID(d.Node), d.Networks); err != nil {
			out.Problem = err.Error()
		}
		out.Problem = cmp.Or(out.Problem, grantProblem(sn.View(), d))
	}
	return out
}

// serves returns why a device with some networks cannot use a node, or nil.
func serves(sn *state.Snapshot, node *state.NodeView, networks []string) error {
	switch w := node.WireGuard; {
	case w == nil || len(w.Endpoints()) == 0:
		return fmt.Errorf("node %s has not set up WireGuard: see `nodectl status` there", node.Name)
	case w.Hidden():
		return fmt.Errorf("node %s is behind NAT: forward its port %d for TCP and UDP, and name the router's address "+
			"with `endpoint` in its Nodefile", node.Name, node.SyncPort)
	}
	for _, name := range networks {
		id := state.ID{Class: state.Owner, Kind: state.KindNetwork, Owner: node.ID, Key: name}
		n, ok := state.Lookup[spec.Network](sn, id)
		if !ok {
			return fmt.Errorf("node %s has no network %s: `nodectl network ls` lists them", node.Name, name)
		}
		if why := state.ClosedToDevices(n); why != "" {
			return fmt.Errorf("no device can reach network %s, because %s: name another one", name, why)
		}
	}
	return nil
}
