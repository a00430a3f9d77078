package docker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

const (
	// addressSpace marks pools of this IPAM driver.
	addressSpace = "nodenet"
	// optionNetwork is the option of a pool that belongs to an existing network of the cluster.
	optionNetwork = "network"
	// Options of a request for an address.
	optionAddressType = "RequestAddressType"
	optionMAC         = "com.docker.network.endpoint.macaddress"
	optionName        = "com.docker.network.endpoint.name" // of the container, from Docker 29 on
	typeGateway       = "com.docker.network.gateway"
)

// poolRequest comes before the network exists, and without its name.
type poolRequest struct {
	Pool, SubPool string
	Options       map[string]string
	V6            bool
}

// pool is a network's range. Its ID is the range itself, so that nothing has to be remembered.
type pool struct {
	PoolID string
	Pool   string
	Data   map[string]string
}

func (d *Docker) requestPool(ctx context.Context, q poolRequest) (*pool, error) {
	name := q.Options[optionNetwork]
	if name == "" {
		d.awaitRemovals(ctx) // it may replace a network that was removed a moment ago
	}
	v := d.Store.Snapshot().View()
	if q.SubPool != "" {
		return nil, fmt.Errorf("--ip-range %s: every node allocates addresses from its own part of the network, leave it out",
			q.SubPool)
	}
	var p netip.Prefix
	var err error
	switch {
	case name != "":
		nw := v.Network(name)
		if nw == nil {
			return nil, fmt.Errorf("network %s: the cluster has none of this name, see `nodectl network ls`", name)
		}
		if p = nw.Prefix; q.V6 {
			p = nw.Prefix6
		}
		if !p.IsValid() {
			return nil, fmt.Errorf("network %s has no IPv6 prefix", name)
		}
	case q.Pool != "":
		if p, err = netip.ParsePrefix(q.Pool); err != nil {
			return nil, fmt.Errorf("subnet %s: not a prefix", q.Pool)
		}
		if nw := find(v, func(nw *spec.Network) bool { return nw.Prefix.Overlaps(p) || nw.Prefix6.Overlaps(p) }); nw != nil {
			return nil, fmt.Errorf("subnet %s overlaps %s of network %s: choose another --subnet, or leave it out", p,
				nw.Prefix, nw.Name)
		}
	case q.V6:
		return nil, errors.New("--ipv6 needs an IPv4 and an IPv6 --subnet. Without --ipv6, containers have IPv6 addresses if the " +
			"cluster's other networks do")
	default:
		d.mu.Lock()
		p = d.Networks.Free(slices.Collect(maps.Keys(d.asked))...)
		d.mu.Unlock()
		if !p.IsValid() {
			return nil, errors.New("no private range is free: give one with --subnet")
		}
	}
	if name == "" {
		d.mu.Lock()
		d.asked[p] = true
		d.mu.Unlock()
	}
	return &pool{p.String(), p.String(), map[string]string{}}, nil
}

func (d *Docker) releasePool(_ context.Context, q struct{ PoolID string }) (empty, error) {
	if p, err := netip.ParsePrefix(q.PoolID); err == nil {
		d.mu.Lock()
		delete(d.asked, p)
		d.mu.Unlock()
	}
	return empty{}, nil
}

// find returns the first network that fits, or nil.
func find(v *state.View, fits func(*spec.Network) bool) *spec.Network {
	for i := range v.Networks {
		if fits(&v.Networks[i].Network) {
			return &v.Networks[i].Network
		}
	}
	return nil
}

type addressRequest struct {
	PoolID, Address string
	Options         map[string]string
}

type address struct {
	Address string
	Data    map[string]string
}

func (d *Docker) requestAddress(ctx context.Context, q addressRequest) (*address, error) {
	p, err := netip.ParsePrefix(q.PoolID)
	if err != nil {
		return nil, fmt.Errorf("pool %q: not one of this driver", q.PoolID)
	}
	var want netip.Addr
	if q.Address != "" {
		if want, err = netip.ParseAddr(q.Address); err != nil {
			return nil, fmt.Errorf("address %s: not an IP address", q.Address)
		}
	}
	if q.Options[optionAddressType] == typeGateway {
		// Docker only shows it. The gateway of a container is its node's bridge: see join.
		return &address{netip.PrefixFrom(cmp.Or(want, p.Masked().Addr().Next()), p.Bits()).String(), nil}, nil
	}
	if err := d.WaitDeclared(ctx); err != nil {
		return nil, err
	}
	nw, err := d.awaitNetwork(ctx, p)
	if err != nil {
		return nil, err
	}
	if p.Addr().Is6() {
		return d.address6(nw, want, q.Options[optionMAC])
	}
	i, name := spec.Interface{Network: nw.Name, MAC: q.Options[optionMAC]}, q.Options[optionName]
	var got netip.Prefix
	err = d.pastStale(ctx, func() (err error) {
		if want.IsValid() {
			got, err = d.reserve(ctx, i, want)
		} else {
			got, err = d.reserveAny(ctx, i, name)
		}
		return err
	}, func(e *state.Endpoint) bool {
		return e.Network == nw.Name && (!want.IsValid() || slices.Contains(e.Addrs, want))
	})
	if err != nil {
		return nil, err
	}
	d.addresses.given(got.Addr(), name, want.IsValid())
	return &address{got.String(), nil}, nil
}

