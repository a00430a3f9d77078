package docker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"nodenet/daemon/runtime/driveropts"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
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

// sameNetworks spares Docker a pass for each change of the cluster.
func sameNetworks(was, now []spec.Network) bool { return reflect.DeepEqual(was, now) }

// pass is one comparison of Docker's networks with those of the cluster.
type pass struct {
	*Docker
	have     map[string]dockerNetwork // by name
	all      []summary                // containers
	warnings map[string]string
}

// applyNetworks carries over to the cluster what somebody did with Docker, and then makes Docker's list
// of networks complete.
func (d *Docker) applyNetworks(ctx context.Context, _ []spec.Network, _ reconcile.Why) (time.Duration, error) {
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
	p := &pass{Docker: d, have: map[string]dockerNetwork{}, warnings: map[string]string{}}
	for _, n := range list {
		p.have[n.Name] = n
	}
	d.containers.directory.setNetworks(maps.Clone(p.have))
	if err := d.Bridges.set(list); err != nil {
		d.Log.Warn("after a reboot, the first queries of Docker's containers may go to the host's upstreams", "err", err)
	}
	p.carryOverRemovals(ctx, list)
	for _, n := range list {
		p.addToCluster(ctx, n)
	}
	v := d.Store.Snapshot().View() // with those changes
	var errs []error
	wanted := map[string]bool{}
	for _, nw := range networksOf(v) {
		wanted[nw.Name] = true
		errs = append(errs, p.ensure(ctx, &nw))
	}
	for _, n := range list {
		if n.Driver == Driver && !wanted[n.Name] && d.isOver(n) {
			errs = append(errs, p.remove(ctx, n))
		}
	}
	errs = append(errs, p.readContainers(ctx))
	if errors.Join(errs...) == nil {
		errs = append(errs, p.removePlaceholders(ctx))
	}
	p.reconnect(ctx)
	d.addresses.forget(v)
	err := errors.Join(errs...)
	d.mu.Lock()
	defer d.mu.Unlock()
	for about, text := range p.warnings {
		if d.warnings[about] != text {
			d.Log.Warn(text)
		}
	}
	d.warnings, d.had = p.warnings, p.have
	if err == nil {
		d.offered = wanted
	}
	return 0, err
}

// warn sets what status says of a thing, unless the text is empty.
func (p *pass) warn(about, text string) {
	if text != "" {
		p.warnings[about] = text
	}
}

// carryOverRemovals takes up the networks that somebody has removed with Docker. dockerd takes a network
// out of its list before it tells the driver, so either may come first.
func (p *pass) carryOverRemovals(ctx context.Context, list []dockerNetwork) {
	isListed := func(id string) bool {
		return slices.ContainsFunc(list, func(n dockerNetwork) bool { return n.ID == id })
	}
	p.mu.Lock()
	for _, n := range p.had {
		if n.Driver == Driver && !isListed(n.ID) {
			p.noteDeleted(n.ID)
		}
	}
	ids := slices.Collect(maps.Keys(p.deleted))
	p.mu.Unlock()
	for _, id := range ids {
		if isListed(id) {
			continue // an event follows
		}
		p.removeFromCluster(ctx, id)
		p.mu.Lock()
		close(p.deleted[id])
		delete(p.deleted, id)
		p.mu.Unlock()
	}
}

// noteDeleted notes that a network is gone from Docker, unless we removed it. The caller holds mu.
func (d *Docker) noteDeleted(id string) {
	if d.version != "" && !d.removed[id] && d.deleted[id] == nil {
		d.deleted[id] = make(chan struct{})
	}
}

// awaitRemovals waits until it is decided which of the networks that Docker has removed leave the cluster.
func (d *Docker) awaitRemovals(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*askTime)
	defer cancel()
	d.mu.Lock()
	pending := slices.Collect(maps.Values(d.deleted))
	d.mu.Unlock()
	for _, decided := range pending {
		select {
		case <-decided:
		case <-ctx.Done():
		}
	}
}

