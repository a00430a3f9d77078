package docker

import (
	"context"
	"errors"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// dockerd gives up a call that nobody answers. The endpoint of a container that ended then stays, with its
// address and its ports. Docker's API cannot be asked within a call, but the kernel shows such an endpoint:
// dockerd has moved the container's interface back to the node. That is also where it is before the
// container starts, so an endpoint is only removed when it is in another's way.

// startsWithin is how long dockerd may take from a container's address to moving its interface.
const startsWithin = time.Minute

// starts are the reservations and endpoints that this process has made and dockerd has not left. The zero
// value has none.
type starts struct{ began sync.Map } // time.Time by ID

func (s *starts) begin(id string, now time.Time) {
	for old := range s.began.Range {
		if !s.underWay(old.(string), now) {
			s.began.Delete(old)
		}
	}
	s.began.Store(id, now)
}

func (s *starts) end(id string) { s.began.Delete(id) }

// underWay reports whether dockerd may be about to start the container of an endpoint.
func (s *starts) underWay(id string, now time.Time) bool {
	at, ok := s.began.Load(id)
	return ok && now.Sub(at.(time.Time)) < startsWithin
}

// isStale reports whether an endpoint is one of Docker's that no container has.
func (d *Docker) isStale(e *state.Endpoint) bool {
	if e.Kind != state.EndpointDocker || d.starts.underWay(e.ID, d.Now()) {
		return false
	}
	return isReservation(e) || d.HasLink != nil && d.HasLink(spec.PeerName(e.ID))
}

// pastStale calls try. If something that it asks for is taken, it removes the stale endpoints that are
// in the way and calls it once more.
func (d *Docker) pastStale(ctx context.Context, try func() error, inTheWay func(*state.Endpoint) bool) error {
	err := try()
	if code := api.CodeOf(err); code != api.CodeExists && code != api.CodeExhausted {
		return err
	}
	removed, failed := d.removeStale(ctx, inTheWay)
	if !removed {
		return errors.Join(err, failed)
	}
	return try()
}

func (d *Docker) removeStale(ctx context.Context, which func(*state.Endpoint) bool) (removed bool, _ error) {
	for e := range state.Of[state.Endpoint](d.Store.Snapshot(), d.Self) {
		if !which(e) || !d.isStale(e) {
			continue
		}
		if err := d.detach(ctx, e); err != nil {
			return false, err
		}
		d.Log.Info("removed the endpoint of a container that has ended", "endpoint", e.ID, "addrs", e.Addrs)
		removed = true
		if len(e.Addrs) > 0 {
			d.addresses.released(e.Addrs[0], d.Now())
		}
	}
	return removed, nil
}

// detach removes an endpoint or a reservation.
func (d *Docker) detach(ctx context.Context, e *state.Endpoint) error {
	defer d.holdPorts()
	d.starts.end(e.ID)
	d.addresses.belongsTo(e)
	return d.Attachments.Detach(ctx, api.DetachRequest{ID: e.ID})
}
