package docker

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"path"
	"strconv"
	"strings"

	"nodenet/api"
	"nodenet/daemon/runtime/driveropts"
	"nodenet/internal/state"
	"nodenet/spec"
)

type networkRequest struct {
	NetworkID string
	Options   struct {
		Generic  map[string]string `json:"com.docker.network.generic"` // the values of -o
		Internal bool              `json:"com.docker.network.internal"`
	}
	IPv4Data, IPv6Data []struct{ AddressSpace, Pool string }
}

// createNetwork notes a network that is to become one of the cluster. Its name comes with
// Docker's next list of networks.
func (d *Docker) createNetwork(_ context.Context, q networkRequest) (out empty, err error) {
	nw := spec.Network{Name: short(q.NetworkID), Internal: q.Options.Internal, Source: spec.FromDocker}
	for _, list := range [][]struct{ AddressSpace, Pool string }{q.IPv4Data, q.IPv6Data} {
		for _, data := range list {
			if data.AddressSpace != addressSpace {
				return out, fmt.Errorf("its addresses would come from Docker, which allocates the same ones on every "+
					"host: add `--ipam-driver %s`", Driver)
			}
			p, err := netip.ParsePrefix(data.Pool)
			if err != nil {
				return out, fmt.Errorf("subnet %s: not a prefix", data.Pool)
			}
			at := &nw.Prefix
			if p.Addr().Is6() {
				at = &nw.Prefix6
			}
			if at.IsValid() {
				return out, fmt.Errorf("subnets %s and %s: a network has one of each IP version", at, p)
			}
			*at = p
		}
	}
	if !nw.Prefix.IsValid() {
		return out, fmt.Errorf("a network needs an IPv4 subnet")
	}
	if err := driveropts.Read(&nw, q.Options.Generic); err != nil {
		return out, err
	}
	nw.Masquerade = driveropts.Masquerades(&nw, q.Options.Generic)
	d.mu.Lock()
	asked := d.asked[nw.Prefix]
	d.mu.Unlock()
	if !asked {
		return out, nil // the cluster has it
	}
	if err := d.Networks.Check(nw); err != nil {
		return out, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.made[q.NetworkID] = &nw
	return out, nil
}

// deleteNetwork notes that a network is being removed from Docker: see removeFromCluster.
func (d *Docker) deleteNetwork(_ context.Context, q struct{ NetworkID string }) (empty, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.made, q.NetworkID)
	d.noteDeleted(q.NetworkID)
	return empty{}, nil
}

// endpoint is what CreateEndpoint says of a container's interface.
type endpoint struct {
	Address, AddressIPv6, MacAddress string
	trusted, noIPv6                  bool
}

type endpointRequest struct {
	EndpointID string
	Interface  endpoint
	NetworkID  string
	Options    struct { // among the values of --driver-opt
		Trusted string
		Sysctls string `json:"com.docker.network.endpoint.sysctls"`
	}
}

// createEndpoint remembers the address. The container is known at Join, a moment later.
func (d *Docker) createEndpoint(_ context.Context, q endpointRequest) (any, error) {
	out := map[string]string{}
	p, err := netip.ParsePrefix(q.Interface.Address)
	if err != nil {
		return nil, fmt.Errorf("address %q of a container: want an IPv4 address with a prefix length", q.Interface.Address)
	}
	if q.Interface.trusted, err = strconv.ParseBool(cmp.Or(q.Options.Trusted, "false")); err != nil {
		return nil, fmt.Errorf("option %s: %q: write true or false", driveropts.Trusted, q.Options.Trusted)
	}
	q.Interface.noIPv6 = d.declinesIPv6(&q)
	d.mu.Lock()
	d.endpoints[q.EndpointID] = q.Interface
	d.mu.Unlock()
	if r := d.reservation(p.Addr()); r != nil && q.Interface.AddressIPv6 == "" && !q.Interface.noIPv6 {
		// The cluster has IPv6 on this network, and Docker does not know.
		if nw, ok := d.Network(d.Store.Snapshot(), r.Network); ok && nw.Prefix6.IsValid() {
			out["AddressIPv6"] = netip.PrefixFrom(nw.Twin(p.Addr()), 128-(32-p.Bits())).String()
		}
	}
	return map[string]any{"Interface": out}, nil
}

type joinRequest struct{ EndpointID, SandboxKey string }

type joinAnswer struct {
	InterfaceName         struct{ SrcName, DstPrefix string }
	Gateway, GatewayIPv6  string
	StaticRoutes          []staticRoute
	DisableGatewayService bool // otherwise a container without a default route gets one by docker_gwbridge
}

// staticRoute is a route inside the container. RouteType 0: via NextHop; routeOnLink: without one.
type staticRoute struct {
	Destination string
	RouteType   int
	NextHop     string
}

const routeOnLink = 1

