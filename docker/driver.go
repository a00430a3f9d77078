package docker

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"path"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/spec"
	"nodenet/spec/word"
	"nodenet/state"
)

const (
	optionGeneric  = "com.docker.network.generic" // the values of -o
	optionPorts    = "com.docker.network.portmap"
	optionInternal = "com.docker.network.internal"
)

type networkRequest struct {
	NetworkID          string
	Options            map[string]any
	IPv4Data, IPv6Data []struct{ AddressSpace, Pool string }
}

// createNetwork notes a network that is to become one of the cluster. Its name comes with
// the event that Docker sends next.
func (d *Docker) createNetwork(_ context.Context, q networkRequest) (out empty, err error) {
	nw := spec.Network{Name: short(q.NetworkID), Masquerade: true, Source: spec.FromDocker}
	for _, list := range [][]struct{ AddressSpace, Pool string }{q.IPv4Data, q.IPv6Data} {
		for _, data := range list {
			if data.AddressSpace != addressSpace {
				return out, fmt.Errorf("its addresses would come from Docker, which gives the same ones on every machine: "+
					"add `--ipam-driver %s`", Driver)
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
	if options, _ := q.Options[optionGeneric].(map[string]any); len(options) > 0 {
		return out, fmt.Errorf("option %s: not supported", slices.Sorted(maps.Keys(options))[0])
	}
	if nw.Internal, _ = q.Options[optionInternal].(bool); nw.Internal {
		nw.Masquerade = false
	}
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

// endpoint is what CreateEndpoint says of a container's interface.
type endpoint struct{ Address, AddressIPv6, MacAddress string }

type endpointRequest struct {
	EndpointID string
	Interface  endpoint
}

// createEndpoint remembers the address. The container is known at Join, a moment later.
func (d *Docker) createEndpoint(_ context.Context, q endpointRequest) (any, error) {
	d.mu.Lock()
	d.endpoints[q.EndpointID] = q.Interface
	d.mu.Unlock()
	out := map[string]string{}
	p, err := netip.ParsePrefix(q.Interface.Address)
	if err != nil {
		return nil, fmt.Errorf("address %q of a container: want an IPv4 address with a prefix length", q.Interface.Address)
	}
	if r := d.reservation(p.Addr()); r != nil && q.Interface.AddressIPv6 == "" {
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

// staticRoute is a route inside the container. RouteType 0: via NextHop.
type staticRoute struct {
	Destination string
	RouteType   int
	NextHop     string
}

// join makes the interface. dockerd moves it into the container and configures it.
func (d *Docker) join(ctx context.Context, q joinRequest) (*joinAnswer, error) {
	d.mu.Lock()
	e, ok := d.endpoints[q.EndpointID]
	delete(d.endpoints, q.EndpointID)
	d.mu.Unlock()
	p, err := netip.ParsePrefix(e.Address)
	if !ok || err != nil {
		return nil, fmt.Errorf("nodenet was restarted while the container was starting: start it again")
	}
	r := d.reservation(p.Addr())
	if r == nil {
		return nil, fmt.Errorf("address %s is not reserved any more: start the container again", p.Addr())
	}
	// All interfaces of a container are one attachment. Their names follow once it runs.
	i := spec.Interface{Name: short(q.EndpointID), Network: r.Network, MAC: e.MacAddress, Reserved: r.ID,
		Addrs: []spec.InterfaceAddr{spec.Wanted(p.Addr())}, NoDefaultRoute: true}
	req := api.AttachRequest{Attachment: spec.Attachment{ID: short(path.Base(q.SandboxKey)), Kind: state.EndpointDocker}}
	if nw, ok := d.Network(d.Store.Snapshot(), r.Network); ok {
		req.Namespace = nw.Namespace // the container may ask for names at once
	}
	i.Peer = spec.PeerName(req.EndpointID(i.Name))
	req.Interfaces = []spec.Interface{i}
	a, err := d.Attachments.Attach(ctx, req)
	if err != nil {
		return nil, err
	}
	return d.joined(a), nil
}

// joined says what dockerd has to do with an interface. Docker chooses the network with
// the default route; to each of the others there is a route.
func (d *Docker) joined(a *api.Attachment) *joinAnswer {
	i, out := &a.Interfaces[0], &joinAnswer{}
	out.InterfaceName.SrcName, out.InterfaceName.DstPrefix = i.Peer, "eth"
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
	for e := range state.Of[state.Endpoint](sn, d.Self) {
		if e.Kind == state.EndpointDocker && !isReservation(e) && spec.AttachmentID(e.ID) == attachment {
			list = append(list, e)
		}
	}
	return list
}

// short is the part of a Docker ID that its command line shows.
func short(id string) string { return id[:min(len(id), 12)] }

// connected is the endpoint that Join made for one of Docker's; empty: there is none.
func (d *Docker) connected(id string) string {
	for e := range state.Of[state.Endpoint](d.Store.Snapshot(), d.Self) {
		if e.Kind == state.EndpointDocker && !isReservation(e) && strings.HasSuffix(e.ID, "/"+short(id)) {
			return e.ID
		}
	}
	return ""
}

func (d *Docker) deleteEndpoint(ctx context.Context, q struct{ EndpointID string }) (empty, error) {
	d.mu.Lock()
	delete(d.endpoints, q.EndpointID)
	d.mu.Unlock()
	if id := d.connected(q.EndpointID); id != "" {
		return empty{}, d.Attachments.Detach(ctx, api.DetachRequest{ID: id})
	}
	return empty{}, nil
}

type portsRequest struct {
	EndpointID string
	Options    struct {
		Ports []portMapping `json:"com.docker.network.portmap"`
	}
}

// portMapping is a value of -p. Proto is the number in the IP header.
type portMapping struct {
	Proto       uint8
	Port        uint16
	HostIP      string
	HostPort    uint16
	HostPortEnd uint16
}

// The ports from which one is chosen for `-p 80` and `-P`. No program has a fixed one there.
const firstFree, lastFree = 49152, 65535

// mostTries is how many ports are tried for a mapping that leaves a choice.
const mostTries = 100

// publish publishes the ports of a container. Docker does not ask which ones were chosen.
func (d *Docker) publish(ctx context.Context, q portsRequest) (out empty, err error) {
	if len(q.Options.Ports) == 0 {
		return out, nil
	}
	var list []spec.Publish
	for _, m := range q.Options.Ports {
		p, err := m.publish()
		if err != nil {
			return out, err
		}
		if !slices.Contains(list, p) { // Docker sends one for 0.0.0.0 and one for ::
			list = append(list, p)
		}
	}
	start := rand.IntN(lastFree - firstFree)
	for try := range mostTries {
		chosen, choice := slices.Clone(list), false
		for i := range chosen {
			p, next := &chosen[i], try+i
			if p.HostPort == 0 {
				p.HostPort, p.Last, next = firstFree, lastFree, next+start
			}
			if n := int(p.Last) - int(p.HostPort) + 1; p.Last != 0 {
				p.HostPort, p.Last, choice = p.HostPort+uint16(next%n), 0, true
			}
		}
		if err = d.Attachments.Publish(ctx, d.connected(q.EndpointID), chosen); !choice || api.CodeOf(err) != api.CodeExists {
			break
		}
	}
	return out, err
}

func (d *Docker) unpublish(ctx context.Context, q struct{ EndpointID string }) (out empty, err error) {
	if id := d.connected(q.EndpointID); id != "" {
		err = d.Attachments.Publish(ctx, id, nil)
	}
	return out, err
}

// publish returns the mapping with the range of ports to choose from, or with port 0 for any.
func (m *portMapping) publish() (p spec.Publish, err error) {
	for _, name := range []string{"tcp", "udp", "sctp"} {
		if word.ProtocolNumber(name) == m.Proto {
			p.Protocol = name
		}
	}
	if p.Protocol == "" {
		return p, fmt.Errorf("publish %d/%d: not tcp, udp or sctp", m.Port, m.Proto)
	}
	if p.HostPort, p.Port = m.HostPort, m.Port; m.HostPortEnd > m.HostPort {
		p.Last = m.HostPortEnd
	}
	if m.HostIP == "" {
		return p, nil
	}
	if p.HostAddr, err = netip.ParseAddr(m.HostIP); err != nil {
		return p, fmt.Errorf("publish on %s: not an IP address", m.HostIP)
	}
	p.HostAddr = p.HostAddr.Unmap()
	p.Complete()
	return p, nil
}
