package docker

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/reconcile"
	"nodenet/spec"
	"nodenet/spec/word"
	"nodenet/state"
)

// networksOf are the networks that Docker shall have.
func networksOf(v *state.View) []spec.Network {
	var out []spec.Network
	for i := range v.Networks {
		if nw := v.Networks[i].Network; nw.Source != spec.FromCNI {
			out = append(out, nw)
		}
	}
	return out
}

// inDocker is a network as Docker shall have it. It is not internal there, because
// Docker's resolver would answer no names of other machines then; the balancer's rules
// keep an internal network apart.
func inDocker(nw *spec.Network) dockerNetwork {
	out := dockerNetwork{Name: nw.Name, Driver: Driver, EnableIPv6: nw.Prefix6.IsValid(),
		IPAM: ipamConfig{Driver: Driver, Options: map[string]string{optionNetwork: nw.Name}}}
	for _, p := range []netip.Prefix{nw.Prefix, nw.Prefix6} {
		if p.IsValid() { // without a subnet, --ip would be refused
			out.IPAM.Config = append(out.IPAM.Config, ipamPool{p.String()})
		}
	}
	return out
}

// applyNetworks makes Docker's list of networks complete.
func (d *Docker) applyNetworks(ctx context.Context, want []spec.Network, _ reconcile.Why) (time.Duration, error) {
	d.mu.Lock()
	running := d.version != ""
	d.mu.Unlock()
	if !running {
		return 0, nil // follow wakes the loop when there is a Docker
	}
	var list []dockerNetwork
	if err := d.client.call(ctx, http.MethodGet, "/networks", nil, nil, &list); err != nil {
		return 0, err
	}
	have := map[string]dockerNetwork{}
	for _, n := range list {
		have[n.Name] = n
	}
	var errs []error
	wanted := map[string]bool{}
	for i := range want {
		nw := inDocker(&want[i])
		wanted[nw.Name] = true
		errs = append(errs, d.ensure(ctx, nw, have[nw.Name]))
	}
	for _, n := range list {
		if n.Driver == Driver && !wanted[n.Name] && d.isOver(n) {
			errs = append(errs, d.remove(ctx, n))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return 0, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.offered = wanted
	return 0, nil
}

// ensure makes a network in Docker, or makes it again where it changed.
func (d *Docker) ensure(ctx context.Context, nw, have dockerNetwork) error {
	switch {
	case have.ID == "":
	case have.Driver != Driver:
		d.warn("network "+nw.Name, "Docker has a network %s of its own, with the driver %s: containers cannot use that of "+
			"the cluster until one of them has another name", nw.Name, have.Driver)
		return nil
	case fits(have, nw):
		d.warn("network "+nw.Name, "")
		return nil
	default:
		if err := d.remove(ctx, have); err != nil {
			return err
		}
	}
	d.warn("network "+nw.Name, "")
	err := d.client.call(ctx, http.MethodPost, "/networks/create", nil, nw, nil)
	if _, ok := d.Network(d.Store.Snapshot(), nw.Name); err != nil && !ok {
		return nil // it has just been removed
	}
	if err != nil {
		return fmt.Errorf("make network %s in Docker: %w", nw.Name, err)
	}
	d.Log.Info("made a network in Docker", "network", nw.Name)
	return nil
}

// fits reports whether containers can use a network in Docker as it is. In one that a
// person made there, Docker need not know of IPv6: see createEndpoint.
func fits(have, want dockerNetwork) bool {
	subnets := func(n dockerNetwork) (out []string) {
		for _, p := range n.IPAM.Config {
			out = append(out, p.Subnet)
		}
		slices.Sort(out)
		return out
	}
	byHand := have.IPAM.Options[optionNetwork] == ""
	return slices.Equal(subnets(have), subnets(want)) ||
		byHand && len(want.IPAM.Config) > 0 && slices.Equal(subnets(have), []string{want.IPAM.Config[0].Subnet})
}

// isOver reports whether a network of ours in Docker is one that the cluster has no more.
// One that the cluster never had is left alone until a peer has told all networks.
func (d *Docker) isOver(n dockerNetwork) bool {
	sn := d.Store.Snapshot()
	if _, usable := d.Network(sn, n.Name); !usable && sn.Has(state.ID{Class: state.Owner, Kind: state.KindNetwork,
		Owner: d.Self, Key: n.Name}) {
		return false // a newer version has written it
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.made[n.ID] == nil && (d.offered[n.Name] || d.IsSynced())
}

// remove removes a network from Docker, unless containers use it.
func (d *Docker) remove(ctx context.Context, n dockerNetwork) error {
	d.mu.Lock()
	d.removed[n.ID] = true
	d.mu.Unlock()
	err := d.client.call(ctx, http.MethodDelete, "/networks/"+n.ID, nil, nil, nil)
	switch {
	case statusOf(err) == http.StatusForbidden:
		d.warn("network "+n.Name, "network %s changed or is gone, but containers here still use it: stop them", n.Name)
		return nil
	case statusOf(err) == http.StatusNotFound:
		return nil
	case err != nil:
		return fmt.Errorf("remove network %s from Docker: %w", n.Name, err)
	}
	d.Log.Info("removed a network from Docker", "network", n.Name)
	return nil
}

// warn sets what status says of a thing; an empty text takes it back.
func (d *Docker) warn(about, format string, a ...any) {
	d.mu.Lock()
	defer d.mu.Unlock()
	was := d.warnings[about]
	if format == "" {
		delete(d.warnings, about)
		return
	}
	if d.warnings[about] = fmt.Sprintf(format, a...); d.warnings[about] != was {
		d.Log.Warn(d.warnings[about])
	}
}

// networkEvent carries over to the cluster what somebody did with Docker.
func (d *Docker) networkEvent(ctx context.Context, e event) {
	name := e.Actor.Attributes["name"]
	if e.Actor.Attributes["type"] != Driver {
		return
	}
	d.mu.Lock()
	made, ours := d.made[e.Actor.ID], d.removed[e.Actor.ID]
	d.mu.Unlock()
	switch {
	case e.Action == "create" && made != nil:
		d.addToCluster(ctx, e.Actor.ID, name, *made)
	case e.Action == "destroy" && !ours:
		// One that is in use or declared in a Nodefile comes back.
		if err := d.Networks.Remove(ctx, name); err != nil && api.CodeOf(err) != api.CodeNotFound {
			d.Log.Warn("a network that was removed with Docker stays", "network", name, "err", err)
		}
		d.networks.Wake()
	}
}

func (d *Docker) addToCluster(ctx context.Context, id, name string, nw spec.Network) {
	nw.Name = name
	nw.Namespace = word.AsLabel(name) // as in Docker, names mean something within their network
	_, err := d.Networks.Add(ctx, nw)
	if err != nil {
		d.Log.Error("a network that was made with Docker is removed again", "network", name, "err", err)
		err = d.remove(ctx, dockerNetwork{ID: id, Name: name})
	}
	if err != nil {
		d.Log.Error("remove network from Docker", "network", name, "err", err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.made, id)
	delete(d.asked, nw.Prefix)
	delete(d.asked, nw.Prefix6)
}
