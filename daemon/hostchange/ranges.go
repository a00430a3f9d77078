package hostchange

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"nodenet/config"
	"nodenet/daemon/runtime/docker"
	"nodenet/gossip/identity"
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

// use is a part of a range that the host uses.
type use struct {
	prefix netip.Prefix
	what   string
	// local marks a subnet or an address of the host or its containers. Anything else may belong to the very cluster that
	// the host is about to join.
	local    bool
	fallback bool // see overlay.Overlap.IsFallback
}

// dockerTime bounds the wait for Docker, which may itself be waiting for the daemon.
const dockerTime = 3 * time.Second

// usesOf returns what the host and its containers use of some ranges.
func usesOf(ctx context.Context, cfg *config.Config, in []overlay.Range) (uses []use) {
	overlaps, _ := overlay.HostOverlaps(in) // the daemon reports that it cannot list routes
	for _, o := range overlaps {
		uses = append(uses, use{o.Prefix, o.OfHost(), o.Address || o.Connected, o.IsFallback()})
	}
	peers := Peers(in, overlaps).Own
	if systemDockerd() != nil { // a request would start it
		ctx, cancel := context.WithTimeout(ctx, dockerTime)
		defer cancel()
		engine := docker.NewEngine(cfg.Node.Socket)
		subnets, _ := engine.Subnets(ctx)
		for _, p := range slices.SortedFunc(maps.Keys(subnets), netip.Prefix.Compare) {
			uses = append(uses, use{prefix: p, what: fmt.Sprintf("Docker's network %s, %s", subnets[p], p), local: true})
		}
		for _, a := range containersServers(ctx, engine, in) {
			peers[a] = true
		}
	}
	own := ownSubnets()
	for _, a := range slices.SortedFunc(maps.Keys(peers), netip.Addr.Compare) {
		// A host may be prepared for nodenet's resolver, or have used it.
		isOurs := a == cfg.ServiceRange.DNS && (sourceFor(a) == a || !responds(ctx, 0, a))
		if !isOurs && !spec.Within(a, own) && !spec.Within(sourceFor(a), own) {
			uses = append(uses, use{prefix: netip.PrefixFrom(a, a.BitLen()), what: a.String() + ", a peer of this host or a container"})
		}
	}
	return uses
}

// containersServers returns the addresses inside some ranges that running containers have as --dns.
func containersServers(ctx context.Context, engine *docker.Engine, in []overlay.Range) (servers []netip.Addr) {
	running, _ := engine.Running(ctx) // their queries may still show them
	for _, c := range running {
		for _, a := range c.OwnDNS {
			if slices.ContainsFunc(in, func(r overlay.Range) bool { return r.Prefix.Contains(a) }) {
				servers = append(servers, a)
			}
		}
	}
	return servers
}

// ownSubnets returns those of nodenet's bridges, which outlast the daemon.
func ownSubnets() (subnets []netip.Prefix) {
	foreign, err := host.ForeignLinks()
	if err != nil {
		return nil
	}
	links, _ := net.Interfaces()
	addrs, _ := hostaddr.List()
	for _, l := range links {
		_, isForeign := foreign[l.Name]
		for _, a := range addrs {
			if !isForeign && a.Link == l.Index {
				subnets = append(subnets, a.Prefix.Masked())
			}
		}
	}
	return subnets
}

// checkRanges refuses to give runtimes a resolver that the stopped daemon is not going to have.
func checkRanges(ctx context.Context, cfg *config.Config) error {
	if _, err := identity.LoadCluster(cfg.Node.StateDir); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if chosen, _ := ChooseRanges(ctx, cfg); chosen.Services.IsValid() {
		return fmt.Errorf("this host uses addresses of %s, so the resolver has yet to get its address: start the daemon "+
			"first, or run `nodectl init` or `nodectl join`", cfg.ServiceRange.Prefix)
	}
	_, err := judgeRanges(ctx, cfg, false)
	return err
}

// judgeRanges refuses ranges that cannot be shared with the host. The daemon skips all other uses.
func judgeRanges(ctx context.Context, cfg *config.Config, joining bool) (notices []string, _ error) {
	in := Ranges(cfg)
	return judgeUses(cfg.ServiceRange, in, usesOf(ctx, cfg, in), joining)
}

func judgeUses(services spec.ServiceRange, in []overlay.Range, uses []use, joining bool) (notices []string, _ error) {
	resolverFix := "write another range into the `services` block of the Nodefile"
	networkFix := "choose other address ranges in the Nodefile"
	if joining {
		resolverFix = "renumber that subnet, or create the cluster on this host, where it chooses free ranges"
		networkFix = "renumber that subnet, or move the network to another range"
	}
	var errs []error
	for _, r := range in {
		resolver := services.DNS
		if r.Prefix.Addr().Is6() != resolver.Is6() {
			resolver = spec.Twin(services.Prefix, services.Prefix6, resolver)
		}
		first := func(matches func(use) bool) string {
			i := slices.IndexFunc(uses, func(u use) bool { return u.prefix.Overlaps(r.Prefix) && matches(u) })
			if i < 0 {
				return ""
			}
			return fmt.Sprintf("%s %s overlaps %s", r.Title, r.Prefix, uses[i].what)
		}
		ofServices := r.Prefix == services.Prefix || r.Prefix == services.Prefix6
		atResolver := first(func(u use) bool { return u.prefix.Contains(resolver) && (u.local || !joining && !u.fallback) })
		subnet := first(func(u use) bool { return u.local })
		other := first(func(u use) bool { return !u.fallback })
		switch {
		case ofServices && atResolver != "":
			errs = append(errs, fmt.Errorf("%s, and the resolver would take %s: %s", atResolver, resolver, resolverFix))
		case !ofServices && subnet != "":
			errs = append(errs, fmt.Errorf("%s: %s", subnet, networkFix))
		case other != "":
			notices = append(notices, other+": it stays reachable, except for addresses that the cluster has assigned")
		}
	}
	return notices, errors.Join(errs...)
}
