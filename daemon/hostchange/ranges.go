package hostchange

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"nodenet/config"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/daemon/runtime/docker"
	"nodenet/dns/plugin/forward"
	"nodenet/internal/base/hostaddr"
	"nodenet/overlay"
	"nodenet/overlay/host"
	"nodenet/spec"
)

// Ranges returns the ranges that the daemon would route. Those of a LAN, or of a bridge that exists, are the host's own.
func Ranges(cfg *config.Config) []overlay.Range {
	foreign, _ := host.ForeignLinks() // without them, all ranges count
	ranges := overlay.RangesOf("services", cfg.ServiceRange.Prefix, cfg.ServiceRange.Prefix6)
	for _, n := range cfg.Networks {
		_, exists := foreign[n.Bridge]
		if !n.OnLAN() && (!exists || n.Overlay != spec.OverlayNone) {
			ranges = append(ranges, overlay.RangesOf("network "+n.Name, n.Prefix, n.Prefix6)...)
		}
	}
	return ranges
}

// checkRanges refuses ranges that the host already uses.
func checkRanges(ctx context.Context, cfg *config.Config) error {
	ranges := Ranges(cfg)
	overlaps, err := overlay.HostOverlaps(ranges)
	if err != nil {
		return err
	}
	var errs []error
	for _, o := range overlaps {
		errs = append(errs, errors.New(o.String()))
	}
	if len(errs) == 0 {
		errs = rangesInUse(ranges, hiddenUses(ctx, cfg))
	}
	if len(errs) > 0 {
		errs = append(errs, errors.New("choose other address ranges in the Nodefile of all nodes"))
	}
	return errors.Join(errs...)
}

// hiddenUses returns addresses that the host uses without a route of their own, and what they are.
func hiddenUses(ctx context.Context, cfg *config.Config) map[netip.Prefix]string {
	uses := map[netip.Prefix]string{}
	own := hostaddr.IPs()
	// Once the daemon has run, its ranges are routed to nodenet, and a peer in them is a workload or a service.
	_, noState := os.Stat(filepath.Join(cfg.Node.StateDir, "state.db"))
	add := func(a netip.Addr, what string) {
		if noState != nil && !slices.Contains(own, a) {
			uses[netip.PrefixFrom(a, a.BitLen())] = fmt.Sprintf("%s %s", what, a)
		}
	}
	_ = sockets.OpenTCP(func(_, peer netip.AddrPort) { add(peer.Addr(), "the peer of an open connection,") })
	for _, a := range forward.HostNameservers() {
		if a != cfg.ServiceRange.DNS {
			add(a, "the host's name server")
		}
	}
	if systemDockerd() != nil { // a request would start it
		subnets, _ := docker.NewEngine(cfg.Node.Socket).Subnets(ctx)
		for p, name := range subnets {
			uses[p] = fmt.Sprintf("Docker's network %s, %s", name, p)
		}
	}
	return uses
}

// rangesInUse returns one error for each range that overlaps a use.
func rangesInUse(ranges []overlay.Range, uses map[netip.Prefix]string) (errs []error) {
	prefixes := slices.SortedFunc(maps.Keys(uses), netip.Prefix.Compare)
	for _, r := range ranges {
		if i := slices.IndexFunc(prefixes, r.Prefix.Overlaps); i >= 0 {
			errs = append(errs, fmt.Errorf("%s %s overlaps %s", r.Title, r.Prefix, uses[prefixes[i]]))
		}
	}
	return errs
}