// reserve takes an address for a container; invalid: the next one.
func (d *Docker) reserve(ctx context.Context, i spec.Interface, a netip.Addr) (netip.Prefix, error) {
	if a.IsValid() {
		i.Addrs = []spec.InterfaceAddr{spec.Wanted(a)}
	}
	id, got, err := d.Attachments.Reserve(ctx, state.EndpointDocker, i)
	if err != nil {
		return netip.Prefix{}, err
	}
	d.starts.begin(id, d.Now())
	return got.Addrs[0].Prefix, nil
}

// reserveAny takes the address that a container probably had before, or else the next one.
func (d *Docker) reserveAny(ctx context.Context, i spec.Interface, container string) (netip.Prefix, error) {
	var blocks []netip.Prefix
	sn := d.Store.Snapshot()
	if nw := sn.View().Network(i.Network); nw != nil {
		blocks = nw.Own
	}
	for _, r := range state.Find[spec.Reservation](sn, state.ReservedFor(i.MAC, "", "", "")...) {
		if r.Network == i.Network && r.For(i.MAC, "", "", "") {
			return d.reserve(ctx, i, netip.Addr{}) // the operator's choice comes before a guess
		}
	}
	shadows := map[netip.Addr]bool{}
	for s := range state.Of[state.Shadow](sn, d.Self) {
		shadows[s.Addr] = true
	}
	if container == "" {
		list := d.listSoon(ctx)
		container = onlyStopped(list, i.Network)
		if err := d.noteFixed(ctx, list, i.Network); err != nil {
			return netip.Prefix{}, err
		}
	}
	sn = d.Store.Snapshot()
	d.addresses.recall(sn, d.Now())
	for {
		former := d.addresses.take(container, blocks, shadows, d.Now())
		if isStatic(sn, i.Network, former) {
			continue
		}
		got, err := d.reserve(ctx, i, former)
		if !former.IsValid() || api.CodeOf(err) != api.CodeExists { // another workload may have it by now
			return got, err
		}
	}
}

// listTime is how long a container's start may wait for Docker's list of containers.
const listTime = 2 * time.Second

// listSoon returns all containers, or none if Docker does not respond. A Docker that is starting answers no requests.
func (d *Docker) listSoon(ctx context.Context) []summary {
	if !d.following.Load() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, listTime)
	defer cancel()
	list, err := d.client.allContainers(ctx)
	if err != nil {
		return nil
	}
	return list
}

// onlyStopped returns the name of the one container of a network that is not running; empty: there are none or several.
func onlyStopped(all []summary, network string) string {
	list := slices.DeleteFunc(slices.Clone(all),
		func(c summary) bool { return !c.has(network) || !c.isStopped() && c.State != "restarting" })
	if len(list) != 1 {
		return ""
	}
	return list[0].name()
}

// address6 returns the IPv6 address that belongs to the IPv4 address of a container.
func (d *Docker) address6(nw *spec.Network, want netip.Addr, mac string) (*address, error) {
	var last *state.Endpoint // one with a fixed MAC may have left another
	for e := range state.Of[state.Endpoint](d.Store.Snapshot(), d.Self) {
		if isReservation(e) && e.Network == nw.Name && e.MAC == mac && (last == nil || e.Created > last.Created) {
			last = e
		}
	}
	if last == nil {
		return nil, fmt.Errorf("network %s: no IPv4 address was requested for the container", nw.Name)
	}
	a := nw.Twin(last.Addrs[0])
	if want.IsValid() && want != a {
		return nil, fmt.Errorf("--ip6 %s: %s goes with %s: ask for --ip %s, or leave --ip6 out", want, a, last.Addrs[0],
			cmp.Or(spec.Untwin(nw.Prefix, nw.Prefix6, want).String(), "as well"))
	}
	return &address{netip.PrefixFrom(a, 128-(32-last.PrefixLen)).String(), nil}, nil
}

func (d *Docker) releaseAddress(ctx context.Context, q struct{ PoolID, Address string }) (empty, error) {
	a, err := netip.ParseAddr(q.Address)
	if err != nil {
		return empty{}, fmt.Errorf("address %s: not an IP address", q.Address)
	}
	if !a.Is4() {
		return empty{}, nil // it goes with the IPv4 address
	}
	has := func(e *state.Endpoint) bool { return slices.Contains(e.Addrs, a) }
	if e := d.reservation(a); e != nil {
		err = d.detach(ctx, e)
	} else { // that of a connected container went with its endpoint, unless that call was lost
		_, err = d.removeStale(ctx, has)
	}
	if err == nil {
		d.addresses.released(a, d.Now())
	}
	return empty{}, err
}

// reservation is the endpoint of an address that waits for its container, or nil.
func (d *Docker) reservation(a netip.Addr) *state.Endpoint {
	for _, e := range state.FindOwn[state.Endpoint](d.Store.Snapshot(), state.ByAddr(a)) {
		if isReservation(e) {
			return e
		}
	}
	return nil
}

// awaitNetwork finds the network with a range. One that was just made with Docker takes a
// moment until the cluster has it.
func (d *Docker) awaitNetwork(ctx context.Context, p netip.Prefix) (*spec.Network, error) {
	feed := d.Store.Subscribe()
	defer feed.Close()
	for {
		nw := find(d.Store.Snapshot().View(), func(nw *spec.Network) bool { return nw.Prefix == p || nw.Prefix6 == p })
		if nw != nil {
			return nw, nil
		}
		select {
		case <-feed.C():
			feed.Take()
		case <-ctx.Done():
			return nil, fmt.Errorf("the cluster has no network with the range %s any more: stop all of this network's "+
				"containers on this host, so that nodenet can replace or remove it", p)
		}
	}
}
