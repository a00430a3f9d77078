package docker

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"nodenet/config"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/systemd"
	"nodenet/internal/controller"
	"nodenet/internal/state"
)

// Only Podman's API has the labels of its containers, and many distributions leave its socket off. So the daemon starts
// that unit while Podman has containers on nodenet's networks. The socket is root's alone. The unit is not enabled, so
// the change ends with the next boot, like the marker in /run that records it.

const podmanUnit = "podman.socket"

// units starts and stops units of the host.
type units interface {
	// Loaded reports whether a unit is installed and not masked.
	Loaded(ctx context.Context, unit string) bool
	Enabled(ctx context.Context, unit string) bool
	Do(ctx context.Context, verb, unit string) error
}

type hostUnits struct{}

func (hostUnits) Loaded(ctx context.Context, unit string) bool  { return systemd.Loaded(ctx, unit) }
func (hostUnits) Enabled(ctx context.Context, unit string) bool { return systemd.Enabled(ctx, unit) }
func (hostUnits) Do(ctx context.Context, verb, unit string) error {
	return systemd.Do(ctx, verb, unit)
}

// socketUnit is podman.socket.
type socketUnit struct {
	units  units  // nil: the daemon has nothing to do with the host's Podman, see apiSocket
	marker string // exists if nodenet has started the unit
}

func newSocketUnit(control string) socketUnit {
	u := socketUnit{marker: filepath.Join(filepath.Dir(control), "podman-socket-started")}
	if control == config.DefaultSocket {
		u.units = hostUnits{}
	}
	return u
}

// exists reports false if the host has no such unit, or has masked it.
func (u socketUnit) exists(ctx context.Context) bool {
	return u.units != nil && u.units.Loaded(ctx, podmanUnit)
}

// start reports false unless the unit exists.
func (u socketUnit) start(ctx context.Context) (started bool, _ error) {
	if !u.exists(ctx) {
		return false, nil
	}
	if err := u.units.Do(ctx, "start", podmanUnit); err != nil {
		return false, err
	}
	if err := os.WriteFile(u.marker, nil, 0o600); err != nil {
		return true, fmt.Errorf("record the start of %s: %w", podmanUnit, err)
	}
	return true, nil
}

// undo stops the unit if start has started it, unless the user has enabled it since.
func (u socketUnit) undo(ctx context.Context) (done []string, _ error) {
	if _, err := os.Stat(u.marker); u.units == nil || errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if u.units.Loaded(ctx, podmanUnit) && !u.units.Enabled(ctx, podmanUnit) {
		if err := u.units.Do(ctx, "stop", podmanUnit); err != nil {
			return nil, err
		}
		done = []string{"systemctl stop " + podmanUnit}
	}
	return done, os.Remove(u.marker)
}

// CleanupPodman stops Podman's socket if the daemon with a control socket has started it. It returns what it did.
func CleanupPodman(ctx context.Context, control string) ([]string, error) {
	return newSocketUnit(control).undo(ctx)
}

// keepSocket starts the socket while attached containers need it.
func (p *Podman) keepSocket(ctx context.Context) error {
	return p.Keep(ctx, controller.Task{
		Name: "socket of Podman", Wake: p.containers.down,
		Only: func(r *state.Record) bool {
			e, ok := r.Val().(*state.Endpoint)
			return ok && r.ID.Owner == p.Self && e.Kind == state.EndpointPodman && e.Pending()
		},
		Do: func(ctx context.Context) error {
			if len(p.containers.attached()) == 0 || p.client.listens() {
				return nil
			}
			started, err := p.socket.start(ctx)
			if started && p.client.listens() {
				p.Log.Info("started " + podmanUnit + " to read the labels of containers")
				reconcile.Wake(p.containers.wake)
			}
			return err
		},
	})
}
