package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
)

// RunVIPs gives services that name no address or node port what they need, and
// removes records of services and backends that are gone.
func (ss *Services) RunVIPs(ctx context.Context) error {
	var swept time.Time
	return ss.Keep(ctx, controller.Task{Name: "addresses of services", Every: 10 * time.Second,
		Do: func(ctx context.Context) error {
			if time.Since(swept) < 5*time.Second { // orphans rest for minutes, and finding them reads all services
				return ss.assignVIPs(ctx)
			}
			swept = time.Now()
			sn := ss.Store.Snapshot()
			return errors.Join(ss.assignVIPs(ctx), ss.writeUnchanged(ctx, sn, ss.orphanOps(sn, time.Now(), ss.IsSynced())))
		}})
}

// assignVIPs allocates for services that have no address or node port yet. One
// node does it for each, among those that declare it: nodes with the same
// Nodefile must not compete.
func (ss *Services) assignVIPs(ctx context.Context) error {
	sn := ss.Store.Snapshot()
	v := sn.View()
	v4, v6 := sn.ServiceRanges()
	var waiting []*state.ServiceView
	delayed, now := map[string]time.Time{}, ss.Now()
	for _, s := range ss.unassigned.follow(v, func(s *state.ServiceView) bool { return needsVIP(s, v4, v6) }) {
		if delay := allocationDelay(sn, s.Key()); delay > 0 {
			delayed[s.Key()] = cmp.Or(ss.delayed[s.Key()], now)
			if now.Sub(delayed[s.Key()]) < delay {
				continue
			}
		}
		if placement.Chosen(v, s.Key(), mayAssign(sn, s)) == ss.Self {
			waiting = append(waiting, s)
		}
	}
	ss.delayed = delayed
	var errs []error
	for len(waiting) > 0 {
		done, err := ss.assignSome(ctx, waiting[:min(len(waiting), vipsPerWrite)])
		if err != nil {
			done, errs = 1, append(errs, fmt.Errorf("service %s: %w", waiting[0].FullName(), err))
		}
		waiting = waiting[done:]
	}
	return errors.Join(errs...)
}

// unassigned are the services that wait for an address or a node port.
type unassigned struct {
	view *state.View
	keys map[string]bool
}

// follow returns them for a newer view, sorted by key.
func (u *unassigned) follow(v *state.View, waits func(*state.ServiceView) bool) (list []*state.ServiceView) {
	c := v.Since(u.view)
	// This node's record has the service ranges.
	if c.All || slices.ContainsFunc(c.Members, func(n state.Change[state.NodeView]) bool { return n.New != nil && n.New.Self }) &&
		c.InNodes(state.NodeRest) {
		u.keys = map[string]bool{}
		for s := range v.Services() {
			u.keys[s.Key()] = true
		}
	}
	for _, s := range c.Services {
		u.keys[cmp.Or(s.New, s.Old).Key()] = true
	}
	keys := slices.Sorted(maps.Keys(u.keys))
	u.view, u.keys = v, map[string]bool{}
	for _, key := range keys {
		if s := v.Service(key); s != nil && waits(s) {
			list, u.keys[key] = append(list, s), true
		}
	}
	return list
}

// vipsPerWrite bounds how long other writes wait for that of a large Nodefile's addresses.
const vipsPerWrite = 2000

// assignSome allocates in one write, up to the first service for which that fails, and returns for how many.
// Only the error of the very first is returned, so that Space can ask for what that one lacks.
func (ss *Services) assignSome(ctx context.Context, list []*state.ServiceView) (done int, err error) {
	_, err = ss.Space.Write(ctx, func(sn *state.Snapshot) (ops []state.Op, _ error) {
		picker := ss.picker(sn)
		for done = 0; done < len(list); done++ {
			more, err := ss.vipOps(sn, picker, list[done].Declaration())
			if err != nil && done == 0 {
				return nil, err
			}
			if err != nil {
				break
			}
			ops = append(ops, more...)
		}
		return ops, nil
	})
	return done, err
}

func (ss *Services) picker(sn *state.Snapshot) *ipam.Picker {
	p := ipam.NewPicker(sn, ss.Self, ss.RingID())
	p.MayAsk = ss.MayAsk
	return p
}

// mayAssign selects the nodes that may allocate for a service. A suspect node keeps its
// turn: the address that it gave may be on its way.
func mayAssign(sn *state.Snapshot, s *state.ServiceView) func(*state.NodeView) bool {
	return func(nv *state.NodeView) bool {
		if !nv.Self && !nv.State.Living() {
			return false
		}
		return s.Source != spec.FromNodefile ||
			sn.Has(state.ID{Class: state.Owner, Kind: state.KindService, Owner: nv.ID, Key: s.Key()})
	}
}