// join makes the interface. dockerd moves it into the container and configures it.
func (d *Docker) join(ctx context.Context, q joinRequest) (*joinAnswer, error) {
	d.mu.Lock()
	e, ok := d.endpoints[q.EndpointID]
	delete(d.endpoints, q.EndpointID)
	d.sandboxes = path.Dir(q.SandboxKey)
	d.mu.Unlock()
	p, err := netip.ParsePrefix(e.Address)
	if !ok || err != nil {
		return nil, api.Errorf(api.CodeNotReady, "it was restarted while the container was starting: start it again")
	}
	r := d.reservation(p.Addr())
	if r == nil {
		return nil, api.Errorf(api.CodeNotReady, "address %s is not reserved any more: start the container again", p.Addr())
	}
	// All interfaces of a container are one attachment. Their names follow once it runs.
	i := spec.Interface{Name: short(q.EndpointID), Network: r.Network, MAC: e.MacAddress, Reserved: r.ID,
		Addrs: []spec.InterfaceAddr{spec.Wanted(p.Addr())}, NoDefaultRoute: true, Trusted: e.trusted, NoIPv6: e.noIPv6}
	req := api.AttachRequest{Attachment: spec.Attachment{ID: short(path.Base(q.SandboxKey)), Kind: state.EndpointDocker}}
	if nw, ok := d.Network(d.Store.Snapshot(), r.Network); ok {
		req.Namespace = nw.Namespace // the container may ask for names at once
		i.Trusted = i.Trusted || nw.Trusted && nw.Source == spec.FromDocker
		if nw.Prefix6.IsValid() && !i.NoIPv6 && d.disabledIn(q.SandboxKey) {
			i.NoIPv6 = true
			d.mu.Lock()
			d.noIPv6[i.Name] = q.SandboxKey
			d.mu.Unlock()
		}
	}
	i.Peer = spec.PeerName(req.EndpointID(i.Name))
	req.Interfaces = []spec.Interface{i}
	d.starts.begin(req.EndpointID(i.Name), d.Now())
	defer d.starts.end(r.ID)
	a, err := d.Attachments.Attach(ctx, req)
	if err != nil {
		d.starts.end(req.EndpointID(i.Name))
		return nil, err
	}
	d.serveNames(a.ID, q.SandboxKey)
	return d.joined(a), nil
}

// joined says what dockerd has to do with an interface. Docker chooses the network with
// the default route; to each of the others there is a route.
func (d *Docker) joined(a *api.Attachment) *joinAnswer {
	i, out := &a.Interfaces[0], &joinAnswer{}
	out.InterfaceName.SrcName, out.InterfaceName.DstPrefix = i.Peer, "eth"
	for _, addr := range i.Addrs {
		if gw := addr.Gateway; gw.IsValid() && addr.Prefix.IsSingleIP() {
			out.StaticRoutes = append(out.StaticRoutes,
				staticRoute{Destination: netip.PrefixFrom(gw, gw.BitLen()).String(), RouteType: routeOnLink})
		}
	}
	for _, r := range i.Routes {
		out.StaticRoutes = append(out.StaticRoutes, staticRoute{Destination: r.Prefix.String(), NextHop: r.Via.String()})
	}
	sn := d.Store.Snapshot()
	out.StaticRoutes = append(out.StaticRoutes, d.serviceRoutes(sn, a.ID, i)...)
	nw, _ := d.Network(sn, i.Network)
	gateway, gateway6 := i.Addr(false).Gateway, i.Addr(true).Gateway
	d.mu.Lock()
	adopted := d.adopted[a.ID]
	d.mu.Unlock()
	switch {
	case !gateway.IsValid():
		out.DisableGatewayService = true
	case adopted: // its open connections need the default route that it has
		out.DisableGatewayService = true
	case nw != nil && nw.Internal:
		out.DisableGatewayService = true
	default:
		out.Gateway = gateway.String()
		if gateway6.IsValid() {
			out.GatewayIPv6 = gateway6.String()
		}
	}
	return out
}

// interfaces are the endpoints of a container.
func (d *Docker) interfaces(sn *state.Snapshot, attachment string) (list []*state.Endpoint) {
	for _, e := range state.FindOwn[state.Endpoint](sn, state.ByWorkload(attachment)) {
		if e.Kind == state.EndpointDocker && !isReservation(e) {
			list = append(list, e)
		}
	}
	return list
}

// short is the part of a Docker ID that its command line shows.
func short(id string) string { return id[:min(len(id), 12)] }

// connected is the endpoint that Join made for one of Docker's; nil: there is none.
func (d *Docker) connected(id string) *state.Endpoint {
	for e := range state.Of[state.Endpoint](d.Store.Snapshot(), d.Self) {
		if e.Kind == state.EndpointDocker && !isReservation(e) && strings.HasSuffix(e.ID, "/"+short(id)) {
			return e
		}
	}
	return nil
}

func (d *Docker) deleteEndpoint(ctx context.Context, q struct{ EndpointID string }) (empty, error) {
	d.mu.Lock()
	delete(d.endpoints, q.EndpointID)
	delete(d.noIPv6, short(q.EndpointID))
	d.mu.Unlock()
	if e := d.connected(q.EndpointID); e != nil {
		defer d.noteLeft(spec.AttachmentID(e.ID))
		return empty{}, d.detach(ctx, e)
	}
	return empty{}, nil
}
