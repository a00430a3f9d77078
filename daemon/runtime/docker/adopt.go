package docker

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"nodenet/api"
	"nodenet/spec"
)

// Adopt connects running containers of Docker to a network of the cluster. A container
// that cannot be connected does not stop the others.
func (d *Docker) Adopt(ctx context.Context, nw *spec.Network, q api.AdoptRequest) []api.Adopted {
	a := adoption{client: d.client, runtime: "Docker", network: nw, dryRun: q.DryRun, connect: d.connect,
		outside: d.Outside, defaultServers: d.defaultServers(),
		missing: "nodenet has not created it there yet: see `nodectl status`"}
	d.mu.Lock()
	a.hasPriorities, a.keepsGateway = choosesApart(d.version), obeysPriorities(d.version)
	d.mu.Unlock()
	return a.run(ctx, q.Containers)
}

// connect makes `join` leave the container's default route alone.
func (d *Docker) connect(c *container, connect func() error) error {
	id := short(c.NetworkSettings.SandboxID)
	d.mu.Lock()
	d.adopted[id] = true
	d.mu.Unlock()
	defer func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.adopted, id)
	}()
	return connect()
}

// Adopt does with Podman's containers what Docker.Adopt does with those of Docker.
func (p *Podman) Adopt(ctx context.Context, nw *spec.Network, q api.AdoptRequest, outside Outside) []api.Adopted {
	a := adoption{client: p.client, runtime: "Podman", network: nw, dryRun: q.DryRun, keepsGateway: true, outside: outside,
		connect: func(_ *container, connect func() error) error { return connect() }, // its default route has the lower metric
		missing: fmt.Sprintf("run `podman network create -d %s %s` first", Driver, nw.Name)}
	return a.run(ctx, q.Containers)
}

type adoption struct {
	client  *client
	runtime string
	network *spec.Network
	dryRun  bool
	connect func(_ *container, connect func() error) error
	missing string // what to do when the runtime does not have the network
	// keepsGateway says that a container's ports stay on the network that they are on, also at its next start.
	keepsGateway bool
	// hasPriorities says the same, unless this network is the container's only dual-stack one.
	hasPriorities bool

	outside        Outside
	defaultServers []netip.Addr // see Docker.defaultServers
}

// obeysPriorities reports whether a version of Docker is 29.4.1 or later. Before, a dual-stack network is the gateway
// whatever its priority (moby: selectGatewayEndpoint).
func obeysPriorities(version string) bool {
	v := make([]int, 3)
	_, _ = fmt.Sscanf(version, "%d.%d.%d", &v[0], &v[1], &v[2]) // what is missing stays 0
	return slices.Compare(v, []int{29, 4, 1}) >= 0
}

// atOnce is how many containers are connected at the same time.
const atOnce = 4

// run connects containers by name, or all. Without the runtime there are none.
func (a *adoption) run(ctx context.Context, names []string) []api.Adopted {
	var list []struct {
		ID    string `json:"Id"`
		Names []string
	}
	err := a.client.call(ctx, http.MethodGet, "/containers/json", nil, nil, &list)
	if api.IsDown(err) {
		return nil
	}
	if err != nil {
		return []api.Adopted{{Runtime: a.runtime, Error: err.Error()}}
	}
	var out []api.Adopted
	var ids []string
	for _, c := range list {
		name := short(c.ID)
		if len(c.Names) > 0 {
			name = strings.TrimPrefix(c.Names[0], "/")
		}
		if len(names) == 0 || slices.Contains(names, name) {
			out, ids = append(out, api.Adopted{Runtime: a.runtime, Container: name}), append(ids, c.ID)
		}
	}
	if len(out) == 0 {
		return nil
	}
	refused := a.check(ctx)
	var g errgroup.Group
	g.SetLimit(atOnce)
	for i := range out {
		g.Go(func() error {
			err := refused
			if err == nil {
				err = a.adopt(ctx, ids[i], &out[i])
			}
			if r, ok := errors.AsType[*refusal](err); ok {
				err = errors.New(r.text) // the row names the runtime
			}
			if err != nil {
				out[i].Error = err.Error()
			}
			return nil
		})
	}
	g.Wait() // each row has its own error
	return out
}

