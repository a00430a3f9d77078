package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"nodenet/config"
	"nodenet/daemon/runtime/docker"
	"nodenet/daemon/statedir"
	"nodenet/internal/upgrade/format1"
	"nodenet/lb"
	"nodenet/lb/announce"
	"nodenet/lb/hostfw"
	"nodenet/lb/nft"
	"nodenet/lb/passon"
	"nodenet/overlay"
)

// Cleanup removes from the kernel what nodenet made, and nothing else: its nft tables, links with its alias, routes of
// its protocol, the resolver address, and it gives sysctls their old values back. It removes our networks from Docker,
// and stops the web entry. It keeps the state directory, and the rules and forwarding that containers of Docker and
// Podman need until the next boot. It refuses while the daemon runs, which would put everything back.
func Cleanup(ctx context.Context, o Options) ([]string, error) {
	dir, socket := o.StateDir, cmp.Or(o.Socket, config.DefaultSocket)
	var dns netip.Addr
	cfg, err := loadConfig(o)
	switch {
	case err == nil:
		dir, socket, dns = cfg.Node.StateDir, cfg.Node.Socket, cfg.ServiceRange.DNS
	case dir == "": // with --state it works without a valid Nodefile
		return nil, err
	}
	if err := statedir.CheckFormat(dir); err != nil {
		return nil, err
	}
	if f, err := os.Open(filepath.Join(dir, "lock")); err == nil {
		defer f.Close()
		if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
			return nil, fmt.Errorf("the daemon is running on %s: stop it first (systemctl stop nodenet)", dir)
		}
	}
	var errFiles error
	if cfg != nil { // only the Nodefile tells which secret file is the operator's
		errFiles = putAway(cfg)
	}
	names, errNames := docker.CleanupNames(ctx, socket) // while the standby still answers
	stopped, errStandby := quitDNSStandby(socket)
	names = append(names, stopped...)
	errNames = errors.Join(errNames, errStandby)
	if o.Disconnect {
		disconnected, err := docker.Disconnect(ctx, socket)
		names = append(names, disconnected...)
		errNames = errors.Join(errNames, err)
	}
	routes, errRoutes := cleanupSpeaker(ctx, cfg, socket)
	entry, errEntry := quitWebEntry(ctx, dir)
	var left []string
	host, err0 := containerHost(dir, dns)
	if err0 == nil {
		left, err0 = hostfw.LeaveContainerRules(host)
	}
	apart, errApart := keepLANsApart(host)
	err0 = errors.Join(err0, errApart, overlay.CutOff())
	rules, err1 := lb.Cleanup(ctx)
	passing, err := passon.Cleanup()
	rules, err1 = append(rules, passing...), errors.Join(err1, err)
	answers, err2 := announce.Cleanup(ctx)
	links, err3 := overlay.Cleanup(ctx, dir, o.log())
	lans, errLANs := releaseLANs(apart)
	networks, err4 := docker.Cleanup(ctx, socket)
	podman, errPodman := docker.CleanupPodman(ctx, socket)
	resolver, err5 := format1.RemoveResolverAddr()
	return slices.Concat(names, routes, entry, rules, answers, links, networks, podman, resolver, left, lans),
		errors.Join(errFiles, errNames, errRoutes, errEntry, err0, err1, err2, err3, err4, errPodman, err5, errLANs)
}

// keepLANsApart returns the IP versions whose LANs stay apart without nodenet's own tables.
func keepLANsApart(host hostfw.Host) (kept []nft.Version, _ error) {
	for _, v := range nft.Versions {
		if f := host.Forwarding[v]; !f.TurnedOn || f.Configured {
			continue
		}
		exists, err := lb.KeepLANsApart(v)
		if err != nil {
			return kept, fmt.Errorf("keep the host's LANs apart: %w", err)
		}
		if exists {
			kept = append(kept, v)
		}
	}
	return kept, nil
}

// releaseLANs removes those rules where the cleanup has turned forwarding off, and returns remarks on the others.
func releaseLANs(kept []nft.Version) (remarks []string, _ error) {
	for _, v := range kept {
		table := "table " + v.Header() + " " + hostfw.LANsTable
		if overlay.Forwards(v == nft.V6) {
			remarks = append(remarks, "# "+table+" stays until the next boot, to keep the host's LANs apart")
		} else if err := lb.RemoveLANsTable(v); err != nil {
			return remarks, fmt.Errorf("delete %s: %w", table, err)
		}
	}
	return remarks, nil
}
