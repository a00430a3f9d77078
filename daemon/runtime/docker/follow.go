package docker

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// follow takes up Docker's events, for as long as there is a Docker.
func (d *Docker) follow(ctx context.Context) error {
	if !d.Begin(ctx) {
		return nil
	}
	defer d.containers.work.Wait()
	d.client.follow(ctx, func() {
		d.following.Store(true)
		d.containers.found()
		d.started()
	}, func(e event) {
		if e.Action == "start" {
			d.started()
		}
		d.containers.event(ctx, e)
		if e.Action == "destroy" { // it may have stopped before this process started
			d.addresses.recall(d.Store.Snapshot(), d.Now())
		}
		d.addresses.event(e, d.Now())
		if e.Type == "network" && e.Actor.Attributes["type"] == Driver || e.Action == "create" {
			d.networks.Wake() // a new container may have a static address, and a new network a bridge
		}
	}, func(err error) {
		d.following.Store(false)
		d.containers.lost()
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.version != "" {
			d.Log.Info("Docker has ended", "err", err)
		}
		d.version, d.had = "", nil
	})
	return nil
}

func (d *Docker) started() {
	if d.Started != nil {
		d.Started()
	}
}

// greet asks for the version of a Docker that has not answered yet. Its networks are made after that,
// so it waits until no event about them can be missed.
func (d *Docker) greet(ctx context.Context) error {
	d.mu.Lock()
	known := d.version != ""
	d.mu.Unlock()
	if known || !d.following.Load() {
		return nil
	}
	version, err := d.client.version(ctx)
	if err != nil {
		return err
	}
	d.Log.Info("found Docker", "version", version)
	d.mu.Lock()
	d.version = version
	d.mu.Unlock()
	d.networks.Wake()
	return nil
}

// listed is a container in Docker's list.
type listed struct {
	ID              string `json:"Id"`
	State           string
	NetworkSettings struct{ Networks map[string]struct{} }
}

// list returns all containers, or those that run and may have one of the endpoints.
func (d *Docker) list(ctx context.Context, all bool, endpoints []*state.Endpoint) (ids []string, _ error) {
	var list []listed
	if err := d.client.call(ctx, http.MethodGet, "/containers/json", url.Values{"all": {fmt.Sprint(all)}}, nil,
		&list); err != nil {
		return nil, fmt.Errorf("list containers: %w", err)
	}
	for _, c := range list {
		on := func(e *state.Endpoint) bool { _, ok := c.NetworkSettings.Networks[e.Network]; return ok }
		if c.State == "dead" { // Docker often cannot inspect these
			continue
		}
		if all || len(c.NetworkSettings.Networks) == 0 || slices.ContainsFunc(endpoints, on) {
			ids = append(ids, c.ID)
		}
	}
	return ids, nil
}

// startTime is how long a container may take from its first interface until Docker knows its sandbox.
const startTime = time.Minute

func (d *Docker) readAll(ctx context.Context) error {
	if err := d.greet(ctx); err != nil {
		return err
	}
	return d.readAttached(ctx)
}

// readAttached describes all containers. It detaches those that ended while this daemon did not answer dockerd,
// but only if Docker has answered every question.
func (d *Docker) readAttached(ctx context.Context) error {
	began, left := d.Now(), d.containers.attached()
	if len(left) == 0 {
		return nil
	}
	running, err := d.list(ctx, false, left)
	if err != nil {
		return err
	}
	found, errs := d.containers.readEach(ctx, running)
	accounted := func(e *state.Endpoint) bool {
		return slices.Contains(found, spec.AttachmentID(e.ID)) || began.Sub(time.Unix(e.Created, 0)).Abs() < startTime
	}
	if left = slices.DeleteFunc(left, accounted); len(left) == 0 || errors.Join(errs...) != nil {
		return errors.Join(errs...)
	}
	// A container that is still starting is not among those that run. The answer about it comes once it does.
	others, err := d.list(ctx, true, nil)
	if err != nil {
		return err
	}
	found, errs = d.containers.readEach(ctx, slices.DeleteFunc(others,
		func(id string) bool { return slices.Contains(running, id) }))
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for _, e := range slices.DeleteFunc(left, accounted) {
		if err := d.Attachments.Detach(ctx, api.DetachRequest{ID: e.ID}); err != nil {
			errs = append(errs, fmt.Errorf("detach %s, which has ended: %w", e.Title(), err))
		}
	}
	return errors.Join(errs...)
}
