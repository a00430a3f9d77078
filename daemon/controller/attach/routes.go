package attach

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Networks are separate, so a container must send to a service by an interface on the network of its backends.
// Its default route may be on another one, or on the runtime's own bridge. It therefore gets routes to the
// service range, and to single services. The same mechanism routes the static addresses that its subnet would hide.

// routed remembers the routes that containers were given.
type routed struct {
	wake chan struct{}

	mu   sync.Mutex
	by   map[string]*spec.Attachment // by ID
	view *state.View                 // for which they are right; nil: none
}

// again has the routes of a container compared with the kernel: the runtime may have changed them.
func (r *routed) again(id string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.by, id)
	r.view = nil
	reconcile.Wake(r.wake)
}

// RunRoutes keeps the routes of containers to services.
func (c *Attachments) RunRoutes(ctx context.Context) error {
	return c.Keep(ctx, controller.Task{
		Name: "routes of containers to services", Wake: c.routed.wake,
		Only: func(r *state.Record) bool {
			return r.ID.Kind == state.KindService || r.ID.Kind == state.KindVIP || r.ID.Kind == state.KindEndpoint ||
				r.ID.Kind == state.KindStaticAddr
		},
		Do: func(context.Context) error {
			c.routed.mu.Lock()
			defer c.routed.mu.Unlock()
			sn := c.Store.Snapshot()
			diff := sn.View().Since(c.routed.view)
			c.routed.view = sn.View()
			if !diff.Networks && !diff.MovesVIPs() && !slices.ContainsFunc(diff.Endpoints,
				func(e state.Change[state.EndpointView]) bool { return cmp.Or(e.New, e.Old).Owner == c.Self }) {
				return nil
			}
			var errs []error
			done := map[string]*spec.Attachment{}
			for _, a := range c.serviceRoutes(sn) {
				if !reflect.DeepEqual(a, c.routed.by[a.ID]) {
					err := c.RouteServices(a, c.Config.ServiceRange)
					if err != nil && !errors.Is(err, fs.ErrNotExist) { // otherwise its process has ended
						errs = append(errs, fmt.Errorf("container %s: %w", a.Name, err))
						c.routed.view = nil
						continue
					}
				}
				done[a.ID] = a
			}
			c.routed.by = done
			return errors.Join(errs...)
		},
	})
}

// serviceRoutes returns the containers of this node. Each interface has the routes to the services that it reaches.
func (c *Attachments) serviceRoutes(sn *state.Snapshot) (list []*spec.Attachment) {
	containers := map[string][]*state.Endpoint{}
	for _, e := range state.FindOwn[state.Endpoint](sn, state.OfContainers) {
		if (e.Kind == state.EndpointDocker || e.Kind == state.EndpointPodman) && e.Container != nil &&
			e.Container.Netns != "" && e.Gateway.IsValid() && !e.Pending() {
			id := spec.AttachmentID(e.ID)
			containers[id] = append(containers[id], e)
		}
	}
	services := c.Config.ServiceRange
	vips := map[string][]netip.Addr{} // by network
	for _, eps := range containers {
		slices.SortFunc(eps, func(a, b *state.Endpoint) int { return strings.Compare(a.IfName, b.IfName) })
		a := c.attachment(eps...)
		a.Netns = eps[0].Container.Netns
		for n := range a.Interfaces {
			i := &a.Interfaces[n]
			nw, ok := c.Network(sn, i.Network)
			internal := ok && nw.Internal
			i.Routes = nil
			add := func(to netip.Prefix) {
				if via := i.Addr(to.Addr().Is6()).Gateway; to.IsValid() && via.IsValid() {
					i.Routes = append(i.Routes, spec.Route{Prefix: to, Via: via})
				}
			}
			if !internal {
				add(services.Prefix)
				add(services.Prefix6)
			}
			add(netip.PrefixFrom(services.DNS, services.DNS.BitLen()))
			for _, edge := range staticEdges(sn.View().Network(i.Network), i.Addr(false).Prefix) {
				add(edge)
			}
			if len(eps) == 1 && !internal {
				continue
			}
			if _, ok := vips[i.Network]; !ok {
				vips[i.Network] = sn.View().VIPsOn(i.Network)
			}
			for _, vip := range vips[i.Network] {
				add(netip.PrefixFrom(vip, vip.BitLen()))
			}
		}
		list = append(list, a)
	}
	return list
}

// staticEdges returns the static addresses that a container takes for the network or broadcast address of its subnet.
// nw may be nil.
func staticEdges(nw *state.NetworkView, own netip.Prefix) (edges []netip.Prefix) {
	if nw == nil || !own.IsValid() || own.IsSingleIP() {
		return nil
	}
	for i := range nw.Statics {
		if s := &nw.Statics[i]; s.Addr == own.Masked().Addr() || s.Addr == spec.Last(own.Masked()) {
			edges = append(edges, s.Prefix())
		}
	}
	return edges
}
