package docker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"nodenet/api"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// A container on the host's network has an endpoint only while it holds every port to which that endpoint's services
// connect. The endpoint has no other labels than the translated ones, so no other selector leads to the host.

// verifyEvery is how often the host's sockets are read while such containers run. The kernel has no event for listen.
const verifyEvery = 250 * time.Millisecond

// hostEndpoints keeps the endpoints of a runtime's containers on the host's network.
type hostEndpoints struct {
	sockets Sockets
	boot    string
	detach  func(context.Context, api.DetachRequest) error

	plan      atomic.Pointer[hostPlan] // nil: nothing is translated yet
	wake      chan struct{}
	owners    socketOwners
	inspected map[string]*container // sharers and their owners, by ID; guarded by traefikLabels.mu
}

// hostPlan is what a translation asks for.
type hostPlan struct {
	endpoints map[string]hostEndpoint // by the ID of the container
	ports     []uint16                // that routers ask for, served or not
	listeners []uint32                // on those ports, as the translation saw them
}

type hostEndpoint struct {
	name   string
	addr   netip.Addr
	labels map[string]string
}

func (p *hostPlan) watch(c *hostClaim) {
	p.ports = append(p.ports, c.asked...)
	slices.Sort(p.ports)
	p.ports = slices.Compact(p.ports)
	p.listeners = c.ports.on(p.ports)
}

func (h *hostEndpoints) set(p *hostPlan) {
	h.plan.Store(p)
	reconcile.Wake(h.wake)
}

// hostKind is the kind of these endpoints. Those of the runtime's own kind have an interface.
func (cs *containers) hostKind() string { return cs.kind + "-host" }

// runHosts keeps the endpoints. It needs no runtime, so it also ends those of a runtime that does not respond.
func (cs *containers) runHosts(ctx context.Context) error {
	var watching atomic.Bool
	tick := time.AfterFunc(verifyEvery, func() { reconcile.Wake(cs.hosts.wake) })
	defer tick.Stop()
	return cs.Keep(ctx, controller.Task{Name: "containers of " + cs.name + " on the host's network", Wake: cs.hosts.wake,
		Only: func(r *state.Record) bool { return r.ID.Kind == state.KindService && watching.Load() },
		Do: func(ctx context.Context) error {
			have := cs.hostRecords()
			plan := cs.hosts.plan.Load()
			if plan == nil { // after a start of the daemon
				plan = &hostPlan{endpoints: have}
			}
			watching.Store(len(have)+len(plan.endpoints)+len(plan.ports) > 0)
			if !watching.Load() {
				tick.Stop()
				return nil
			}
			defer tick.Reset(verifyEvery)
			return cs.applyHosts(ctx, plan, have)
		}})
}

func (cs *containers) hostRecords() map[string]hostEndpoint {
	have := map[string]hostEndpoint{}
	kind := cs.hostKind()
	for _, e := range state.FindOwn[state.Endpoint](cs.Store.Snapshot(), state.WithOwnLabels) {
		if e.Kind == kind && len(e.Addrs) > 0 {
			have[e.ID] = hostEndpoint{name: e.Name, addr: e.Addrs[0], labels: e.Labels}
		}
	}
	return have
}

// applyHosts writes the planned endpoints that are right at this moment, and removes all others.
func (cs *containers) applyHosts(ctx context.Context, plan *hostPlan, have map[string]hostEndpoint) error {
	ports := cs.readHostPorts()
	want := maps.Clone(plan.endpoints)
	maps.DeleteFunc(want, func(id string, e hostEndpoint) bool { return !ports.holds(id, e) })
	if len(want) < len(plan.endpoints) || !slices.Equal(ports.on(plan.ports), plan.listeners) {
		reconcile.Wake(cs.traefik.wake)
	}
	var errs []error
	for id, e := range have {
		if _, stays := want[id]; stays {
			continue
		}
		if err := cs.hosts.detach(ctx, api.DetachRequest{ID: id}); err != nil {
			errs = append(errs, fmt.Errorf("detach container %s: %w", e.name, err))
		}
	}
	var ops []state.Op
	for id, e := range want {
		name := word.AsLabel(e.name)
		if was := have[id]; was.name == name && was.addr == e.addr && maps.Equal(was.labels, e.labels) {
			continue
		}
		ops = append(ops, state.Put(state.Owner, state.KindEndpoint, id, state.Endpoint{
			ID: id, Kind: cs.hostKind(), Mode: spec.ModeHost, Namespace: spec.DefaultNamespace, Name: name,
			Labels: e.labels, Addrs: []netip.Addr{e.addr}, Ready: true, Created: cs.Now().Unix(), Boot: cs.hosts.boot,
		}))
	}
	if len(ops) > 0 {
		_, err := cs.Store.Report(ctx, func(*state.Snapshot) ([]state.Op, error) { return ops, nil })
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// holds reports whether a container has all ports of an endpoint's services.
func (p *hostPorts) holds(id string, e hostEndpoint) bool {
	var ports []uint16
	for label, value := range e.labels {
		switch base, _ := state.CutLabel(label); base {
		case state.LabelService:
			ports = append(ports, p.portsInUse(value)...)
		case state.LabelService + "-port", state.LabelService + "-check-port":
			port, err := word.Port(value)
			if err != nil {
				return false
			}
			ports = append(ports, port)
		}
	}
	return slices.Contains(p.addrs, e.addr) && p.checkAll(id, e.addr, ports) == nil
}
