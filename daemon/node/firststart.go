package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"nodenet/config"
	"nodenet/daemon/hostchange"
	"nodenet/daemon/statedir"
	"nodenet/gossip/identity"
	"nodenet/internal/base/systemd"
)

// This file guards the daemon's first start in a cluster, on a host that already does other work.

// ErrHeldBack is what Run returns if FirstStart or Join has found that the daemon breaks this host.
var ErrHeldBack = statedir.ErrHeldBack

// FirstStart calls start, which starts the unit, unless the daemon would break the host. If it does break something, it
// is stopped again. Either way it is held back then, also at the next boot. A node that has a cluster is just started.
func FirstStart(ctx context.Context, o Options, start func(context.Context) error) (notices []string, _ error) {
	cfg, err := loadConfig(o)
	if err != nil || hasCluster(cfg) { // the unit reports an invalid Nodefile
		return nil, start(ctx)
	}
	cfg, notices, err = checkNew(ctx, o, cfg)
	if err != nil {
		return nil, holdBack(o, err)
	}
	notices = append(notices, prepareForDocker(ctx, cfg)...)
	return notices, guardedStart(ctx, o, cfg, start)(ctx)
}

// CheckHost runs the checks of Join for a cluster with some choices, or else those of FirstStart. It changes nothing.
func CheckHost(ctx context.Context, o Options, joining *config.Choices) (cfg *config.Config, notices []string, err error) {
	cfg, err = loadConfig(o)
	switch {
	case err != nil:
	case joining != nil:
		o.choices = &config.Choices{Ports: joining.Ports, Ranges: cfg.Cluster.AutoRanges.Of(joining.Ranges)}
		if cfg, err = loadConfig(o); err == nil {
			notices, err = hostchange.CheckJoin(ctx, cfg)
		}
	case !hasCluster(cfg):
		return checkNew(ctx, o, cfg)
	}
	return cfg, notices, err
}

// checkNew checks the host against the configuration that a new cluster would have, and returns that.
func checkNew(ctx context.Context, o Options, cfg *config.Config) (*config.Config, []string, error) {
	ranges, chosen := hostchange.ChooseRanges(ctx, cfg)
	o.choices = &config.Choices{Ranges: ranges}
	cfg, err := loadConfig(o)
	if err != nil {
		return nil, nil, err
	}
	notices, err := hostchange.CheckNew(ctx, cfg)
	return cfg, append(chosen, notices...), err
}

func hasCluster(cfg *config.Config) bool {
	_, err := identity.LoadCluster(cfg.Node.StateDir)
	return !errors.Is(err, fs.ErrNotExist)
}

// guardedStart records what works now, and returns the start that verifies it.
func guardedStart(ctx context.Context, o Options, cfg *config.Config, start func(context.Context) error) func(context.Context) error {
	stop := func(ctx context.Context) error {
		if err := systemd.Do(ctx, "stop", unit); err != nil {
			return err
		}
		_, err := Cleanup(ctx, o)
		return err
	}
	run := hostchange.Start{Config: cfg, Start: start, Stop: stop}.Prepare(ctx)
	return func(ctx context.Context) error {
		err := run(ctx)
		if _, undone := errors.AsType[*hostchange.UndoneError](err); undone {
			return holdBack(o, err)
		}
		return err
	}
}

// holdBack leaves the mark, and returns the error with which the daemon will refuse to start.
func holdBack(o Options, reason error) error {
	o.choices = nil // the next start has the saved ones
	cfg, err := loadConfig(o)
	if err != nil {
		return errors.Join(reason, err)
	}
	if err := statedir.HoldBack(cfg.Node.StateDir, rangesText(cfg), reason); err != nil {
		return errors.Join(reason, err)
	}
	err = statedir.HeldBack(cfg.Node.StateDir, rangesText(cfg))
	_ = noteStop(cfg.Node.Socket, err) // the caller prints it too
	return err
}

// checkHeldBack refuses to start with the ranges for which the daemon was held back, and forgets those of another Nodefile.
func checkHeldBack(cfg *config.Config) error {
	dir := cfg.Node.StateDir
	if !statedir.IsHeldBack(dir) {
		return nil
	}
	if err := statedir.HeldBack(dir, rangesText(cfg)); err != nil {
		return err
	}
	return statedir.Release(dir)
}

func rangesText(cfg *config.Config) string { return fmt.Sprint(rangesOf(cfg)) }
