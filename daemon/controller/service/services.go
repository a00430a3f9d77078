// Package service does what commands and labels ask of services: their records,
// explicit backends, weights and drains, and the addresses and node ports that
// are allocated for them.
package service

import (
	"context"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/ingress"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Options of Services.
type Options struct {
	controller.Env
	Space     controller.Writer      // for what allocates VIPs and node ports
	MayAsk    func(ring string) bool // see ipam.Picker
	Ports     Ports
	Announced func() map[netip.Addr]api.Announcement // the nodes that answer for external addresses; nil: none
	Flows     func() (iter.Seq[Flow], error)         // the translated connections that this host tracks
	// Requests counts the web requests of this host at a service's backends; nil: none.
	Requests func(key string) (map[netip.Addr]int, error)
	// Ejections lists the backends that this host's ingress has ejected; nil: none.
	Ejections func() []ingress.Ejection
}

// Ports are the ports of this host that are in use.
type Ports interface {
	// CheckNodePorts refuses node ports that a process of this host has.
	CheckNodePorts(spec.Service) error
	// OwnPort returns a port of p on which peers speak to this node; 0: none.
	OwnPort(*state.Snapshot, spec.Publish) uint16
}

// Services are the services of the cluster, as commands on this node change them.
// It is safe for concurrent use.
type Services struct {
	Options
	flows      flowTable
	orphans    map[state.ID]time.Time // records that belong to nothing, and since when; RunVIPs' own
	delayed    map[string]time.Time   // services with an allocationDelay, and since when; RunVIPs' own
	unassigned unassigned             // RunVIPs' own
}

// New returns the services of the cluster.
func New(o Options) *Services { return &Services{Options: o} }

// Add stores a service made by command, with its explicit backends as
// records of their own and what it asks to have allocated, in one transaction.
func (ss *Services) Add(ctx context.Context, s spec.Service) (*api.Service, error) {
	if err := ss.complete(ss.Store.Snapshot(), &s); err != nil {
		return nil, err
	}
	if err := ss.Ports.CheckNodePorts(s); err != nil {
		return nil, err
	}
	err := ss.Change(ctx, ss.Space, func(sn *state.Snapshot) ([]state.Op, error) { return ss.storeOps(sn, s) })
	if err != nil {
		return nil, err
	}
	return ss.Show(ctx, s.FullName(), false)
}

// storeOps returns the changes of Add for a complete service.
func (ss *Services) storeOps(sn *state.Snapshot, s spec.Service) ([]state.Op, error) {
	s.Explicit = slices.Clone(s.Explicit)
	var pins []state.Op
	for i := range s.Explicit {
		b := &s.Explicit[i]
		if err := anchor(sn, s.Key(), b); err != nil {
			return nil, err
		}
		pins = append(pins, sn.View().Repin(state.BackendRef(s.Key(), b.Addr, b.Via))...)
	}
	ops, err := ss.addOps(sn, s)
	if err != nil {
		return nil, err
	}
	allocated, err := ss.vipOps(sn, ss.picker(sn), s)
	return slices.Concat(allocated, ops, pins), err
}

// Plan adds to a draft what Add stores for each service. All are checked against the result, so they may exchange
// addresses and ports. Allocation comes last: after ipam.ErrNeedSpace the draft has all the rest.
func (ss *Services) Plan(d *state.Draft, list []spec.Service) error {
	list = slices.Clone(list)
	each := func(ops func(*state.Snapshot, *spec.Service) ([]state.Op, error)) error {
		return d.Do(controller.ForEach(list, ops))
	}
	err := each(func(sn *state.Snapshot, s *spec.Service) ([]state.Op, error) {
		err := ss.complete(sn, s)
		return []state.Op{putService(*s)}, err
	})
	if err != nil {
		return err
	}
	err = each(func(sn *state.Snapshot, s *spec.Service) ([]state.Op, error) {
		ops, err := ss.addOps(sn, *s)
		return ops, about(s, err)
	})
	if err != nil {
		return err
	}
	picker := ss.picker(d.Snapshot())
	return each(func(sn *state.Snapshot, s *spec.Service) ([]state.Op, error) {
		ops, err := ss.vipOps(sn, picker, *s)
		return ops, about(s, err)
	})
}

// about names the service in an error, which may be nil.
func about(s *spec.Service, err error) error {
	if err == nil || strings.HasPrefix(err.Error(), "service "+s.FullName()) {
		return err
	}
	return fmt.Errorf("service %s: %w", s.FullName(), err)
}

// complete makes s a service of a command, and refuses one with faults.
func (ss *Services) complete(sn *state.Snapshot, s *spec.Service) error {
	s.Complete()
	s.Source = spec.FromCommand
	if err := ss.faultsOf(sn, s); err != nil {
		return err
	}
	if err := spec.Typos(s, spec.ServiceSettings); err != nil {
		return api.Invalid("service %s: %v", s.FullName(), err)
	}
	return nil
}

func putService(s spec.Service) state.Op {
	s.Explicit = nil // records of their own
	return state.Put(state.Cluster, state.KindService, s.Key(), s)
}

// addOps stores a complete service, and its explicit backends in place of the old ones.
func (ss *Services) addOps(sn *state.Snapshot, s spec.Service) ([]state.Op, error) {
	if err := ss.checkService(sn, s); err != nil {
		return nil, err
	}
	if len(s.Addresses) > 0 {
		if err := checkNodeAddresses(sn.View(), &s); err != nil {
			return nil, err
		}
		if err := checkTranslated(sn.View(), &s); err != nil {
			return nil, err
		}
		if err := checkAnnounced(sn.View(), &s, ss.Store.Snapshot().View().Service(s.Key())); err != nil {
			return nil, err
		}
	}
	ops := []state.Op{putService(s), state.Whole(state.ServiceObject(s.Key()))}
	want := map[string]bool{}
	for _, b := range s.Explicit {
		b := state.Backend{Namespace: s.Namespace, Service: s.Name, Backend: b}
		key := backendKey(b)
		want[key] = true
		b.Workload = ss.workloadAt(sn, b.Addr)
		ops = append(ops, state.Put(state.Cluster, state.KindBackend, key, b))
	}
	for _, id := range recordsOf[state.Backend](sn, s.Key()) {
		if !want[id.Key] {
			ops = append(ops, state.Del(id.Class, id.Kind, id.Key))
		}
	}
	return ops, nil
}

// workloadAt names the workload that is a backend added by its address. It stays
// the backend when it is attached again; a machine that leases the address
// later does not become it.
func (ss *Services) workloadAt(sn *state.Snapshot, a netip.Addr) spec.Workload {
	e := sn.View().WorkloadAt(a)
	switch {
	case e == nil:
		return spec.Workload{}
	case e.Lease:
		return spec.Workload{Node: string(e.Owner), ID: e.ID, Since: spec.Time(e.Created)}
	}
	return spec.Workload{Node: string(e.Owner), ID: e.ID}
}

// faultsOf returns all that is wrong with a service on this node.
func (ss *Services) faultsOf(sn *state.Snapshot, s *spec.Service) error {
	var texts []string
	for _, f := range append(s.Faults(), ss.Config.ServiceRange.Faults(s)...) {
		texts = append(texts, f.Text)
	}
	for _, a := range s.Addresses {
		for _, p := range []netip.Prefix{ss.Config.ServiceRange.Prefix, ss.Config.ServiceRange.Prefix6} {
			if p.Contains(a) {
				texts = append(texts, "address "+a.String()+" lies in the service range "+p.String()+": choose one "+
					"of the LAN")
			}
		}
		for _, nw := range sn.View().Networks {
			if !nw.Local() && !nw.OnLAN() && (nw.Prefix.Contains(a) || nw.Prefix6.Contains(a)) {
				texts = append(texts, "address "+a.String()+" lies in network "+nw.Name+": choose one of the LAN")
			}
		}
	}
	if len(texts) == 0 {
		return nil
	}
	return api.Invalid("service %s: %s", s.FullName(), strings.Join(texts, "; "))
}

func backendKey(b state.Backend) string {
	return fmt.Sprintf("%s/%s/%s", b.Namespace, b.Service, netip.AddrPortFrom(b.Addr, b.Port))
}

// addressesOf are the addresses that a service has by what it names itself.
func addressesOf(sn *state.Snapshot, s *spec.Service) []netip.Addr {
	v4, v6 := sn.ServiceRanges()
	a, b := s.AddressesAt(v4, v6, s.Offset(v4, v6))
	return slices.DeleteFunc([]netip.Addr{a, b}, func(a netip.Addr) bool { return !a.IsValid() })
}

// checkService refuses what another service has.
func (ss *Services) checkService(sn *state.Snapshot, s spec.Service) error {
	v4, v6 := sn.ServiceRanges()
	mine := addressesOf(sn, &s)
	key := s.Key()
	terms := []state.Term{state.ByKey(key), state.ByPort(s.HealthPort)}
	for _, a := range slices.Concat(mine, s.Addresses, []netip.Addr{s.VIP, s.VIP6}) {
		terms = append(terms, state.ByAddr(a), state.ByAddr(spec.Twin(v4, v6, a)), state.ByAddr(spec.Untwin(v4, v6, a)))
	}
	for _, p := range s.Ports {
		terms = append(terms, state.ByPort(p.NodePort))
	}
	for rec, o := range state.FindClaims[spec.Service](sn, terms...) {
		if rec.ID.Key == key {
			// A stored service counts before labels. Plan has stored it by now, so no label blocks a file.
			if controller.DeclaresItself(sn, &rec) && (o.Source != spec.FromLabel || !sn.Has(serviceID(key))) {
				return controller.DeclaredBy(sn, &rec, o.Source, "service "+o.FullName(), "change")
			}
			continue
		}
		for _, a := range mine {
			if slices.Contains(addressesOf(sn, o), a) {
				return api.Errorf(api.CodeExists, "VIP %s belongs to service %s: choose another", a, o.FullName())
			}
		}
		for _, p := range s.Ports {
			for _, q := range o.Ports {
				if p.NodePort != 0 && p.NodePort == q.NodePort && p.Protocol == q.Protocol {
					return api.Errorf(api.CodeExists, "node port %d/%s belongs to service %s", p.NodePort,
						p.Protocol, o.FullName())
				}
				for _, a := range s.Addresses {
					if slices.Contains(o.Addresses, a) && p.Protocol == q.Protocol && p.Port <= max(q.Port, q.Last) &&
						q.Port <= max(p.Port, p.Last) {
						return api.Errorf(api.CodeExists, "port %d/%s of address %s belongs to service %s",
							max(p.Port, q.Port), p.Protocol, a, o.FullName())
					}
				}
			}
		}
		if s.HealthPort != 0 && s.HealthPort == o.HealthPort {
			return api.Errorf(api.CodeExists, "health port %d belongs to service %s", s.HealthPort, o.FullName())
		}
	}
	if s.HealthPort != 0 && ss.Ports.OwnPort(sn, spec.Publish{Protocol: "tcp", HostPort: s.HealthPort}) != 0 {
		return api.Invalid("health port %d is the node's own, towards its peers: choose another", s.HealthPort)
	}
	for rec, a := range state.FindClaims[state.VIP](sn, terms...) {
		if rec.ID.Key == key {
			continue
		}
		if a.Addr.IsValid() && (a.Addr == s.VIP || a.Addr == spec.Untwin(v4, v6, s.VIP6)) {
			return api.Errorf(api.CodeExists, "VIP %s is allocated to service %s: choose another", a.Addr, rec.ID.Key)
		}
		for _, p := range s.Ports {
			if p.NodePort != 0 && slices.Contains(portsOf(a.NodePorts), p.NodePort) {
				return api.Errorf(api.CodeExists, "node port %d is allocated to service %s", p.NodePort, rec.ID.Key)
			}
		}
	}
	return nil
}

// Remove deletes a service made by command. name is NAME or NAME.NAMESPACE.
func (ss *Services) Remove(ctx context.Context, name string) error {
	return ss.Change(ctx, ss.Store, func(sn *state.Snapshot) ([]state.Op, error) { return ss.RemoveOps(sn, name) })
}

// RemoveOps returns the changes of Remove for each name.
func (ss *Services) RemoveOps(sn *state.Snapshot, names ...string) ([]state.Op, error) {
	return controller.ForEach(names, func(sn *state.Snapshot, name *string) ([]state.Op, error) {
		key, err := storedKey(sn, *name, "remove")
		if err != nil {
			return nil, err
		}
		ops := []state.Op{state.Del(state.Cluster, state.KindService, key), state.Del(state.Cluster, state.KindVIP, key),
			state.Whole(state.ServiceObject(key))}
		for _, id := range slices.Concat(recordsOf[state.Backend](sn, key), recordsOf[state.Admin](sn, key),
			recordsOf[state.Health](sn, key)) {
			ops = append(ops, state.Del(id.Class, id.Kind, id.Key))
		}
		return ops, nil
	})(sn)
}

// storedKey returns the key of a service of a command or a file. do is the verb for the error.
func storedKey(sn *state.Snapshot, name, do string) (string, error) {
	key := spec.KeyOf(name)
	if sn.Has(serviceID(key)) {
		return key, nil
	}
	for rec, o := range state.Find[spec.Service](sn, state.ByKey(key)) {
		if controller.DeclaresItself(sn, &rec) {
			return "", controller.DeclaredBy(sn, &rec, o.Source, "service "+o.FullName(), do)
		}
	}
	return "", api.Errorf(api.CodeNotFound, "no service %s", name)
}