// addToCluster makes a network that somebody has just made with Docker one of the cluster.
func (p *pass) addToCluster(ctx context.Context, n dockerNetwork) {
	p.mu.Lock()
	made := p.made[n.ID]
	p.mu.Unlock()
	if made == nil {
		return
	}
	nw := *made
	nw.Name = n.Name
	nw.Namespace = cmp.Or(nw.Namespace, word.AsLabel(n.Name)) // as in Docker, names mean something within their network
	_, err := p.Networks.Add(ctx, nw)
	if err != nil {
		p.Log.Error("a network that was created with Docker is removed again", "network", n.Name, "err", err)
		err = p.remove(ctx, n)
	}
	if err != nil {
		p.Log.Error("remove network from Docker", "network", n.Name, "err", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.made, n.ID)
	delete(p.asked, nw.Prefix)
	delete(p.asked, nw.Prefix6)
}

// ensure makes a network in Docker, or makes it again where it changed.
func (p *pass) ensure(ctx context.Context, of *spec.Network) error {
	nw, have := inDocker(of), p.have[of.Name]
	switch {
	case have.ID == "":
	case have.Driver != Driver:
		p.warn("network "+nw.Name, fmt.Sprintf("Docker has a network %s of its own, with the driver %s: containers "+
			"cannot use that of the cluster until one of them has another name", nw.Name, have.Driver))
		return nil
	case fits(have, nw):
		p.warn("options "+nw.Name, driveropts.Notice(nw.Name, have.Options))
		return p.noteMade(ctx, have)
	default:
		if err := p.remove(ctx, have); err != nil || p.have[nw.Name].ID != "" {
			return err
		}
	}
	sn := p.Store.Snapshot()
	if was := p.note(sn, state.EndpointDocker, nw.Name); was.Made == versionOf(sn, nw.Name) {
		nw.Labels, nw.Options = was.Labels, was.Options
	}
	var made struct {
		ID string `json:"Id"`
	}
	err := p.client.call(ctx, http.MethodPost, "/networks/create", nil, nw, &made)
	if _, ok := p.Network(p.Store.Snapshot(), nw.Name); err != nil && !ok {
		return nil // it has just been removed
	}
	if err != nil {
		return fmt.Errorf("create network %s in Docker: %w", nw.Name, err)
	}
	p.Log.Info("created a network in Docker", "network", nw.Name)
	nw.ID = made.ID
	p.have[nw.Name] = nw
	return p.noteMade(ctx, nw)
}

// noteMade remembers a network that a person has made with this Docker, and follows it to its next ID
// when it has come back.
func (p *pass) noteMade(ctx context.Context, n dockerNetwork) error {
	return p.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
		return p.noted(sn, state.EndpointDocker, n.Name, func(note *state.RuntimeNetwork) {
			switch {
			case note.ID == n.ID:
			case n.byHand():
				note.ID, note.Made, note.Labels, note.Options = n.ID, versionOf(sn, n.Name), n.Labels, n.Options
			case note.Made != 0:
				note.ID = n.ID
			}
		})
	})
}

// byHand reports whether a person has made a network with Docker, and not this package.
func (n *dockerNetwork) byHand() bool { return n.IPAM.Options[optionNetwork] == "" }

// readContainers notes the networks and the fixed addresses of all containers.
func (p *pass) readContainers(ctx context.Context) (err error) {
	if p.all, err = p.client.allContainers(ctx); err != nil {
		return err
	}
	used, fixed := map[string]bool{}, map[netip.Addr]bool{}
	for _, c := range p.all {
		for name, n := range c.NetworkSettings.Networks {
			if p.have[name].Driver != Driver {
				continue
			}
			used[name] = true
			if a, err := netip.ParseAddr(n.IPAMConfig.IPv4Address); err == nil && a.Is4() {
				fixed[a] = true
			}
		}
	}
	return p.Ensure(ctx, func(sn *state.Snapshot) (ops []state.Op) {
		for name := range used {
			ops = append(ops, p.noted(sn, state.EndpointDocker, name, func(n *state.RuntimeNetwork) { n.Used = true })...)
		}
		return append(ops, fixedOps(sn, fixed)...)
	})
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
	return slices.Equal(subnets(have), subnets(want)) ||
		have.byHand() && len(want.IPAM.Config) > 0 && slices.Equal(subnets(have), []string{want.IPAM.Config[0].Subnet})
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

// remove removes a network from Docker, unless running containers use it.
func (p *pass) remove(ctx context.Context, n dockerNetwork) error {
	p.mu.Lock()
	p.removed[n.ID] = true
	p.mu.Unlock()
	switch err := p.client.call(ctx, http.MethodDelete, "/networks/"+n.ID, nil, nil, nil); {
	case err == nil:
		p.Log.Info("removed a network from Docker", "network", n.Name)
	case statusOf(err) == http.StatusForbidden:
		p.warn("network "+n.Name, "network "+n.Name+" changed or is gone, but containers here still use it: stop them")
		return nil
	case statusOf(err) != http.StatusNotFound:
		return fmt.Errorf("remove network %s from Docker: %w", n.Name, err)
	}
	delete(p.have, n.Name)
	return nil
}