func needsVIP(s *state.ServiceView, v4, v6 netip.Prefix) bool {
	if s.External != "" {
		return false
	}
	if lacksVIP(s) && s.NeedsOffset(v4, v6) {
		return true
	}
	return s.NodePorts && slices.ContainsFunc(s.Ports, func(p spec.ServicePort) bool {
		return p.NodePort == 0 && p.Last == 0
	})
}

// vipOps returns the ops that give a service what it asked to have allocated.
func (ss *Services) vipOps(sn *state.Snapshot, picker *ipam.Picker, s spec.Service) ([]state.Op, error) {
	rec, _ := sn.Get(state.ID{Class: state.Cluster, Kind: state.KindVIP, Key: s.Key()})
	if err := rec.Invalid(); err != nil {
		return nil, fmt.Errorf("its allocated address cannot be read (%w): upgrade nodenet on this node, or remove "+
			"the service and add it again", err)
	}
	old, _ := allocation(sn, s.Key())
	vip := state.VIP{Addr: old.Addr}
	if s.External != "" {
		return nil, nil
	}
	if !vip.Addr.IsValid() && s.NeedsOffset(sn.ServiceRanges()) {
		a, err := picker.VIP(ss.Config.ServiceRange.Prefix, []netip.Addr{ss.Config.ServiceRange.DNS}, netip.Addr{})
		if err != nil {
			return nil, err
		}
		vip.Addr = a
	}
	if s.NodePorts {
		vip.NodePorts = map[string]uint16{}
		first, last := ss.Config.ServiceRange.NodePorts.First, ss.Config.ServiceRange.NodePorts.Last
		for _, p := range s.Ports {
			key := fmt.Sprintf("%d/%s", p.Port, p.Protocol)
			switch {
			case p.NodePort != 0 || p.Last != 0: // a range has none
			case old.NodePorts[key] != 0:
				vip.NodePorts[key] = old.NodePorts[key]
			default:
				taken := append(portsOf(vip.NodePorts), ipam.PublishedPorts(sn, p.Protocol, first, last)...)
				np, err := picker.NodePort(first, last, 0, taken...)
				if err != nil {
					return nil, err
				}
				vip.NodePorts[key] = np
			}
		}
	}
	if !vip.Addr.IsValid() && len(vip.NodePorts) == 0 {
		return nil, nil
	}
	return []state.Op{state.Put(state.Cluster, state.KindVIP, s.Key(), vip)}, nil
}

// duplicateRest is how long two services have one allocation before the loser gets a new one. The removal of one of
// them may not have arrived yet.
const duplicateRest = 10 * time.Second

// arrivalWait is how long an allocation may arrive after the service that another node wrote with it. A large apply
// travels in many frames.
const arrivalWait = 30 * time.Second

// allocationDelay returns how long to wait for further records before allocating for a service.
func allocationDelay(sn *state.Snapshot, key string) time.Duration {
	if _, lost := allocation(sn, key); lost {
		return duplicateRest
	}
	s, ok := sn.Get(state.ID{Class: state.Cluster, Kind: state.KindService, Key: key})
	vip, _ := sn.Get(state.ID{Class: state.Cluster, Kind: state.KindVIP, Key: key})
	if ok && !s.Deleted && s.Version.Node != sn.Self() && vip.Version.HLC < s.Version.HLC {
		return arrivalWait
	}
	return 0
}

// allocation returns what was allocated for a service, without what it has lost to another service with the same
// allocation. That happens if one side of a partition removes the service and reuses its address, while the other side
// writes it again.
func allocation(sn *state.Snapshot, key string) (kept state.VIP, lostAny bool) {
	old, ok := state.Lookup[state.VIP](sn, state.ID{Class: state.Cluster, Kind: state.KindVIP, Key: key})
	if !ok {
		return kept, false
	}
	shares := func(what state.Term) *state.ServiceView {
		for rec := range state.Find[state.VIP](sn, what) {
			if rec.ID.Key != key {
				return sn.View().Service(key)
			}
		}
		return nil
	}
	if s := shares(state.ByAddr(old.Addr)); s == nil || !lacksVIP(s) {
		kept.Addr = old.Addr
	}
	kept.NodePorts = maps.Clone(old.NodePorts)
	maps.DeleteFunc(kept.NodePorts, func(_ string, port uint16) bool {
		s := shares(state.ByPort(port))
		return s != nil && !slices.ContainsFunc(s.Ports, func(p spec.ServicePort) bool { return p.NodePort == port })
	})
	return kept, kept.Addr != old.Addr || len(kept.NodePorts) < len(old.NodePorts)
}

func lacksVIP(s *state.ServiceView) bool { return !s.VIP.IsValid() && !s.VIP6.IsValid() }

func portsOf(m map[string]uint16) []uint16 {
	out := make([]uint16, 0, len(m))
	for _, p := range m {
		out = append(out, p)
	}
	return out
}