// check returns why the runtime cannot use the network.
func (a *adoption) check(ctx context.Context) error {
	var have dockerNetwork
	err := a.client.call(ctx, http.MethodGet, "/networks/"+a.network.Name, nil, nil, &have)
	switch {
	case statusOf(err) == http.StatusNotFound:
		return fmt.Errorf("%s does not have the network %s: %s", a.runtime, a.network.Name, a.missing)
	case err == nil && have.Driver != Driver:
		return fmt.Errorf("%s has a network %s of its own, with the driver %s", a.runtime, a.network.Name, have.Driver)
	}
	return err
}

func (a *adoption) adopt(ctx context.Context, id string, out *api.Adopted) error {
	c, err := a.inspect(ctx, id)
	if err != nil {
		return err
	}
	if mode := c.HostConfig.NetworkMode; mode == "host" || mode == "none" || strings.HasPrefix(mode, "container:") {
		out.Result = "not connected: its network is " + mode
		return nil
	}
	for name, n := range c.NetworkSettings.Networks {
		addr, _ := netip.ParseAddr(n.IPAddress)
		addr6, _ := netip.ParseAddr(n.GlobalIPv6Address)
		if name == a.network.Name {
			out.Addr, out.Result = addr, "is connected already"
			return nil
		}
		// The cluster would give the address to somebody else.
		if a.network.Prefix.Contains(addr) || a.network.Prefix6.Contains(addr6) {
			return fmt.Errorf("its address on the network %s is in the range of %s: choose another network", name,
				a.network.Name)
		}
	}
	if a.takesPorts(c) {
		other := "a network without IPv6"
		if !a.hasPriorities {
			other += " whose name comes later in the alphabet"
		}
		return errors.New("Docker chose its published ports, and could not show those after its next start: " +
			"give it fixed ports, or choose " + other)
	}
	if err := a.checkPeers(ctx, c); err != nil {
		return err
	}
	if a.dryRun {
		out.Result = "would be connected"
		return nil
	}
	err = a.connect(c, func() error {
		return a.client.call(ctx, http.MethodPost, "/networks/"+a.network.Name+"/connect", nil,
			map[string]any{"Container": id, "EndpointConfig": map[string]int{"GwPriority": -1}}, nil) // from Docker 28 on
	})
	if err == nil {
		c, err = a.inspect(ctx, id)
	}
	if err != nil {
		return err
	}
	out.Result = "connected"
	out.Addr, _ = netip.ParseAddr(c.NetworkSettings.Networks[a.network.Name].IPAddress)
	return nil
}

// takesPorts reports whether the network would have to publish ports that Docker chooses at the next
// start. Docker publishes them on the network with the default route. That is the one with the most IP versions, and
// among those the first by priority, or before version 28 by name.
func (a *adoption) takesPorts(c *container) bool {
	if a.keepsGateway || a.network.Internal {
		return false
	}
	dual := a.network.Prefix6.IsValid()
	for name, n := range c.NetworkSettings.Networks {
		first := a.hasPriorities || name < a.network.Name
		if other := n.GlobalIPv6Address != ""; other && !dual || other == dual && first {
			return false
		}
	}
	for _, list := range c.HostConfig.PortBindings {
		for _, b := range list {
			if b.HostPort == "" || b.HostPort == "0" || strings.Contains(b.HostPort, "-") {
				return true
			}
		}
	}
	return c.HostConfig.PublishAllPorts
}

func (a *adoption) inspect(ctx context.Context, id string) (*container, error) {
	var c container
	return &c, a.client.call(ctx, http.MethodGet, "/containers/"+id+"/json", nil, nil, &c)
}
